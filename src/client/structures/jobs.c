/* SPDX-License-Identifier: Apache-2.0 */
/** Public job queue API. A job queue is located and grown like a dictionary, but has its own steps. */
#include "client/structures/jobs.h"

#include <stdlib.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "client/handle.h"
#include "client/regions/directory_access.h"
#include "client/regions/region_io.h"
#include "client/structures/jobs_request.h"
#include "client/structures/wait.h"
#include "mcomp_txn.h"

#define WAIT_MS_MAX 60000u       /* longest wait that a node accepts */
#define LEASE_MS 30000u          /* default lease */
#define BATCH_JOBS 100u          /* most steps in a transaction */
#define BATCH_BYTES (128u << 10) /* fits into the max_message of any node that has queues */

static enum mcomp_status set_error(struct mcomp_error *error, const struct err *err)
{
    struct mcomp_error local_error;
    const struct region_call call = {.error = error ? error : &local_error};
    return region_set_error(&call, err);
}

/* ---- opening ---- */

enum mcomp_status jobs_open(struct mcomp *grid, const char *name, const struct mcomp_jobs_options *options,
                            enum jobs_purpose purpose, struct mcomp_jobs **jobs, uint32_t timeout_ms,
                            struct mcomp_error *error)
{
    static const struct mcomp_jobs_options defaults = {0};
    struct err err;
    options = options ? options : &defaults;
    struct mcomp_jobs *created = calloc(1, sizeof *created);
    if (!created) {
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        return set_error(error, &err);
    }
    created->structure.grid = grid;
    created->structure.location.kind = LOCATION_JOBS;
    created->structure.attempts = options->attempts;
    created->structure.must_exist = options->must_exist;
    created->structure.bytes = options->bytes;
    lease_renewer_open(&created->renewer, grid, created);
    created->structure.is_for_wait = purpose != JOBS_FOR_WRITE;
    enum mcomp_status status = structure_handle_open(&created->structure, name, timeout_ms, error);
    bool is_deferred =
        purpose == JOBS_FOR_WORKER && (status == MCOMP_RESOURCE_EXHAUSTED || long_wait_is_outage(status));
    if (is_deferred)
        location_mark_stale(&created->structure.location, &(struct wire_part){0}, false);
    if (status == MCOMP_OK || is_deferred)
        *jobs = created;
    else
        mcomp_jobs_close(created);
    return status;
}

enum mcomp_status mcomp_jobs_open(struct mcomp *grid, const char *name, const struct mcomp_jobs_options *options,
                                  struct mcomp_jobs **jobs, uint32_t timeout_ms, struct mcomp_error *error)
{
    return jobs_open(grid, name, options, JOBS_FOR_WRITE, jobs, timeout_ms, error);
}

const char *mcomp_jobs_ignored_options(const struct mcomp_jobs *jobs)
{
    return mcomp_dict_ignored_options(&jobs->structure);
}

void mcomp_jobs_close(struct mcomp_jobs *jobs)
{
    if (!jobs)
        return;
    lease_renewer_close(&jobs->renewer);
    structure_handle_close(&jobs->structure);
    free(jobs);
}

enum mcomp_status mcomp_jobs_drop(struct mcomp_jobs *jobs, uint32_t timeout_ms, struct mcomp_error *error)
{
    return mcomp_dict_drop(&jobs->structure, timeout_ms, error);
}

enum mcomp_status mcomp_jobs_refresh(struct mcomp_jobs *jobs, uint32_t timeout_ms, struct mcomp_error *error)
{
    return mcomp_dict_refresh(&jobs->structure, timeout_ms, error);
}

enum mcomp_status jobs_relocate(struct mcomp_jobs *jobs, uint32_t timeout_ms)
{
    struct mcomp_error error;
    enum mcomp_status status = structure_probe(&jobs->structure, false, timeout_ms, &error);
    return status == MCOMP_OK ? mcomp_jobs_refresh(jobs, timeout_ms, &error) : status;
}

enum mcomp_status mcomp_jobs_count(struct mcomp_jobs *jobs, struct mcomp_jobs_counts *counts, uint32_t timeout_ms,
                                   struct mcomp_error *error)
{
    struct open_part_args args = {.count = true};
    enum mcomp_status status = structure_locate(&jobs->structure, &args, timeout_ms, error);
    *counts = args.jobs;
    return structure_lacks_space(&jobs->structure, status, timeout_ms) ? MCOMP_OK : status;
}

