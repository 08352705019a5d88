/* SPDX-License-Identifier: Apache-2.0 */
/** Parses steps on job queues, and handles the request JobScan. op_steps.c executes the steps. */
#include <inttypes.h>
#include <string.h>

#include "core/structures/dict_long.h"
#include "server/structures/dict_message.h"
#include "server/structures/structure_clock.h"

/* ---- steps ---- */

static enum mcomp_status parse_lease(uint32_t lease_ms, struct job_step *step, struct err *err)
{
    step->after_ms = lease_ms ? lease_ms : JOBS_LEASE_MS;
    if (step->after_ms >= JOBS_LEASE_MS_MIN && step->after_ms <= JOBS_LEASE_MS_MAX)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "lease_ms %" PRIu32 ": use %u to %u", lease_ms, JOBS_LEASE_MS_MIN, JOBS_LEASE_MS_MAX);
}

static enum mcomp_status parse_delay(uint64_t delay_ms, struct job_step *step, struct err *err)
{
    step->after_ms = delay_ms;
    if (delay_ms <= DICT_EXPIRE_MS_MAX)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "delay_ms %" PRIu64 " is more than a hundred years", delay_ms);
}

static void set_job_id(uint64_t number, uint64_t token, struct job_step *step)
{
    step->number = number;
    step->token = token;
}

enum mcomp_status job_step_parse(const Mcomp__V1__Step *from, struct job_step *step, struct err *err)
{
    enum mcomp_status code;
    *step = (struct job_step){.kind = (enum job_step_kind)from->step_case};
    switch (from->step_case) {
    case MCOMP__V1__STEP__STEP_JOB_PUT:
        code = parse_delay(from->job_put->delay_ms, step, err);
        return code == MCOMP_OK ? dict_parse_value(from->job_put->value, DICT_LONG_BYTES_MAX, &step->value, err) : code;
    case MCOMP__V1__STEP__STEP_JOB_TAKE:
        return parse_lease(from->job_take->lease_ms, step, err);
    case MCOMP__V1__STEP__STEP_JOB_KEEP:
        set_job_id(from->job_keep->number, from->job_keep->token, step);
        return parse_lease(from->job_keep->lease_ms, step, err);
    case MCOMP__V1__STEP__STEP_JOB_DONE:
        set_job_id(from->job_done->number, from->job_done->token, step);
        return MCOMP_OK;
    case MCOMP__V1__STEP__STEP_JOB_RETRY:
        set_job_id(from->job_retry->number, from->job_retry->token, step);
        step->refund_attempt = from->job_retry->unused;
        return parse_delay(from->job_retry->delay_ms, step, err);
    default:
        return MCOMP_UNIMPLEMENTED;
    }
}
_Static_assert((int)MCOMP__V1__STEP__STEP_JOB_PUT == (int)JOB_PUT && (int)MCOMP__V1__STEP__STEP_JOB_TAKE == (int)JOB_TAKE &&
                   (int)MCOMP__V1__STEP__STEP_JOB_KEEP == (int)JOB_KEEP && (int)MCOMP__V1__STEP__STEP_JOB_DONE == (int)JOB_DONE &&
                   (int)MCOMP__V1__STEP__STEP_JOB_RETRY == (int)JOB_RETRY,
               "steps have the same numbers in messages and in src/core/structures");
_Static_assert((int)MCOMP__V1__REFUSAL__REFUSAL_NO_JOB == (int)DICT_NO_JOB && (int)MCOMP__V1__REFUSAL__REFUSAL_JOB_LOST == (int)DICT_JOB_LOST,
               "so have refusals");
_Static_assert((int)MCOMP__V1__JOB_PHASE__JOB_PHASE_WAITING == (int)JOB_WAITING && (int)MCOMP__V1__JOB_PHASE__JOB_PHASE_TAKEN == (int)JOB_TAKEN &&
                   (int)MCOMP__V1__JOB_PHASE__JOB_PHASE_FAILED == (int)JOB_FAILED,
               "and phases");

/* ---- jobs ---- */

struct scan_context {
    struct arena *arena;
    struct dict dict;
    uint64_t now_us, started_us;
    struct dict_list list;
    bool is_damaged;
};

/** Parses an entry as a job and updates its phase. Returns false if the entry is damaged. */
static bool parse_job(struct scan_context *context, const struct dict_entry *entry, struct job *job)
{
    bool is_job = jobs_parse_entry(entry, job);
    context->is_damaged |= !is_job;
    if (is_job)
        jobs_update_phase(job, &context->dict, context->now_us, context->started_us);
    return is_job;
}

static enum segment_outcome begin_scan(const struct executor *executor, const struct structure_ref *structure, struct scan_context *context, struct err *err)
{
    struct structure_time time;
    enum segment_outcome outcome = dictionary_read_header(executor, structure, &context->dict, err);
    if (outcome == SEGMENT_DONE)
        outcome = structure_clock_read(executor, structure, &time);
    if (outcome != SEGMENT_DONE)
        return outcome;
    context->now_us = time.now_us;
    context->started_us = job_queue_started_us(executor->node, &time);
    return SEGMENT_DONE;
}

static enum segment_outcome finish_scan(const struct scan_context *context, enum segment_outcome outcome, struct err *err)
{
    if (outcome != SEGMENT_DONE || !context->is_damaged)
        return outcome;
    (void)err_set(err, MCOMP_DATA_LOSS, "a job is damaged: a program wrote over it");
    return SEGMENT_UNDONE;
}

/* ---- JobScan ---- */

enum mcomp_status check_job_scan(const struct node *node, const struct wire_request *request, struct err *err)
{
    return dict_check_part(node, request->full->job_scan->part, err);
}

static bool add_job(void *arg, const struct dict_entry *entry)
{
    struct scan_context *context = arg;
    struct job job;
    if (!parse_job(context, entry, &job))
        return true;
    struct job_message *message = arena_alloc(context->arena, sizeof *message);
    if (!message)
        return false;
    job_message_init(message, &job, context->now_us);
    return dict_list_add(context->arena, &context->list, &message->job);
}

enum execute_result run_job_scan(const struct executor *executor, const struct wire_request *request, struct reply *reply)
{
    const Mcomp__V1__JobScan *scan = request->full->job_scan;
    struct structure_ref structure = structure_ref_from_part(executor->node, scan->part);
    struct scan_context context = {.arena = executor->arena};
    uint64_t next = scan->from;
    struct err err;
    structure.kind = DICTIONARY_QUEUE;
    enum segment_outcome outcome = begin_scan(executor, &structure, &context, &err);
    outcome = outcome == SEGMENT_DONE ? dict_scan(executor, &structure, 0, &next, &(struct dict_scan_options){0}, add_job, &context, &err) : outcome;
    outcome = finish_scan(&context, outcome, &err);
    if (outcome != SEGMENT_DONE)
        return dict_reply_not_executed(executor->node, request, reply, outcome, &err);
    Mcomp__V1__JobScanResult result = MCOMP__V1__JOB_SCAN_RESULT__INIT;
    result.n_jobs = context.list.count;
    result.jobs = (Mcomp__V1__Job **)context.list.message;
    result.next = next;
    return dict_reply_scan(executor->node, request, reply, MCOMP__V1__RESPONSE__RESULT_JOB_SCAN, &result);
}
