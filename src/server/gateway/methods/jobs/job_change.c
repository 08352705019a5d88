/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/methods/jobs/job_change.h"

#include <inttypes.h>
#include <math.h>
#include <string.h>

#include "client/handle.h"
#include "client/structures/jobs.h"
#include "core/structures/jobs.h"
#include "server/gateway/methods/jobs/job_message.h"
#include "server/gateway/methods/values.h"

#define RETRY_DELAY_MS 10000u

/* ---- fields ---- */

enum mcomp_status job_check_lease_ms(int32_t lease_ms, struct err *err)
{
    if (lease_ms == 0 || (lease_ms >= (int32_t)JOBS_LEASE_MS_MIN && lease_ms <= (int32_t)JOBS_LEASE_MS_MAX))
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "lease_ms is %" PRId32 ": use %u to %u, or 0 for %u", lease_ms,
                   JOBS_LEASE_MS_MIN, JOBS_LEASE_MS_MAX, JOBS_LEASE_MS);
}

enum mcomp_status job_check_dedup_key(size_t bytes, struct err *err)
{
    if (bytes > 0 && bytes <= MCOMP_JOB_KEY_MAX)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "dedup_key has %zu bytes: use 1 to %u", bytes, MCOMP_JOB_KEY_MAX);
}

static enum mcomp_status check_duration(const char *field, int64_t ms, struct err *err)
{
    if ((uint64_t)ms <= DICT_EXPIRE_MS_MAX)
        return dict_check_duration(field, (uint64_t)ms, err);
    return err_set(err, MCOMP_INVALID_ARGUMENT,
                   "%s is %" PRId64 ", which is more than a hundred years: give a duration in milliseconds", field, ms);
}

static enum mcomp_status parse_token(struct job_change *change, enum jobs_step_kind kind, ProtobufCBinaryData text,
                                     struct err *err)
{
    if (!token_parse(&change->token, TOKEN_JOB, text))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "job_token is %s: pass the job_token of a job from TakeJob, or of a failed job",
                       text.len ? "not a job token" : "empty");
    const uint64_t *numbers = change->token.numbers;
    change->queue = (ProtobufCBinaryData){strlen(change->token.name), (uint8_t *)change->token.name};
    change->step = (struct jobs_step){.kind = kind,
                                      .queue_id = numbers[JOB_TOKEN_QUEUE_ID],
                                      .number = numbers[JOB_TOKEN_ID],
                                      .token = numbers[JOB_TOKEN_LEASE]};
    return MCOMP_OK;
}

/* ---- requests ---- */

static enum mcomp_status parse_put(struct job_change *change, const Mcomp__Api__V1__PutJobRequest *request,
                                   struct err *err)
{
    struct mcomp_value value;
    ProtobufCBinaryData key;
    if (value_from_message(&value, request->value, err) != MCOMP_OK ||
        key_from_fields(&key, "dedup_key", request->dedup_key, request->binary_dedup_key, err) != MCOMP_OK ||
        (key.len > 0 && job_check_dedup_key(key.len, err) != MCOMP_OK) ||
        check_duration("delay_ms", request->delay_ms, err) != MCOMP_OK ||
        check_duration("period_ms", request->period_ms, err) != MCOMP_OK)
        return err->code;
    if (request->period_ms && key.len == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "period_ms is set without dedup_key: set a key that identifies the periodic job");
    if (request->period_ms && request->delay_ms)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "period_ms and delay_ms are both set: set only one");
    change->queue = request->queue;
    change->creates_queue = true;
    change->step = (struct jobs_step){
        .kind = key.len ? JOBS_PUT_UNIQUE : JOBS_PUT,
        .value = dict_value_to_wire(&value),
        .key = {key.data, key.len},
        .delay_ms = (uint64_t)request->delay_ms,
        .period_ms = (uint64_t)request->period_ms,
        .results = {.number = &change->number, .added = &change->added, .next_ms = &change->next_ms}};
    return dict_check_value_syntax(&change->step.value, err);
}