/* ---- steps ---- */

static struct jobs_step build_put_step(const struct mcomp_value *value, uint64_t delay_ms, uint64_t *number)
{
    return (struct jobs_step){
        .kind = JOBS_PUT, .value = dict_value_to_wire(value), .delay_ms = delay_ms, .results.number = number};
}

static struct jobs_step build_take_step(uint32_t lease_ms, struct mcomp_job *job)
{
    return (struct jobs_step){.kind = JOBS_TAKE, .lease_ms = lease_ms, .results.job = job};
}

static struct jobs_step build_job_step(enum jobs_step_kind kind, const struct mcomp_job *job)
{
    return (struct jobs_step){.kind = kind, .number = job->number, .token = job->token};
}

static struct jobs_step build_keep_step(const struct mcomp_job *job, uint32_t lease_ms)
{
    struct jobs_step step = build_job_step(JOBS_KEEP, job);
    step.lease_ms = lease_ms;
    return step;
}

static struct jobs_step build_retry_step(const struct mcomp_job *job, uint64_t delay_ms, int unused)
{
    struct jobs_step step = build_job_step(JOBS_RETRY, job);
    step.delay_ms = delay_ms;
    step.refund_attempt = unused;
    return step;
}

static struct jobs_step build_failure_step(const struct mcomp_job *job, uint64_t delay_ms, const char *reason)
{
    struct jobs_step step = build_retry_step(job, delay_ms, 0);
    step.reason = (struct mcomp_key){reason, reason ? strnlen(reason, MCOMP_JOB_ERROR_MAX + 1) : 0};
    return step;
}

static struct jobs_step build_put_unique_step(const void *key, size_t key_bytes, const struct mcomp_value *value,
                                              uint64_t delay_ms, uint64_t *number, int *added)
{
    struct jobs_step step = build_put_step(value, delay_ms, number);
    step.kind = JOBS_PUT_UNIQUE;
    step.key = (struct mcomp_key){key, key_bytes};
    step.results.added = added;
    return step;
}

enum mcomp_status jobs_check_key(size_t key_bytes, struct mcomp_error *error)
{
    struct err err;
    if (key_bytes > 0 && key_bytes <= MCOMP_JOB_KEY_MAX)
        return MCOMP_OK;
    (void)err_set(&err, MCOMP_INVALID_ARGUMENT, "the job's key has %zu bytes: use 1 to %u", key_bytes,
                  MCOMP_JOB_KEY_MAX);
    return set_error(error, &err);
}

static bool is_put(const struct jobs_step *step)
{
    return step->kind == JOBS_PUT || step->kind == JOBS_PUT_UNIQUE;
}

static enum mcomp_status check_step(const struct mcomp_jobs *jobs, const struct jobs_step *step,
                                    struct mcomp_error *error)
{
    struct err err;
    if (is_put(step) && dict_check_value(&jobs->structure, &step->value, &err) != MCOMP_OK)
        return set_error(error, &err);
    if (step->delay_ms && jobs->structure.grid->strict_values &&
        dict_check_duration("delay_ms", step->delay_ms, &err) != MCOMP_OK)
        return set_error(error, &err);
    return step->kind == JOBS_PUT_UNIQUE ? jobs_check_key(step->key.bytes, error) : MCOMP_OK;
}

/** Executes a step and waits for it, looking the queue up again if it has moved. Waits for a job, or for an unavailable
 *  node, until `until_ns`, which may be 0. The request timeout also extends that far, because a take that timed out
 *  during an outage might have obtained a job. */
