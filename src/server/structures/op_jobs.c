/* SPDX-License-Identifier: Apache-2.0 */
/** Parses steps on job queues, and handles the requests JobGet and JobWait. op_steps.c executes the steps. */
#include <inttypes.h>
#include <string.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/text.h"
#include "base/time_units.h"
#include "core/structures/dict_long.h"
#include "server/migration/shared.h"
#include "server/structures/dict_message.h"
#include "server/structures/job_lookup.h"
#include "server/request/job_wait.h"
#include "server/structures/long_value/long_value_step.h"
#include "server/structures/structure_clock.h"

#define NO_JOB_TEXT "the request names no job: set its number or its key"

/* ---- steps ---- */

static enum mcomp_status parse_lease(uint32_t lease_ms, struct job_step *step, struct err *err)
{
    step->after_ms = lease_ms ? lease_ms : JOBS_LEASE_MS;
    if (step->after_ms >= JOBS_LEASE_MS_MIN && step->after_ms <= JOBS_LEASE_MS_MAX)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "lease_ms %" PRIu32 ": use %u to %u", lease_ms, JOBS_LEASE_MS_MIN,
                   JOBS_LEASE_MS_MAX);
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

static enum mcomp_status check_key(const ProtobufCBinaryData *key, struct err *err)
{
    if (key->len >= 1 && key->len <= JOB_UNIQUE_KEY_BYTES_MAX)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "a key of %zu bytes: a job's key has 1 to %u", key->len,
                   JOB_UNIQUE_KEY_BYTES_MAX);
}

static enum mcomp_status parse_key(const ProtobufCBinaryData *key, struct job_step *step, struct err *err)
{
    step->details.key = key->data;
    step->details.key_bytes = (uint32_t)key->len;
    return check_key(key, err);
}

static enum mcomp_status parse_put_unique(const Mcomp__V1__JobPutUnique *put, struct job_step *step, struct err *err)
{
    step->kind = JOB_PUT;
    step->period_ms = put->period_ms;
    if (put->period_ms > DICT_EXPIRE_MS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "period_ms %" PRIu64 " is more than a hundred years",
                       put->period_ms);
    enum mcomp_status code = parse_key(&put->key, step, err);
    if (code == MCOMP_OK)
        code = parse_delay(put->delay_ms, step, err);
    return code == MCOMP_OK ? dict_parse_value(put->value, DICT_LONG_BYTES_MAX, &step->value, err) : code;
}

static enum mcomp_status parse_cancel(const Mcomp__V1__JobCancel *cancel, struct job_step *step, struct err *err)
{
    if (cancel->job_case == MCOMP__V1__JOB_CANCEL__JOB_KEY)
        return parse_key(&cancel->key, step, err);
    step->number = cancel->number;
    return cancel->job_case == MCOMP__V1__JOB_CANCEL__JOB_NUMBER ? MCOMP_OK
                                                                 : err_set(err, MCOMP_INVALID_ARGUMENT, NO_JOB_TEXT);
}

/** Keeps the start of an error text, as far as it is valid UTF-8. A bad text must not keep the job from failing. */
static void parse_error(const ProtobufCBinaryData *error, struct job_step *step)
{
    step->details.error = error->data;
    if (error->len > 0)
        step->details.error_bytes =
            (uint32_t)text_utf8_prefix((const char *)error->data, MIN(error->len, JOB_ERROR_BYTES_MAX));
}