static enum mcomp_status parse_renew(struct job_change *change, const Mcomp__Api__V1__RenewJobRequest *request,
                                     struct err *err)
{
    if (parse_token(change, JOBS_KEEP, request->job_token, err) != MCOMP_OK)
        return err->code;
    change->step.lease_ms = (uint32_t)request->lease_ms;
    return job_check_lease_ms(request->lease_ms, err);
}

static enum mcomp_status parse_backoff(struct job_change *change, const Mcomp__Api__V1__Backoff *message,
                                       struct err *err)
{
    const struct mcomp_backoff backoff = {(uint64_t)message->initial_delay_ms, message->factor,
                                          (uint64_t)message->max_delay_ms};
    if (check_duration("backoff.initial_delay_ms", message->initial_delay_ms, err) != MCOMP_OK ||
        check_duration("backoff.max_delay_ms", message->max_delay_ms, err) != MCOMP_OK)
        return err->code;
    if (isnan(message->factor) || (message->factor != 0 && message->factor < 1))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "backoff.factor is %g: use at least 1", message->factor);
    change->step.delay_ms = mcomp_backoff_ms(&backoff, (uint32_t)change->token.numbers[JOB_TOKEN_ATTEMPTS]);
    return MCOMP_OK;
}

static enum mcomp_status parse_retry(struct job_change *change, const Mcomp__Api__V1__RetryJobRequest *request,
                                     struct err *err)
{
    if (parse_token(change, JOBS_RETRY, request->job_token, err) != MCOMP_OK)
        return err->code;
    change->step.refund_attempt = request->unused;
    change->step.reason = (struct mcomp_key){request->error.data, request->error.len};
    switch (request->delay_case) {
    case MCOMP__API__V1__RETRY_JOB_REQUEST__DELAY_DELAY_MS:
        change->step.delay_ms = (uint64_t)request->delay_ms;
        return check_duration("delay_ms", request->delay_ms, err);
    case MCOMP__API__V1__RETRY_JOB_REQUEST__DELAY_BACKOFF:
        return parse_backoff(change, request->backoff, err);
    default:
        change->step.delay_ms = request->unused || change->token.numbers[JOB_TOKEN_FAILED] ? 0 : RETRY_DELAY_MS;
        return MCOMP_OK;
    }
}

static enum mcomp_status parse_cancel(struct job_change *change, const Mcomp__Api__V1__CancelJobRequest *request,
                                      struct err *err)
{
    change->queue = request->queue;
    change->step = (struct jobs_step){.kind = JOBS_CANCEL, .results.is_taken = &change->is_leased};
    switch (request->job_case) {
    case MCOMP__API__V1__CANCEL_JOB_REQUEST__JOB_ID:
        change->step.number = (uint64_t)request->id;
        return MCOMP_OK;
    case MCOMP__API__V1__CANCEL_JOB_REQUEST__JOB_DEDUP_KEY:
    case MCOMP__API__V1__CANCEL_JOB_REQUEST__JOB_BINARY_DEDUP_KEY: /* both fields share one union member */
        change->step.key = (struct mcomp_key){request->dedup_key.data, request->dedup_key.len};
        return job_check_dedup_key(request->dedup_key.len, err);
    default:
        return err_set(err, MCOMP_INVALID_ARGUMENT, JOB_REQUIRED_TEXT);
    }
}