static enum mcomp_status execute_sync(struct mcomp_jobs *jobs, struct jobs_step step, uint64_t until_ns,
                                      uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp *grid = jobs->structure.grid;
    enum mcomp_status status = check_step(jobs, &step, error);
    if (status != MCOMP_OK)
        return status;
    uint64_t deadline_ns = region_io_deadline_ns(grid, timeout_ms);
    for (;;) {
        bool none = false;
        step.results.none = &none;
        step.wait_ms = step.kind == JOBS_TAKE ? long_wait_next_request_ms(until_ns) : 0;
        if (long_wait_remaining_ms(until_ns) > 0)
            deadline_ns = region_io_deadline_ns(
                grid, long_wait_extend_timeout(grid, timeout_ms, long_wait_remaining_ms(until_ns)));
        status = jobs_execute_sync(grid, &jobs->structure.location, &step, region_io_remaining_ms(deadline_ns), error);
        if (status == MCOMP_ABORTED && dict_has_moved(&jobs->structure, &step.part)) {
            status = structure_prepare_retry(&jobs->structure, deadline_ns, error);
            if (status == MCOMP_OK ||
                (status == MCOMP_RESOURCE_EXHAUSTED && step.kind == JOBS_TAKE && long_wait_pause_for_space(until_ns)))
                continue;
            if (!is_put(&step) && step.kind != JOBS_CLEAR &&
                structure_lacks_space(&jobs->structure, status, timeout_ms))
                return error_set(error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE, "the queue has no jobs");
        }
        bool is_repeated =
            none ? clock_mono_ns() < until_ns : long_wait_is_outage(status) && long_wait_pause_for_retry(until_ns);
        if (!is_repeated)
            return status;
    }
}

enum mcomp_status jobs_release(struct mcomp_jobs *jobs, const struct mcomp_job *job, bool is_done, uint32_t timeout_ms)
{
    struct jobs_step step = is_done ? build_job_step(JOBS_DONE, job) : build_retry_step(job, 0, 1);
    struct mcomp_error error;
    enum mcomp_status status =
        jobs_execute_sync(jobs->structure.grid, &jobs->structure.location, &step, timeout_ms, &error);
    if (status != MCOMP_ABORTED)
        return status;
    status = jobs_relocate(jobs, timeout_ms);
    return status == MCOMP_OK
               ? jobs_execute_sync(jobs->structure.grid, &jobs->structure.location, &step, timeout_ms, &error)
               : status;
}

static enum mcomp_status execute_async(struct mcomp_queue *queue, struct mcomp_jobs *jobs, struct jobs_step step,
                                       uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                       struct mcomp_error *error)
{
    enum mcomp_status status = check_step(jobs, &step, error);
    return status == MCOMP_OK
               ? jobs_execute_async(queue, &jobs->structure.location, &step, timeout_ms, callback, arg, error)
               : status;
}

/* ---- blocking calls ---- */

enum mcomp_status mcomp_jobs_put(struct mcomp_jobs *jobs, struct mcomp_value value, uint64_t delay_ms, uint64_t *number,
                                 uint32_t timeout_ms, struct mcomp_error *error)
{
    return execute_sync(jobs, build_put_step(&value, delay_ms, number), 0, timeout_ms, error);
}

/** Returns how many of the values go into one transaction. */
static size_t count_batch(const struct mcomp_value *values, size_t count)
{
    size_t taken = 1, total = dict_value_to_wire(values).bytes;
    while (taken < count && taken < BATCH_JOBS && (total += dict_value_to_wire(&values[taken]).bytes) <= BATCH_BYTES)
        taken++;
    return taken;
}

static enum mcomp_status put_batch(struct mcomp_jobs *jobs, const struct mcomp_value *values, size_t count,
                                   uint64_t delay_ms, uint64_t *numbers, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_txn *txn = NULL;
    enum mcomp_status status = mcomp_txn_begin(jobs->structure.grid, &txn, error);
    for (size_t i = 0; i < count && status == MCOMP_OK; i++)
        status = mcomp_txn_jobs_put(txn, jobs, values[i], delay_ms, numbers ? &numbers[i] : NULL, error);
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, timeout_ms, NULL, error);
    mcomp_txn_end(txn);
    return status;
}

enum mcomp_status mcomp_jobs_put_many(struct mcomp_jobs *jobs, const struct mcomp_value *values, size_t count,
                                      uint64_t delay_ms, uint64_t *numbers, uint32_t timeout_ms,
                                      struct mcomp_error *error)
{
    struct err err;
    if (numbers)
        memset(numbers, 0, count * sizeof *numbers);
    if (count > 0 && !values)
        return error_null(error, "the array of values");
    for (size_t i = 0; i < count; i++) {
        const struct wire_value value = dict_value_to_wire(&values[i]);
        if (dict_check_value(&jobs->structure, &value, &err) != MCOMP_OK) {
            (void)err_wrap(&err, err.code, "item %zu", i);
            return set_error(error, &err);
        }
    }
    enum mcomp_status status = MCOMP_OK;
    for (size_t done = 0, batch; done < count && status == MCOMP_OK; done += batch) {
        batch = count_batch(values + done, count - done);
        status = put_batch(jobs, values + done, batch, delay_ms, numbers ? numbers + done : NULL, timeout_ms, error);
    }
    return status;
}

