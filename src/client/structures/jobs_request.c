/* SPDX-License-Identifier: Apache-2.0 */
#include "client/structures/jobs_request.h"

#include <stdlib.h>

#include "client/call.h"
#include "client/queue.h"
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

/** Copies all fields of a job except its value. */
static void copy_job_fields(struct mcomp_job *to, const Mcomp__V1__Job *job)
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
    copy_job_fields(request->jobs.job, job);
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
    };
};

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
    }
}
_Static_assert((int)JOBS_PUT == (int)MCOMP__V1__STEP__STEP_JOB_PUT && (int)JOBS_TAKE == (int)MCOMP__V1__STEP__STEP_JOB_TAKE &&
                   (int)JOBS_KEEP == (int)MCOMP__V1__STEP__STEP_JOB_KEEP && (int)JOBS_DONE == (int)MCOMP__V1__STEP__STEP_JOB_DONE &&
                   (int)JOBS_RETRY == (int)MCOMP__V1__STEP__STEP_JOB_RETRY,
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

struct pending_step {
    bool done;
    enum mcomp_status *status;
    struct mcomp_error *error;
};

static void on_step_done(void *arg, const struct mcomp_completion *completion)
{
    struct pending_step *pending = arg;
    pending->done = true;
    *pending->status = completion->status;
    if (completion->error)
        *pending->error = *completion->error;
}

void jobs_execute_pair(struct mcomp *grid, struct structure_location *location, struct jobs_step step[2], uint32_t timeout_ms, enum mcomp_status status[2],
                   struct mcomp_error error[2])
{
    struct mcomp_queue *queue;
    timeout_ms = submit_timeout_ms(grid, timeout_ms);
    status[0] = status[1] = pool_acquire(grid, &queue, timeout_ms, timeout_ms == MCOMP_NO_TIMEOUT ? NEVER : clock_mono_ns() + timeout_ms * UINT64_C(1000000),
                                      &error[0]);
    if (status[0] != MCOMP_OK) {
        error[1] = error[0];
        return;
    }
    struct pending_step pending[2];
    for (int i = 0; i < 2; i++) {
        pending[i] = (struct pending_step){.status = &status[i], .error = &error[i]};
        status[i] = jobs_execute_async(queue, location, &step[i], timeout_ms, on_step_done, &pending[i], &error[i]);
        pending[i].done = status[i] != MCOMP_OK;
    }
    for (int i = 0; i < 2; i++)
        queue_run_until(queue, &pending[i].done);
    pool_release(queue);
}

/* ---- scanning ---- */

/** Copies a scan result into one allocation. Leaves *page NULL if out of memory. */
static bool handle_page(const struct query *query, const Mcomp__V1__Response *response)
{
    const Mcomp__V1__JobScanResult *result = response->job_scan;
    struct jobs_page **page = query->arg;
    size_t bytes = sizeof **page + result->n_jobs * sizeof *(*page)->jobs;
    for (size_t i = 0; i < result->n_jobs; i++)
        bytes += dict_value_from_message(result->jobs[i]->value).bytes + 1;
    *page = calloc(1, bytes);
    if (!*page)
        return true;
    (*page)->next = result->next;
    (*page)->count = result->n_jobs;
    char *at = (char *)&(*page)->jobs[result->n_jobs];
    for (size_t i = 0; i < result->n_jobs; i++) {
        const struct wire_value value = dict_value_from_message(result->jobs[i]->value);
        copy_job_fields(&(*page)->jobs[i], result->jobs[i]);
        dict_copy_value_to_buffer(&(*page)->jobs[i].value, &value, &at);
    }
    return true;
}

enum mcomp_status jobs_read_page(struct mcomp *grid, const struct wire_part *part, uint64_t from, struct jobs_page **page, uint32_t timeout_ms,
                                 struct mcomp_error *error)
{
    Mcomp__V1__JobScan scan = MCOMP__V1__JOB_SCAN__INIT;
    Mcomp__V1__Part message = dict_part_to_message(part);
    scan.part = &message;
    scan.from = from;
    *page = NULL;
    enum mcomp_status status = call_node(grid, WIRE_OP_JOB_SCAN, split_node(&grid->segment, part->address), &scan, handle_page, page, timeout_ms, error);
    return status == MCOMP_OK && !*page ? error_memory(error) : status;
}