enum mcomp_status job_step_parse(const Mcomp__V1__Step *from, struct job_step *step, struct err *err)
{
    enum mcomp_status code;
    *step = (struct job_step){.kind = (enum job_step_kind)from->step_case};
    switch (from->step_case) {
    case MCOMP__V1__STEP__STEP_JOB_PUT:
        code = parse_delay(from->job_put->delay_ms, step, err);
        return code == MCOMP_OK ? dict_parse_value(from->job_put->value, DICT_LONG_BYTES_MAX, &step->value, err) : code;
    case MCOMP__V1__STEP__STEP_JOB_PUT_UNIQUE:
        return parse_put_unique(from->job_put_unique, step, err);
    case MCOMP__V1__STEP__STEP_JOB_CANCEL:
        return parse_cancel(from->job_cancel, step, err);
    case MCOMP__V1__STEP__STEP_JOB_CLEAR:
        step->number = from->job_clear->cursor;
        return MCOMP_OK;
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
        parse_error(&from->job_retry->error, step);
        return parse_delay(from->job_retry->delay_ms, step, err);
    default:
        return MCOMP_UNIMPLEMENTED;
    }
}
_Static_assert((int)MCOMP__V1__STEP__STEP_JOB_PUT == (int)JOB_PUT &&
                   (int)MCOMP__V1__STEP__STEP_JOB_TAKE == (int)JOB_TAKE &&
                   (int)MCOMP__V1__STEP__STEP_JOB_KEEP == (int)JOB_KEEP &&
                   (int)MCOMP__V1__STEP__STEP_JOB_DONE == (int)JOB_DONE &&
                   (int)MCOMP__V1__STEP__STEP_JOB_RETRY == (int)JOB_RETRY &&
                   (int)MCOMP__V1__STEP__STEP_JOB_CANCEL == (int)JOB_CANCEL &&
                   (int)MCOMP__V1__STEP__STEP_JOB_CLEAR == (int)JOB_CLEAR,
               "steps have the same numbers in messages and in src/core/structures");
_Static_assert((int)MCOMP__V1__REFUSAL__REFUSAL_NO_JOB == (int)DICT_NO_JOB &&
                   (int)MCOMP__V1__REFUSAL__REFUSAL_JOB_LOST == (int)DICT_JOB_LOST &&
                   (int)MCOMP__V1__REFUSAL__REFUSAL_JOB_TAKEN == (int)DICT_JOB_TAKEN,
               "so have refusals");
_Static_assert((int)MCOMP__V1__JOB_PHASE__JOB_PHASE_WAITING == (int)JOB_WAITING &&
                   (int)MCOMP__V1__JOB_PHASE__JOB_PHASE_TAKEN == (int)JOB_TAKEN &&
                   (int)MCOMP__V1__JOB_PHASE__JOB_PHASE_FAILED == (int)JOB_FAILED,
               "and phases");

struct structure_ref job_queue_from_part(const struct node *node, const Mcomp__V1__Part *part)
{
    struct structure_ref structure = structure_ref_from_part(node, part);
    structure.kind = DICTIONARY_QUEUE;
    return structure;
}

/* ---- JobGet ---- */

enum mcomp_status check_job_get(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__JobGet *get = request->full->job_get;
    enum mcomp_status code = dict_check_part(node, get->part, err);
    if (code != MCOMP_OK || get->job_case == MCOMP__V1__JOB_GET__JOB_NUMBER)
        return code;
    return get->job_case == MCOMP__V1__JOB_GET__JOB_KEY ? check_key(&get->key, err)
                                                        : err_set(err, MCOMP_INVALID_ARGUMENT, NO_JOB_TEXT);
}

uint64_t job_get_reply_size(const struct wire_request *request UNUSED)
{
    return REPLY_SMALL_BYTES + DICT_VALUE_BYTES_MAX + JOB_UNIQUE_KEY_BYTES_MAX + JOB_ERROR_BYTES_MAX;
}

/** Copies the requested job with its value, and updates its phase. Returns BUSY if a long value requires a worker. */
static enum segment_outcome get_job(const struct executor *executor, const Mcomp__V1__JobGet *get,
                                    struct job_copy *copy, struct structure_time *time, struct err *err)
{
    const struct structure_ref structure = job_queue_from_part(executor->node, get->part);
    struct dict dict;
    enum segment_outcome outcome = dictionary_read_header(executor, &structure, &dict, err);
    for (bool is_complete = false; outcome == SEGMENT_DONE && !is_complete;) {
        outcome = get->job_case == MCOMP__V1__JOB_GET__JOB_KEY
                      ? job_lookup_by_key(executor, &structure, get->key.data, (uint32_t)get->key.len, copy, err)
                      : job_lookup_by_number(executor, &structure, get->number, copy, err);
        if (outcome != SEGMENT_DONE || copy->job.number == 0)
            return outcome;
        if (dict_value_is_long(&copy->job.value))
            outcome = executor->may_sleep ? job_lookup_long_value(executor, &structure, &dict, &copy->job, err)
                                          : SEGMENT_BUSY;
        is_complete = copy->job.number != 0;
    }
    if (outcome == SEGMENT_DONE)
        outcome = structure_clock_read(executor, &structure, time);
    if (outcome == SEGMENT_DONE)
        jobs_update_phase(&copy->job, &dict, time->now_us, job_queue_started_us(executor->node, time));
    return outcome;
}