enum mcomp_status job_change_parse(struct job_change *change, const ProtobufCMessage *request, struct err *err)
{
    const ProtobufCMessageDescriptor *type = request->descriptor;
    *change = (struct job_change){0};
    if (type == &mcomp__api__v1__put_job_request__descriptor)
        return parse_put(change, (const Mcomp__Api__V1__PutJobRequest *)request, err);
    if (type == &mcomp__api__v1__renew_job_request__descriptor)
        return parse_renew(change, (const Mcomp__Api__V1__RenewJobRequest *)request, err);
    if (type == &mcomp__api__v1__finish_job_request__descriptor)
        return parse_token(change, JOBS_DONE, ((const Mcomp__Api__V1__FinishJobRequest *)request)->job_token, err);
    if (type == &mcomp__api__v1__retry_job_request__descriptor)
        return parse_retry(change, (const Mcomp__Api__V1__RetryJobRequest *)request, err);
    MC_ASSERT(type == &mcomp__api__v1__cancel_job_request__descriptor);
    return parse_cancel(change, (const Mcomp__Api__V1__CancelJobRequest *)request, err);
}

/* ---- sending ---- */

/** If the token's queue id differs from the handle's, either may be the older one. Only a lookup that starts after the
 *  request has arrived can tell. */
static enum mcomp_status check_queue_id(struct job_change *change, struct mcomp_jobs *jobs, struct mcomp_error *error)
{
    const struct wire_part part = dict_first_part(&jobs->structure);
    if (part.id == change->step.queue_id)
        return MCOMP_OK;
    if (change->marked != jobs)
        location_mark_stale(&jobs->structure.location, &part, false);
    change->marked = jobs;
    if (dict_has_moved(&jobs->structure, &part))
        return error_set(error, MCOMP_ABORTED, 0, MCOMP_NO_NODE, "the queue %s was replaced; nothing was done",
                         change->token.name);
    return error_set(error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE,
                     "the job belongs to an earlier queue %s, which was dropped", change->token.name);
}

enum mcomp_status job_change_check_queue(struct job_change *change, struct mcomp_jobs *jobs, struct mcomp_error *error)
{
    struct err err;
    if (change->token.kind == TOKEN_JOB)
        return check_queue_id(change, jobs, error);
    if (change->creates_queue && dict_check_value_size(jobs->structure.grid, &change->step.value, &err) != MCOMP_OK)
        return error_from(error, MCOMP_NO_NODE, &err);
    return MCOMP_OK;
}

enum mcomp_status job_change_add_to_txn(struct job_change *change, struct mcomp_txn *txn, struct mcomp_jobs *jobs,
                                        struct mcomp_error *error)
{
    if (change->step.period_ms)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                         "period_ms is not allowed in Transact: add a periodic job with PutJob or Batch");
    enum mcomp_status status = job_change_check_queue(change, jobs, error);
    return status == MCOMP_OK ? jobs_add_to_txn(txn, &jobs->structure.location, &change->step, error) : status;
}

/* ---- responses ---- */

static ProtobufCMessage *build_response(struct job_change *change, bool applied)
{
    switch (change->step.kind) {
    case JOBS_KEEP:
        mcomp__api__v1__renew_job_response__init(&change->response.renew);
        change->response.renew.renewed = applied;
        return &change->response.renew.base;
    case JOBS_DONE:
        mcomp__api__v1__finish_job_response__init(&change->response.finish);
        change->response.finish.finished = applied;
        return &change->response.finish.base;
    case JOBS_RETRY:
        mcomp__api__v1__retry_job_response__init(&change->response.retry);
        change->response.retry.returned = applied;
        return &change->response.retry.base;
    case JOBS_CANCEL:
        mcomp__api__v1__cancel_job_response__init(&change->response.cancel);
        change->response.cancel.cancelled = applied;
        change->response.cancel.leased = change->is_leased;
        return &change->response.cancel.base;
    default:
        MC_ASSERT(applied); /* a put has no condition */
        mcomp__api__v1__put_job_response__init(&change->response.put);
        change->response.put.id = (int64_t)change->number;
        change->response.put.duplicate = !change->added;
        change->response.put.next_period_in_ms = (int64_t)change->next_ms;
        return &change->response.put.base;
    }
}

ProtobufCMessage *job_change_response(struct job_change *change)
{
    return build_response(change, true);
}

ProtobufCMessage *job_change_refusal_response(struct job_change *change)
{
    return build_response(change, false);
}
