/* SPDX-License-Identifier: Apache-2.0 */
#include "client/structures/jobs_request.h"

#include <stdlib.h>

#include "base/text.h"
#include "client/call.h"
#include "client/conn/connect.h"
#include "client/queue.h"
#include "client/regions/region_io.h"
#include "client/structures/dict_operation.h"
#include "client/submit.h"

/* ---- decoding jobs ---- */

static enum mcomp_job_state job_state(const Mcomp__V1__Job *job)
{
    if (job->phase == MCOMP__V1__JOB_PHASE__JOB_PHASE_FAILED)
        return MCOMP_JOB_FAILED;
    if (job->due_ms == 0)
        return MCOMP_JOB_WAITING;
    return job->phase == MCOMP__V1__JOB_PHASE__JOB_PHASE_TAKEN ? MCOMP_JOB_TAKEN : MCOMP_JOB_DELAYED;
}

void jobs_copy_fields(struct mcomp_job *to, const Mcomp__V1__Job *job)
{
    to->number = job->number;
    to->token = job->token;
    to->attempts = job->attempts;
    to->state = job_state(job);
    to->due_ms = job->due_ms;
}

/** Copies the job that was taken to the caller. Returns false if the response contains none. */
static bool store_taken_job(struct dict_request *request, const Mcomp__V1__StepResult *result)
{
    const Mcomp__V1__Job *job = result->n_jobs == 1 ? result->jobs[0] : NULL;
    if (!job || !job->value)
        return false;
    jobs_copy_fields(request->jobs.job, job);
    const struct wire_value value = dict_value_from_message(job->value);
    request->out_of_memory = !dict_copy_value(&value, &request->jobs.job->value);
    return true;
}

bool jobs_handle_step_result(struct dict_request *request, const uint8_t *message, size_t bytes)
{
    Mcomp__V1__StepResult *result = mcomp__v1__step_result__unpack(NULL, bytes, message);
    if (!result)
        return false;
    bool ok = !request->jobs.job || store_taken_job(request, result);
    if (request->jobs.number)
        *request->jobs.number = result->number;
    if (request->jobs.added)
        *request->jobs.added = !result->found;
    if (request->jobs.next_ms)
        *request->jobs.next_ms = result->next_period_ms;
    mcomp__v1__step_result__free_unpacked(result, NULL);
    return ok;
}

/* ---- steps ---- */

/** A Step message, with storage for its submessages. */
struct step_message {
    Mcomp__V1__Step step;
    Mcomp__V1__Part part;
    Mcomp__V1__Value value;
    union {
        Mcomp__V1__JobPut put;
        Mcomp__V1__JobTake take;
        Mcomp__V1__JobKeep keep;
        Mcomp__V1__JobDone done;
        Mcomp__V1__JobRetry retry;
        Mcomp__V1__JobPutUnique put_unique;
        Mcomp__V1__JobCancel cancel;
    };
    char reason[MCOMP_JOB_ERROR_MAX];
};

/** Copies an error text into `buffer`, as valid UTF-8 that is cut between characters. */
static ProtobufCBinaryData build_reason(char buffer[MCOMP_JOB_ERROR_MAX], struct mcomp_key reason)
{
    size_t bytes = reason.bytes > MCOMP_JOB_ERROR_MAX ? text_whole(reason.data, MCOMP_JOB_ERROR_MAX) : reason.bytes;
    memcpy(buffer, reason.data, bytes);
    text_make_utf8(buffer, bytes);
    return (ProtobufCBinaryData){bytes, (uint8_t *)buffer};
}

static void build_value(Mcomp__V1__Value *to, const struct wire_value *value)
{
    mcomp__v1__value__init(to);
    to->value_case = (Mcomp__V1__Value__ValueCase)value->type;
    if (value->type == WIRE_VALUE_INTEGER)
        to->integer = value->integer;
    else if (value->type == WIRE_VALUE_REAL)
        to->real = value->real;
    else
        to->data = (ProtobufCBinaryData){value->bytes, (uint8_t *)(uintptr_t)value->data}; /* data, text and json share one union member */
}