enum mcomp_status mcomp_jobs_clear(struct mcomp_jobs *jobs, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct jobs_step step = {.kind = JOBS_CLEAR, .results.number = &step.number};
    enum mcomp_status status;
    do
        status = execute_sync(jobs, step, 0, timeout_ms, error);
    while (status == MCOMP_OK && step.number != 0);
    return status;
}

enum mcomp_status mcomp_jobs_put_unique(struct mcomp_jobs *jobs, const void *key, size_t key_bytes,
                                        struct mcomp_value value, uint64_t delay_ms, uint64_t *number, int *added,
                                        uint32_t timeout_ms, struct mcomp_error *error)
{
    return execute_sync(jobs, build_put_unique_step(key, key_bytes, &value, delay_ms, number, added), 0, timeout_ms,
                        error);
}

enum mcomp_status mcomp_jobs_put_periodic(struct mcomp_jobs *jobs, const void *key, size_t key_bytes,
                                          struct mcomp_value value, uint64_t period_ms, uint64_t *number, int *added,
                                          uint64_t *next_ms, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct jobs_step step = build_put_unique_step(key, key_bytes, &value, 0, number, added);
    struct err err;
    step.period_ms = period_ms;
    step.results.next_ms = next_ms;
    if (period_ms > 0)
        return execute_sync(jobs, step, 0, timeout_ms, error);
    (void)err_set(&err, MCOMP_INVALID_ARGUMENT, "the period is 0: use at least 1 ms");
    return set_error(error, &err);
}

enum mcomp_status mcomp_jobs_cancel(struct mcomp_jobs *jobs, uint64_t number, uint32_t timeout_ms,
                                    struct mcomp_error *error)
{
    return execute_sync(jobs, (struct jobs_step){.kind = JOBS_CANCEL, .number = number}, 0, timeout_ms, error);
}

enum mcomp_status mcomp_jobs_cancel_by_key(struct mcomp_jobs *jobs, const void *key, size_t key_bytes,
                                           uint32_t timeout_ms, struct mcomp_error *error)
{
    enum mcomp_status status = jobs_check_key(key_bytes, error);
    return status == MCOMP_OK ? execute_sync(jobs, (struct jobs_step){.kind = JOBS_CANCEL, .key = {key, key_bytes}}, 0,
                                             timeout_ms, error)
                              : status;
}

enum mcomp_status jobs_start_renewal(struct mcomp_jobs *jobs, const struct mcomp_job *job, uint32_t lease_ms,
                                     struct mcomp_error *error)
{
    struct err err;
    if (lease_renewer_add(&jobs->renewer, job, lease_ms ? lease_ms : LEASE_MS))
        return MCOMP_OK;
    (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "the job was taken, but there is no memory to extend its lease");
    return set_error(error, &err);
}

enum mcomp_status mcomp_jobs_take(struct mcomp_jobs *jobs, uint32_t wait_ms, uint32_t lease_ms, struct mcomp_job *job,
                                  uint32_t timeout_ms, struct mcomp_error *error)
{
    enum mcomp_status status = lease_renewer_prepare(&jobs->renewer, job, error);
    if (status == MCOMP_OK)
        status = execute_sync(jobs, build_take_step(lease_ms, job), long_wait_deadline_ns(wait_ms), timeout_ms, error);
    return status == MCOMP_OK ? jobs_start_renewal(jobs, job, lease_ms, error) : status;
}

enum mcomp_status mcomp_jobs_keep(struct mcomp_jobs *jobs, const struct mcomp_job *job, uint32_t lease_ms,
                                  uint32_t timeout_ms, struct mcomp_error *error)
{
    enum mcomp_status status = execute_sync(jobs, build_keep_step(job, lease_ms), 0, timeout_ms, error);
    if (status == MCOMP_OK)
        lease_renewer_update(&jobs->renewer, job, lease_ms ? lease_ms : LEASE_MS);
    return status;
}