enum execute_result run_job_get(const struct executor *executor, const struct wire_request *request,
                                struct reply *reply)
{
    Mcomp__V1__JobGetResult result = MCOMP__V1__JOB_GET_RESULT__INIT;
    struct structure_time time = {0};
    struct job_message message;
    struct job_copy copy;
    struct err err;
    enum segment_outcome outcome = get_job(executor, request->full->job_get, &copy, &time, &err);
    if (outcome != SEGMENT_DONE)
        return dict_reply_not_executed(executor->node, request, reply, outcome, &err);
    reply->position = copy.position;
    if (copy.job.number != 0) {
        job_message_init(&message, &copy.job, time.now_us);
        job_message_add_details(&message, &copy.job, &copy.details, time.wall_offset_us);
        /* With the token, the caller could complete or retry the job under its worker. */
        if (copy.job.phase == JOB_TAKEN)
            message.job.token = 0;
        /* Its lease has expired, so the queue counts it as waiting. */
        if (copy.job.phase == JOB_TAKEN && copy.job.due_us <= time.now_us)
            message.job.phase = MCOMP__V1__JOB_PHASE__JOB_PHASE_WAITING;
        result.job = &message.job;
    }
    return dict_reply_scan(executor->node, request, reply, MCOMP__V1__RESPONSE__RESULT_JOB_GET, &result);
}

/* ---- JobWait ---- */

enum mcomp_status job_wait_check_time(uint32_t wait_ms, struct err *err)
{
    if (wait_ms <= WAIT_MS_MAX)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "wait_ms %" PRIu32 " exceeds %u: ask again in between", wait_ms,
                   WAIT_MS_MAX);
}

enum mcomp_status check_job_wait(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__JobWait *wait = request->full->job_wait;
    enum mcomp_status code = dict_check_part(node, wait->part, err);
    return code == MCOMP_OK ? job_wait_check_time(wait->wait_ms, err) : code;
}

enum execute_result run_job_wait(const struct executor *executor, const struct wire_request *request,
                                 struct reply *reply)
{
    const Mcomp__V1__JobWait *wait = request->full->job_wait;
    const struct structure_ref structure = job_queue_from_part(executor->node, wait->part);
    Mcomp__V1__JobWaitResult result = MCOMP__V1__JOB_WAIT_RESULT__INIT;
    struct job_wakeup wakeup;
    struct err err;
    if (dict_reader_must_wait(executor->node, &structure, reply))
        return EXECUTED_WAIT;
    enum segment_outcome outcome = job_queue_peek(executor, &structure, &wakeup, &err);
    if (outcome != SEGMENT_DONE)
        return dict_reply_not_executed(executor->node, request, reply, outcome, &err);
    uint64_t now_ns = clock_mono_ns(), location = waiting_watch_location(job_queue_header_offset(&structure));
    if (!reply->wait.until_ns)
        reply->wait.until_ns = now_ns + wait->wait_ms * NS_PER_MS;
    migration_report_wait(executor->node->migration, wait->part, reply->wait.until_ns, wait->wait_ms,
                          wait->tolerates_drop);
    job_wait_set_condition(&reply->wait, location, &wakeup);
    result.ready = job_wakeup_is_due(&wakeup);
    if (now_ns < reply->wait.until_ns && (!result.ready || waiting_has_open_offer(executor->node->waiting, location)))
        return EXECUTED_WAIT;
    reply->wait.job.is_offer = result.ready;
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_JOB_WAIT, &result);
}
