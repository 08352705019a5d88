/* SPDX-License-Identifier: Apache-2.0 */
#include "client/structures/jobs_request.h"

#include <stdlib.h>

#include "base/text.h"
#include "base/time_units.h"
#include "client/call.h"
#include "client/conn/connect.h"
#include "client/queue.h"
#include "client/regions/region_io.h"
#include "client/structures/dict_operation.h"
#include "client/submit.h"
#include "net/wire/jobs.h"

/* ---- decoding jobs ---- */

static enum mcomp_job_state job_state(uint32_t phase, uint64_t due_ms)
{
    if (phase == MCOMP__V1__JOB_PHASE__JOB_PHASE_FAILED)
        return MCOMP_JOB_FAILED;
    if (due_ms == 0)
        return MCOMP_JOB_WAITING;
    return phase == MCOMP__V1__JOB_PHASE__JOB_PHASE_TAKEN ? MCOMP_JOB_TAKEN : MCOMP_JOB_DELAYED;
}

static void copy_fields(struct mcomp_job *to, const struct wire_job *job)
{
    to->number = job->number;
    to->token = job->token;
    to->attempts = job->attempts;
    to->state = job_state(job->phase, job->due_ms);
    to->due_ms = job->due_ms;
}

void jobs_copy_fields(struct mcomp_job *to, const Mcomp__V1__Job *job)
{
    copy_fields(to, &(struct wire_job){.number = job->number,
                                       .token = job->token,
                                       .due_ms = job->due_ms,
                                       .attempts = job->attempts,
                                       .phase = (uint32_t)job->phase});
}

bool jobs_handle_step_result(struct dict_request *request, const uint8_t *message, size_t bytes)
{
    const struct jobs_results *results = &request->jobs;
    struct wire_job_result result;
    if (!wire_decode_job_result(message, bytes, &result) ||
        (results->job && (result.job_count != 1 || !result.job.has_value)))
        return false;
    if (results->job) {
        copy_fields(results->job, &result.job);
        request->out_of_memory = !dict_copy_value(&result.job.value, &results->job->value);
    }
    if (results->number)
        *results->number = result.number;
    if (results->added)
        *results->added = !result.found;
    if (results->next_ms)
        *results->next_ms = result.next_period_ms;
    return true;
}

/* ---- steps ---- */

/** Converts a step for the encoder. An error text is copied into `reason`, as valid UTF-8 that is cut between
 *  characters. */
static struct wire_job_step convert_step(const struct jobs_step *step, char reason[MCOMP_JOB_ERROR_MAX])
{
    struct mcomp_key text = step->key;
    if (step->reason.bytes > 0) {
        text.bytes = step->reason.bytes > MCOMP_JOB_ERROR_MAX ? text_whole(step->reason.data, MCOMP_JOB_ERROR_MAX)
                                                              : step->reason.bytes;
        text.data = memcpy(reason, step->reason.data, text.bytes);
        text_make_utf8(reason, text.bytes);
    }
    return (struct wire_job_step){.kind = (enum wire_job_step_kind)step->kind,
                                  .value = step->value,
                                  .number = step->number,
                                  .token = step->token,
                                  .text = text.data,
                                  .text_bytes = text.bytes,
                                  .delay_ms = step->delay_ms,
                                  .period_ms = step->period_ms,
                                  .lease_ms = step->lease_ms,
                                  .refund_attempt = step->refund_attempt};
}
_Static_assert((int)JOBS_PUT == (int)WIRE_JOB_PUT && (int)JOBS_TAKE == (int)WIRE_JOB_TAKE &&
                   (int)JOBS_KEEP == (int)WIRE_JOB_KEEP && (int)JOBS_DONE == (int)WIRE_JOB_DONE &&
                   (int)JOBS_RETRY == (int)WIRE_JOB_RETRY && (int)JOBS_PUT_UNIQUE == (int)WIRE_JOB_PUT_UNIQUE &&
                   (int)JOBS_CANCEL == (int)WIRE_JOB_CANCEL && (int)JOBS_CLEAR == (int)WIRE_JOB_CLEAR,
               "kinds have the fields' numbers");