/** Completes or retries a job. If the outcome is unknown, its lease keeps being renewed. */
static enum mcomp_status finish_job(struct mcomp_jobs *jobs, const struct mcomp_job *job, struct jobs_step step,
                                    uint32_t timeout_ms, struct mcomp_error *error)
{
    enum mcomp_status status = execute_sync(jobs, step, 0, timeout_ms, error);
    if (status == MCOMP_OK || status == MCOMP_NOT_FOUND)
        lease_renewer_update(&jobs->renewer, job, 0);
    else
        lease_renewer_set_done(&jobs->renewer, job, step.kind == JOBS_DONE);
    return status;
}

enum mcomp_status mcomp_jobs_done(struct mcomp_jobs *jobs, const struct mcomp_job *job, uint32_t timeout_ms,
                                  struct mcomp_error *error)
{
    return finish_job(jobs, job, build_job_step(JOBS_DONE, job), timeout_ms, error);
}

enum mcomp_status mcomp_jobs_retry(struct mcomp_jobs *jobs, const struct mcomp_job *job, uint64_t delay_ms, int unused,
                                   uint32_t timeout_ms, struct mcomp_error *error)
{
    return finish_job(jobs, job, build_retry_step(job, delay_ms, unused), timeout_ms, error);
}

enum mcomp_status mcomp_jobs_postpone(struct mcomp_jobs *jobs, const struct mcomp_job *job, uint64_t delay_ms,
                                      uint32_t timeout_ms, struct mcomp_error *error)
{
    return mcomp_jobs_retry(jobs, job, delay_ms, 1, timeout_ms, error);
}

enum mcomp_status mcomp_jobs_retry_with_error(struct mcomp_jobs *jobs, const struct mcomp_job *job, uint64_t delay_ms,
                                              const char *reason, uint32_t timeout_ms, struct mcomp_error *error)
{
    return finish_job(jobs, job, build_failure_step(job, delay_ms, reason), timeout_ms, error);
}

/** Replaces the finished *job with the newly taken one, and starts renewing its lease. */
static enum mcomp_status adopt_next_job(struct mcomp_jobs *jobs, const struct mcomp_job *next, uint32_t lease_ms,
                                        struct mcomp_job *job, struct mcomp_error *error)
{
    mcomp_value_free(&job->value);
    *job = *next;
    return jobs_start_renewal(jobs, job, lease_ms, error);
}

enum mcomp_status mcomp_jobs_next(struct mcomp_jobs *jobs, uint32_t wait_ms, uint32_t lease_ms, struct mcomp_job *job,
                                  uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp *grid = jobs->structure.grid;
    struct mcomp_job next = {0};
    struct jobs_outcome outcomes[2];
    if (job->number == 0)
        return mcomp_jobs_take(jobs, wait_ms, lease_ms, job, timeout_ms, error);
    bool none = false;
    uint64_t until_ns = long_wait_deadline_ns(wait_ms);
    struct jobs_step steps[2] = {build_job_step(JOBS_DONE, job), build_take_step(lease_ms, &next)};
    steps[1].results.none = &none;
    steps[1].wait_ms = long_wait_next_request_ms(until_ns);
    jobs_execute_all(grid, &jobs->structure.location, steps, outcomes, 2,
                     long_wait_extend_timeout(grid, timeout_ms, long_wait_remaining_ms(until_ns)));
    bool has_moved = outcomes[0].status == MCOMP_ABORTED;
    if (has_moved || (long_wait_is_outage(outcomes[0].status) && long_wait_pause_for_retry(until_ns)))
        outcomes[0].status = execute_sync(jobs, steps[0], until_ns, timeout_ms, &outcomes[0].error);
    /* the caller keeps the old job, so put the new one back into the queue */
    if (outcomes[0].status != MCOMP_OK && outcomes[0].status != MCOMP_NOT_FOUND) {
        lease_renewer_set_done(&jobs->renewer, job, true);
        if (outcomes[1].status == MCOMP_OK)
            (void)execute_sync(jobs, build_retry_step(&next, 0, 1), 0, timeout_ms, NULL);
        mcomp_value_free(&next.value);
        if (error)
            *error = outcomes[0].error;
        return outcomes[0].status;
    }
    lease_renewer_update(&jobs->renewer, job, 0);
    job->number = 0;
    if (outcomes[1].status == MCOMP_OK)
        return adopt_next_job(jobs, &next, lease_ms, job, error);
    uint32_t left_ms = long_wait_remaining_ms(until_ns);
    if (outcomes[1].status == MCOMP_ABORTED || ((none || long_wait_is_outage(outcomes[1].status)) && left_ms > 0))
        return mcomp_jobs_take(jobs, left_ms, lease_ms, job, timeout_ms, error);
    if (error)
        *error = outcomes[1].error;
    return outcomes[1].status;
}

