/* SPDX-License-Identifier: Apache-2.0 */
/** Parses steps on job queues, and handles the request JobScan. op_steps.c executes the steps. */
#include <inttypes.h>
#include <string.h>

#include "core/structures/dict_long.h"
#include "server/structures/dict_message.h"
#include "server/structures/structure_clock.h"

/* ---- steps ---- */

static enum mcomp_status take_lease(uint32_t lease_ms, struct job_step *step, struct err *err)
{
    step->after_ms = lease_ms ? lease_ms : JOBS_LEASE_MS;
    if (step->after_ms >= JOBS_LEASE_MS_MIN && step->after_ms <= JOBS_LEASE_MS_MAX)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "lease_ms %" PRIu32 ": use %u to %u", lease_ms, JOBS_LEASE_MS_MIN, JOBS_LEASE_MS_MAX);
}

static enum mcomp_status take_delay(uint64_t delay_ms, struct job_step *step, struct err *err)
{
    step->after_ms = delay_ms;
    if (delay_ms <= DICT_EXPIRE_MS_MAX)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "delay_ms %" PRIu64 " is more than a hundred years", delay_ms);
}

static void take_id(uint64_t number, uint64_t token, struct job_step *step)
{
    step->number = number;
    step->token = token;
}

enum mcomp_status jobs_take_step(const Mcomp__V1__Step *from, struct job_step *step, struct err *err)
{
    enum mcomp_status code;
    *step = (struct job_step){.kind = (enum job_step_kind)from->step_case};
    switch (from->step_case) {
    case MCOMP__V1__STEP__STEP_JOB_PUT:
        code = take_delay(from->job_put->delay_ms, step, err);
        return code == MCOMP_OK ? dict_take_value(from->job_put->value, DICT_LONG_BYTES_MAX, &step->value, err) : code;
    case MCOMP__V1__STEP__STEP_JOB_TAKE:
        return take_lease(from->job_take->lease_ms, step, err);
    case MCOMP__V1__STEP__STEP_JOB_KEEP:
        take_id(from->job_keep->number, from->job_keep->token, step);
        return take_lease(from->job_keep->lease_ms, step, err);
    case MCOMP__V1__STEP__STEP_JOB_DONE:
        take_id(from->job_done->number, from->job_done->token, step);
        return MCOMP_OK;
    case MCOMP__V1__STEP__STEP_JOB_RETRY:
        take_id(from->job_retry->number, from->job_retry->token, step);
        step->unused = from->job_retry->unused;
        return take_delay(from->job_retry->delay_ms, step, err);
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

struct visiting {
    struct arena *arena;
    struct dict dict;
    uint64_t now_us, started_us;
    struct dict_list list;
    bool is_damaged;
};

/** Parses an entry as a job and updates its phase. Returns false if the entry is damaged. */
static bool take_job(struct visiting *visiting, const struct dict_entry *entry, struct job *job)
{
    bool is_job = jobs_of_entry(entry, job);
    visiting->is_damaged |= !is_job;
    if (is_job)
        jobs_update_phase(job, &visiting->dict, visiting->now_us, visiting->started_us);
    return is_job;
}

static enum segment_outcome begin_visit(const struct executor *with, const struct dictionary *at, struct visiting *visiting, struct err *err)
{
    struct structure_time time;
    enum segment_outcome outcome = dictionary_read(with, at, &visiting->dict, err);
    if (outcome == SEGMENT_DONE)
        outcome = structure_clock_read(with, at, &time);
    if (outcome != SEGMENT_DONE)
        return outcome;
    visiting->now_us = time.now_us;
    visiting->started_us = job_queue_started_us(with->node, &time);
    return SEGMENT_DONE;
}

static enum segment_outcome end_visit(const struct visiting *visiting, enum segment_outcome outcome, struct err *err)
{
    if (outcome != SEGMENT_DONE || !visiting->is_damaged)
        return outcome;
    (void)err_set(err, MCOMP_DATA_LOSS, "a job is damaged: a program wrote over it");
    return SEGMENT_UNDONE;
}

/* ---- JobScan ---- */

enum mcomp_status check_job_scan(const struct node *node, const struct wire_request *request, struct err *err)
{
    return dict_check_part(node, request->full->job_scan->part, err);
}

static bool scan_one(void *arg, const struct dict_entry *entry)
{
    struct visiting *visiting = arg;
    struct job job;
    if (!take_job(visiting, entry, &job))
        return true;
    struct job_message *message = arena_alloc(visiting->arena, sizeof *message);
    if (!message)
        return false;
    job_message_init(message, &job, visiting->now_us);
    return dict_list_add(visiting->arena, &visiting->list, &message->job);
}

enum executed run_job_scan(const struct executor *with, const struct wire_request *request, struct reply *reply)
{
    const Mcomp__V1__JobScan *scan = request->full->job_scan;
    struct dictionary at = dict_place(with->node, scan->part);
    struct visiting visiting = {.arena = with->arena};
    uint64_t next = scan->from;
    struct err err;
    at.kind = DICTIONARY_QUEUE;
    enum segment_outcome outcome = begin_visit(with, &at, &visiting, &err);
    outcome = outcome == SEGMENT_DONE ? dict_scan(with, &at, 0, &next, false, scan_one, &visiting, &err) : outcome;
    outcome = end_visit(&visiting, outcome, &err);
    if (outcome != SEGMENT_DONE)
        return dict_not_done(with->node, request, reply, outcome, &err);
    Mcomp__V1__JobScanResult result = MCOMP__V1__JOB_SCAN_RESULT__INIT;
    result.n_jobs = visiting.list.count;
    result.jobs = (Mcomp__V1__Job **)visiting.list.message;
    result.next = next;
    return dict_put_scanned(with->node, request, reply, MCOMP__V1__RESPONSE__RESULT_JOB_SCAN, &result);
}