uint8_t *jobs_pack_step(const struct jobs_step *step, size_t *bytes)
{
    char reason[MCOMP_JOB_ERROR_MAX];
    const struct wire_job_step converted = convert_step(step, reason);
    uint8_t *packed = malloc(wire_job_step_max_bytes(&converted));
    *bytes = packed ? (size_t)(wire_job_step_put(packed, &step->part, &converted) - packed) : 0;
    return packed;
}

/** Allocates and encodes a request, which is freed once it has been sent. Returns NULL if out of memory. */
static struct dict_request *build_request(struct mcomp_queue *queue, struct structure_location *location,
                                          struct jobs_step *step)
{
    char reason[MCOMP_JOB_ERROR_MAX];
    const struct wire_job_step converted = convert_step(step, reason);
    step->part = location_part_for_hash(location, 0);
    if (step->queue_id)
        step->part.id = step->queue_id;
    struct dict_request *request = dict_request_create(queue, location, wire_job_step_max_bytes(&converted));
    if (!request)
        return NULL;
    request->part = step->part;
    request->is_job = true;
    request->jobs = step->results;
    request->bytes = (size_t)(wire_job_step_put(request->message, &step->part, &converted) - request->message);
    request->wait_ms = step->wait_ms;
    if (step->wait_ms)
        request->call_class = CALL_WAITING;
    else if (step->kind == JOBS_KEEP)
        request->call_class = CALL_RENEWAL;
    else if (step->kind == JOBS_DONE || step->kind == JOBS_RETRY)
        request->call_class = CALL_RELEASE;
    if (queue && step->wait_ms)
        request->wait_until_ns = clock_coarse_ns() + queue->grid->tick_ns + (uint64_t)step->wait_ms * NS_PER_MS;
    return request;
}

enum mcomp_status jobs_execute_sync(struct mcomp *grid, struct structure_location *location, struct jobs_step *step,
                                    uint32_t timeout_ms, struct mcomp_error *error)
{
    struct dict_request *request = build_request(NULL, location, step);
    if (!request)
        return error_memory(error);
    return dict_send_sync(grid, request, timeout_ms, error);
}

enum mcomp_status jobs_execute_async(struct mcomp_queue *queue, struct structure_location *location,
                                     struct jobs_step *step, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                     struct mcomp_error *error)
{
    struct dict_request *request = build_request(queue, location, step);
    if (!request)
        return error_memory(error);
    return dict_send_async(queue, request, timeout_ms, callback, arg, error);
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

void jobs_execute_all(struct mcomp *grid, struct structure_location *location, struct jobs_step *steps,
                      struct jobs_outcome *outcomes, size_t count, uint32_t timeout_ms)
{
    struct mcomp_queue *queue;
    timeout_ms = submit_timeout_ms(grid, timeout_ms);
    outcomes[0].status = pool_acquire(grid, &queue, steps[count - 1].wait_ms > 0, timeout_ms,
                                      region_io_deadline_ns(grid, timeout_ms), &outcomes[0].error);
    if (outcomes[0].status != MCOMP_OK) {
        for (size_t i = 1; i < count; i++)
            outcomes[i] = outcomes[0];
        return;
    }
    for (size_t i = 0; i < count; i++) {
        outcomes[i].status =
            jobs_execute_async(queue, location, &steps[i], timeout_ms, on_step_done, &outcomes[i], &outcomes[i].error);
        outcomes[i].done = outcomes[i].status != MCOMP_OK;
    }
    for (size_t i = 0; i < count; i++)
        if (!outcomes[i].done)
            queue_run_until(queue, &outcomes[i].done);
    pool_release(queue);
}