/* ---- asynchronous calls ---- */

enum mcomp_status mcomp_queue_jobs_put(struct mcomp_queue *queue, struct mcomp_jobs *jobs, struct mcomp_value value,
                                       uint64_t delay_ms, uint64_t *number, uint32_t timeout_ms,
                                       mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    return execute_async(queue, jobs, build_put_step(&value, delay_ms, number), timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_jobs_take(struct mcomp_queue *queue, struct mcomp_jobs *jobs, uint32_t wait_ms,
                                        uint32_t lease_ms, struct mcomp_job *job, uint32_t timeout_ms,
                                        mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    struct jobs_step step = build_take_step(lease_ms, job);
    step.wait_ms = MIN(wait_ms, WAIT_MS_MAX);
    return execute_async(queue, jobs, step, long_wait_extend_timeout(jobs->structure.grid, timeout_ms, step.wait_ms),
                         callback, arg, error);
}

enum mcomp_status mcomp_queue_jobs_keep(struct mcomp_queue *queue, struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                        uint32_t lease_ms, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                        struct mcomp_error *error)
{
    return execute_async(queue, jobs, build_keep_step(job, lease_ms), timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_jobs_done(struct mcomp_queue *queue, struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                        uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                        struct mcomp_error *error)
{
    return execute_async(queue, jobs, build_job_step(JOBS_DONE, job), timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_jobs_retry(struct mcomp_queue *queue, struct mcomp_jobs *jobs,
                                         const struct mcomp_job *job, uint64_t delay_ms, int unused,
                                         uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                         struct mcomp_error *error)
{
    return execute_async(queue, jobs, build_retry_step(job, delay_ms, unused), timeout_ms, callback, arg, error);
}

/* ---- calls within a transaction ---- */

static enum mcomp_status add_to_txn(struct mcomp_txn *txn, struct mcomp_jobs *jobs, struct jobs_step step,
                                    struct mcomp_error *error)
{
    enum mcomp_status status = check_step(jobs, &step, error);
    return status == MCOMP_OK ? jobs_add_to_txn(txn, &jobs->structure.location, &step, error) : status;
}

enum mcomp_status mcomp_txn_jobs_put(struct mcomp_txn *txn, struct mcomp_jobs *jobs, struct mcomp_value value,
                                     uint64_t delay_ms, uint64_t *number, struct mcomp_error *error)
{
    return add_to_txn(txn, jobs, build_put_step(&value, delay_ms, number), error);
}

enum mcomp_status mcomp_txn_jobs_done(struct mcomp_txn *txn, struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                      struct mcomp_error *error)
{
    return add_to_txn(txn, jobs, build_job_step(JOBS_DONE, job), error);
}

enum mcomp_status mcomp_txn_jobs_retry(struct mcomp_txn *txn, struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                       uint64_t delay_ms, struct mcomp_error *error)
{
    return add_to_txn(txn, jobs, build_retry_step(job, delay_ms, 0), error);
}

enum mcomp_status mcomp_txn_jobs_retry_with_error(struct mcomp_txn *txn, struct mcomp_jobs *jobs,
                                                  const struct mcomp_job *job, uint64_t delay_ms, const char *reason,
                                                  struct mcomp_error *error)
{
    return add_to_txn(txn, jobs, build_failure_step(job, delay_ms, reason), error);
}

enum mcomp_status mcomp_txn_jobs_put_unique(struct mcomp_txn *txn, struct mcomp_jobs *jobs, const void *key,
                                            size_t key_bytes, struct mcomp_value value, uint64_t delay_ms,
                                            uint64_t *number, int *added, struct mcomp_error *error)
{
    return add_to_txn(txn, jobs, build_put_unique_step(key, key_bytes, &value, delay_ms, number, added), error);
}