static void build_step_message(struct step_message *message, const struct jobs_step *step)
{
    const ProtobufCBinaryData key = {step->key.bytes, (uint8_t *)(uintptr_t)step->key.data};
    message->step = (Mcomp__V1__Step)MCOMP__V1__STEP__INIT;
    message->part = dict_part_to_message(&step->part);
    message->step.part = &message->part;
    message->step.step_case = (Mcomp__V1__Step__StepCase)step->kind;
    message->step.job_put = &message->put; /* all step kinds share a union, in both structs */
    switch (step->kind) {
    case JOBS_PUT:
        build_value(&message->value, &step->value);
        message->put = (Mcomp__V1__JobPut)MCOMP__V1__JOB_PUT__INIT;
        message->put.value = &message->value;
        message->put.delay_ms = step->delay_ms;
        break;
    case JOBS_TAKE:
        message->take = (Mcomp__V1__JobTake)MCOMP__V1__JOB_TAKE__INIT;
        message->take.lease_ms = step->lease_ms;
        break;
    case JOBS_KEEP:
        message->keep = (Mcomp__V1__JobKeep)MCOMP__V1__JOB_KEEP__INIT;
        message->keep.number = step->number;
        message->keep.token = step->token;
        message->keep.lease_ms = step->lease_ms;
        break;
    case JOBS_DONE:
        message->done = (Mcomp__V1__JobDone)MCOMP__V1__JOB_DONE__INIT;
        message->done.number = step->number;
        message->done.token = step->token;
        break;
    case JOBS_RETRY:
        message->retry = (Mcomp__V1__JobRetry)MCOMP__V1__JOB_RETRY__INIT;
        message->retry.number = step->number;
        message->retry.token = step->token;
        message->retry.delay_ms = step->delay_ms;
        message->retry.unused = step->refund_attempt;
        if (step->reason.bytes > 0)
            message->retry.error = build_reason(message->reason, step->reason);
        break;
    case JOBS_PUT_UNIQUE:
        build_value(&message->value, &step->value);
        message->put_unique = (Mcomp__V1__JobPutUnique)MCOMP__V1__JOB_PUT_UNIQUE__INIT;
        message->put_unique.value = &message->value;
        message->put_unique.delay_ms = step->delay_ms;
        message->put_unique.key = key;
        message->put_unique.period_ms = step->period_ms;
        break;
    case JOBS_CANCEL:
        message->cancel = (Mcomp__V1__JobCancel)MCOMP__V1__JOB_CANCEL__INIT;
        message->cancel.job_case = key.len ? MCOMP__V1__JOB_CANCEL__JOB_KEY : MCOMP__V1__JOB_CANCEL__JOB_NUMBER;
        if (key.len)
            message->cancel.key = key;
        else
            message->cancel.number = step->number;
    }
}
_Static_assert((int)JOBS_PUT == (int)MCOMP__V1__STEP__STEP_JOB_PUT && (int)JOBS_TAKE == (int)MCOMP__V1__STEP__STEP_JOB_TAKE &&
                   (int)JOBS_KEEP == (int)MCOMP__V1__STEP__STEP_JOB_KEEP && (int)JOBS_DONE == (int)MCOMP__V1__STEP__STEP_JOB_DONE &&
                   (int)JOBS_RETRY == (int)MCOMP__V1__STEP__STEP_JOB_RETRY && (int)JOBS_PUT_UNIQUE == (int)MCOMP__V1__STEP__STEP_JOB_PUT_UNIQUE &&
                   (int)JOBS_CANCEL == (int)MCOMP__V1__STEP__STEP_JOB_CANCEL,
               "kinds have the fields' numbers");

uint8_t *jobs_pack_step(const struct jobs_step *step, size_t *bytes)
{
    struct step_message message;
    build_step_message(&message, step);
    uint8_t *packed = malloc(mcomp__v1__step__get_packed_size(&message.step));
    *bytes = packed ? mcomp__v1__step__pack(&message.step, packed) : 0;
    return packed;
}

/** Allocates and encodes a request, which is freed once it has been sent. Returns NULL if out of memory. */
static struct dict_request *build_request(struct mcomp *grid, struct structure_location *location, struct jobs_step *step)
{
    struct step_message message;
    step->part = location_part_for_hash(location, 0);
    if (step->queue_id)
        step->part.id = step->queue_id;
    build_step_message(&message, step);
    size_t bytes = mcomp__v1__step__get_packed_size(&message.step);
    struct dict_request *request = calloc(1, sizeof *request + bytes);
    if (!request)
        return NULL;
    request->location = location;
    request->part = step->part;
    request->is_job = true;
    request->jobs = step->results;
    request->bytes = mcomp__v1__step__pack(&message.step, request->message);
    txn_init_step(&request->txn, grid, request, step->part.address, step->part.length, bytes);
    request->txn.wait_ms = step->wait_ms;
    return request;
}

enum mcomp_status jobs_execute_sync(struct mcomp *grid, struct structure_location *location, struct jobs_step *step, uint32_t timeout_ms,
                                    struct mcomp_error *error)
{
    struct dict_request *request = build_request(grid, location, step);
    if (!request)
        return error_memory(error);
    struct submission submission = {.kind = WIRE_OP_EXECUTE_STEPS, .txn = &request->txn};
    return dict_send_sync(grid, request, &submission, timeout_ms, error);
}

enum mcomp_status jobs_execute_async(struct mcomp_queue *queue, struct structure_location *location, struct jobs_step *step, uint32_t timeout_ms,
                                     mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    struct dict_request *request = build_request(queue->grid, location, step);
    if (!request)
        return error_memory(error);
    struct submission submission = {.kind = WIRE_OP_EXECUTE_STEPS, .txn = &request->txn};
    return dict_send_async(queue, request, &submission, timeout_ms, callback, arg, error);
}

bool jobs_node_is_unreachable(const struct mcomp_queue *queue, const struct wire_part *part)
{
    const struct conn *conn = queue->conns[split_node(&queue->grid->segment, part->address)];
    return conn && conn_is_unreachable(conn);
}

static void on_step_done(void *arg, const struct mcomp_completion *completion)
{
    struct jobs_outcome *outcome = arg;
    outcome->done = true;
    outcome->status = completion->status;
    if (completion->error)
        outcome->error = *completion->error;
}

void jobs_execute_all(struct mcomp *grid, struct structure_location *location, struct jobs_step *steps, struct jobs_outcome *outcomes, size_t count,
                      uint32_t timeout_ms)
{
    struct mcomp_queue *queue;
    timeout_ms = submit_timeout_ms(grid, timeout_ms);
    outcomes[0].status = pool_acquire(grid, &queue, timeout_ms, region_io_deadline_ns(grid, timeout_ms), &outcomes[0].error);
    if (outcomes[0].status != MCOMP_OK) {
        for (size_t i = 1; i < count; i++)
            outcomes[i] = outcomes[0];
        return;
    }
    for (size_t i = 0; i < count; i++) {
        outcomes[i].status = jobs_execute_async(queue, location, &steps[i], timeout_ms, on_step_done, &outcomes[i], &outcomes[i].error);
        outcomes[i].done = outcomes[i].status != MCOMP_OK;
    }
    for (size_t i = 0; i < count; i++)
        if (!outcomes[i].done)
            queue_run_until(queue, &outcomes[i].done);
    pool_release(queue);
}
