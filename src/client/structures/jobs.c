/* SPDX-License-Identifier: Apache-2.0 */
/** Queues of jobs. They are found and made longer as dictionaries, and have other steps. */
#include "client/structures/jobs_request.h"

#include <stdlib.h>

#include "base/clock.h"
#include "client/regions/directory_access.h"
#include "client/regions/region_io.h"
#include "client/structures/lease_renewer.h"
#include "client/structures/open.h"
#include "client/structures/wait.h"

#define WAIT_MS_MAX 60000u /* that a node can wait */
#define LEASE_MS 30000u    /* unless the program says otherwise */

struct mcomp_jobs {
    struct mcomp_dict place;
    struct job_keeper keeper;
};

static enum mcomp_status fail(struct mcomp_error *error, const struct err *err)
{
    struct mcomp_error own;
    const struct region_call call = {.error = error ? error : &own};
    return region_fail(&call, err);
}

/* ---- opening ---- */

enum mcomp_status mcomp_jobs_open(struct mcomp *grid, const char *name, const struct mcomp_jobs_options *options, struct mcomp_jobs **jobs,
                                  uint32_t timeout_ms, struct mcomp_error *error)
{
    static const struct mcomp_jobs_options defaults = {0};
    struct err err;
    options = options ? options : &defaults;
    struct mcomp_jobs *made = calloc(1, sizeof *made);
    if (!made) {
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        return fail(error, &err);
    }
    made->place.grid = grid;
    made->place.home.kind = HOME_JOBS;
    made->place.attempts = options->attempts;
    made->place.must_exist = options->must_exist;
    made->place.bytes = options->bytes;
    job_keeper_open(&made->keeper, grid, made);
    enum mcomp_status status = dict_begin(&made->place, name, timeout_ms, error);
    if (status == MCOMP_OK)
        *jobs = made;
    else
        mcomp_jobs_close(made);
    return status;
}

void mcomp_jobs_close(struct mcomp_jobs *jobs)
{
    if (!jobs)
        return;
    job_keeper_close(&jobs->keeper);
    dict_end(&jobs->place);
    free(jobs);
}

enum mcomp_status mcomp_jobs_refresh(struct mcomp_jobs *jobs, uint32_t timeout_ms, struct mcomp_error *error)
{
    return mcomp_dict_refresh(&jobs->place, timeout_ms, error);
}

enum mcomp_status jobs_follow(struct mcomp_jobs *jobs, uint32_t timeout_ms)
{
    struct mcomp_dict there = {.grid = jobs->place.grid, .home = {.kind = HOME_JOBS, .lock = PTHREAD_MUTEX_INITIALIZER}, .must_exist = true};
    struct dict_opening opening = {0};
    struct mcomp_error error;
    memcpy(there.region, jobs->place.region, sizeof there.region);
    enum mcomp_status status = dict_find(&there, &opening, timeout_ms, &error);
    return status == MCOMP_OK ? mcomp_jobs_refresh(jobs, timeout_ms, &error) : status;
}

enum mcomp_status mcomp_jobs_count(struct mcomp_jobs *jobs, struct mcomp_jobs_counts *counts, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct dict_opening opening = {.count = true};
    enum mcomp_status status = dict_find(&jobs->place, &opening, timeout_ms, error);
    *counts = opening.jobs;
    return status;
}

/* ---- steps ---- */

static struct jobs_step put_of(const struct mcomp_value *value, uint64_t delay_ms, uint64_t *number)
{
    return (struct jobs_step){.kind = JOBS_PUT, .value = dict_wire_value(value), .delay_ms = delay_ms, .results.number = number};
}

static struct jobs_step take_of(uint32_t lease_ms, struct mcomp_job *job)
{
    return (struct jobs_step){.kind = JOBS_TAKE, .lease_ms = lease_ms, .results.job = job};
}

static struct jobs_step step_of(enum jobs_step_kind kind, const struct mcomp_job *job)
{
    return (struct jobs_step){.kind = kind, .number = job->number, .token = job->token};
}

static struct jobs_step keep_of(const struct mcomp_job *job, uint32_t lease_ms)
{
    struct jobs_step step = step_of(JOBS_KEEP, job);
    step.lease_ms = lease_ms;
    return step;
}

static struct jobs_step retry_of(const struct mcomp_job *job, uint64_t delay_ms, int unused)
{
    struct jobs_step step = step_of(JOBS_RETRY, job);
    step.delay_ms = delay_ms;
    step.unused = unused;
    return step;
}

void jobs_allow_malformed(struct mcomp_jobs *jobs)
{
    dict_allow_malformed(&jobs->place);
}

static enum mcomp_status check(const struct mcomp_jobs *jobs, const struct jobs_step *step, struct mcomp_error *error)
{
    struct err err;
    return step->kind != JOBS_PUT || dict_check_value(&jobs->place, &step->value, &err) == MCOMP_OK ? MCOMP_OK : fail(error, &err);
}

/** Executes the step wherever the queue is by now. Until until_ns, which may be 0, it waits for a job and for a node that is down. The timeout of a request
 *  lasts that long, too, because a take that gave up during an outage might have got a job. */
static enum mcomp_status do_now(struct mcomp_jobs *jobs, struct jobs_step step, uint64_t until_ns, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp *grid = jobs->place.grid;
    enum mcomp_status status = check(jobs, &step, error);
    if (status != MCOMP_OK)
        return status;
    uint64_t end_ns = region_io_end_ns(grid, timeout_ms);
    for (;;) {
        bool none = false;
        step.results.none = &none;
        step.wait_ms = step.kind == JOBS_TAKE ? dict_next_wait_ms(until_ns) : 0;
        if (until_ns > 0)
            end_ns = region_io_end_ns(grid, dict_add_wait(grid, timeout_ms, dict_wait_left_ms(until_ns)));
        status = jobs_now(grid, &jobs->place.home, &step, region_io_left_ms(end_ns), error);
        if (status == MCOMP_ABORTED && dict_has_moved(&jobs->place, &step.part)) {
            status = mcomp_jobs_refresh(jobs, region_io_left_ms(end_ns), error);
            if (status == MCOMP_OK)
                continue;
        }
        bool is_repeated = none ? clock_mono_ns() < until_ns : dict_is_outage(status) && dict_pause_for_retry(until_ns);
        if (!is_repeated)
            return status;
    }
}

enum mcomp_status jobs_release(struct mcomp_jobs *jobs, const struct mcomp_job *job, bool is_done, uint32_t timeout_ms)
{
    struct jobs_step step = is_done ? step_of(JOBS_DONE, job) : retry_of(job, 0, 1);
    struct mcomp_error error;
    enum mcomp_status status = jobs_now(jobs->place.grid, &jobs->place.home, &step, timeout_ms, &error);
    if (status != MCOMP_ABORTED)
        return status;
    status = jobs_follow(jobs, timeout_ms);
    return status == MCOMP_OK ? jobs_now(jobs->place.grid, &jobs->place.home, &step, timeout_ms, &error) : status;
}

static enum mcomp_status do_later(struct mcomp_queue *queue, struct mcomp_jobs *jobs, struct jobs_step step, uint32_t timeout_ms, mcomp_callback callback,
                                  void *arg, struct mcomp_error *error)
{
    enum mcomp_status status = check(jobs, &step, error);
    return status == MCOMP_OK ? jobs_later(queue, &jobs->place.home, &step, timeout_ms, callback, arg, error) : status;
}

/* ---- calls that return when done ---- */

enum mcomp_status mcomp_jobs_put(struct mcomp_jobs *jobs, struct mcomp_value value, uint64_t delay_ms, uint64_t *number, uint32_t timeout_ms,
                                 struct mcomp_error *error)
{
    return do_now(jobs, put_of(&value, delay_ms, number), 0, timeout_ms, error);
}

enum mcomp_status mcomp_jobs_take(struct mcomp_jobs *jobs, uint32_t wait_ms, uint32_t lease_ms, struct mcomp_job *job, uint32_t timeout_ms,
                                  struct mcomp_error *error)
{
    struct err err;
    enum mcomp_status status = job_keeper_prepare(&jobs->keeper, job, error);
    if (status == MCOMP_OK)
        status = do_now(jobs, take_of(lease_ms, job), dict_wait_end_ns(wait_ms), timeout_ms, error);
    if (status != MCOMP_OK || job_keeper_add(&jobs->keeper, job, lease_ms ? lease_ms : LEASE_MS))
        return status;
    (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "the job was taken, but there is no memory to extend its lease");
    return fail(error, &err);
}

enum mcomp_status mcomp_jobs_keep(struct mcomp_jobs *jobs, const struct mcomp_job *job, uint32_t lease_ms, uint32_t timeout_ms, struct mcomp_error *error)
{
    enum mcomp_status status = do_now(jobs, keep_of(job, lease_ms), 0, timeout_ms, error);
    if (status == MCOMP_OK)
        job_keeper_change(&jobs->keeper, job, lease_ms ? lease_ms : LEASE_MS);
    return status;
}

/** If it cannot be said whether the job has ended, the program still has it. */
static enum mcomp_status end_job(struct mcomp_jobs *jobs, const struct mcomp_job *job, struct jobs_step step, uint32_t timeout_ms, struct mcomp_error *error)
{
    enum mcomp_status status = do_now(jobs, step, 0, timeout_ms, error);
    if (status == MCOMP_OK || status == MCOMP_NOT_FOUND)
        job_keeper_change(&jobs->keeper, job, 0);
    else
        job_keeper_set_done(&jobs->keeper, job, step.kind == JOBS_DONE);
    return status;
}

enum mcomp_status mcomp_jobs_done(struct mcomp_jobs *jobs, const struct mcomp_job *job, uint32_t timeout_ms, struct mcomp_error *error)
{
    return end_job(jobs, job, step_of(JOBS_DONE, job), timeout_ms, error);
}

enum mcomp_status mcomp_jobs_retry(struct mcomp_jobs *jobs, const struct mcomp_job *job, uint64_t delay_ms, int unused, uint32_t timeout_ms,
                                   struct mcomp_error *error)
{
    return end_job(jobs, job, retry_of(job, delay_ms, unused), timeout_ms, error);
}

/** After the end of a job, whose place in the program gets the next one. */
static enum mcomp_status keep_next(struct mcomp_jobs *jobs, const struct mcomp_job *next, uint32_t lease_ms, struct mcomp_job *job, struct mcomp_error *error)
{
    mcomp_value_free(&job->value);
    *job = *next;
    if (job_keeper_add(&jobs->keeper, job, lease_ms ? lease_ms : LEASE_MS))
        return MCOMP_OK;
    struct err err;
    (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "the job was taken, but there is no memory to extend its lease");
    return fail(error, &err);
}

enum mcomp_status mcomp_jobs_next(struct mcomp_jobs *jobs, uint32_t wait_ms, uint32_t lease_ms, struct mcomp_job *job, uint32_t timeout_ms,
                                  struct mcomp_error *error)
{
    struct mcomp *grid = jobs->place.grid;
    struct mcomp_job next = {0};
    struct mcomp_error errors[2];
    enum mcomp_status status[2];
    if (job->number == 0)
        return mcomp_jobs_take(jobs, wait_ms, lease_ms, job, timeout_ms, error);
    bool none = false;
    uint64_t until_ns = dict_wait_end_ns(wait_ms);
    struct jobs_step steps[2] = {step_of(JOBS_DONE, job), take_of(lease_ms, &next)};
    steps[1].results.none = &none;
    steps[1].wait_ms = dict_next_wait_ms(until_ns);
    jobs_both_now(grid, &jobs->place.home, steps, dict_add_wait(grid, timeout_ms, dict_wait_left_ms(until_ns)), status, errors);
    if (status[0] == MCOMP_ABORTED || (dict_is_outage(status[0]) && dict_pause_for_retry(until_ns))) /* ABORTED: the queue is elsewhere */
        status[0] = do_now(jobs, steps[0], until_ns, timeout_ms, &errors[0]);
    if (status[0] != MCOMP_OK && status[0] != MCOMP_NOT_FOUND) { /* the program still has the old job, and nothing else */
        job_keeper_set_done(&jobs->keeper, job, true);
        if (status[1] == MCOMP_OK)
            (void)do_now(jobs, retry_of(&next, 0, 1), 0, timeout_ms, NULL);
        mcomp_value_free(&next.value);
        if (error)
            *error = errors[0];
        return status[0];
    }
    job_keeper_change(&jobs->keeper, job, 0);
    job->number = 0;
    if (status[1] == MCOMP_OK)
        return keep_next(jobs, &next, lease_ms, job, error);
    uint32_t left_ms = dict_wait_left_ms(until_ns);
    if (status[1] == MCOMP_ABORTED || ((none || dict_is_outage(status[1])) && left_ms > 0))
        return mcomp_jobs_take(jobs, left_ms, lease_ms, job, timeout_ms, error);
    if (error)
        *error = errors[1];
    return status[1];
}

/* ---- the same on a queue of calls ---- */

enum mcomp_status mcomp_queue_jobs_put(struct mcomp_queue *queue, struct mcomp_jobs *jobs, struct mcomp_value value, uint64_t delay_ms, uint64_t *number,
                                       uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    return do_later(queue, jobs, put_of(&value, delay_ms, number), timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_jobs_take(struct mcomp_queue *queue, struct mcomp_jobs *jobs, uint32_t wait_ms, uint32_t lease_ms, struct mcomp_job *job,
                                        uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    struct jobs_step step = take_of(lease_ms, job);
    step.wait_ms = wait_ms < WAIT_MS_MAX ? wait_ms : WAIT_MS_MAX;
    return do_later(queue, jobs, step, dict_add_wait(jobs->place.grid, timeout_ms, step.wait_ms), callback, arg, error);
}

enum mcomp_status mcomp_queue_jobs_keep(struct mcomp_queue *queue, struct mcomp_jobs *jobs, const struct mcomp_job *job, uint32_t lease_ms,
                                        uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    return do_later(queue, jobs, keep_of(job, lease_ms), timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_jobs_done(struct mcomp_queue *queue, struct mcomp_jobs *jobs, const struct mcomp_job *job, uint32_t timeout_ms,
                                        mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    return do_later(queue, jobs, step_of(JOBS_DONE, job), timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_jobs_retry(struct mcomp_queue *queue, struct mcomp_jobs *jobs, const struct mcomp_job *job, uint64_t delay_ms, int unused,
                                         uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    return do_later(queue, jobs, retry_of(job, delay_ms, unused), timeout_ms, callback, arg, error);
}

/* ---- as a part of a transaction ---- */

static enum mcomp_status add_to(struct mcomp_txn *txn, struct mcomp_jobs *jobs, struct jobs_step step, struct mcomp_error *error)
{
    enum mcomp_status status = check(jobs, &step, error);
    return status == MCOMP_OK ? jobs_add_to(txn, &jobs->place.home, &step, error) : status;
}

enum mcomp_status mcomp_txn_jobs_put(struct mcomp_txn *txn, struct mcomp_jobs *jobs, struct mcomp_value value, uint64_t delay_ms, uint64_t *number,
                                     struct mcomp_error *error)
{
    return add_to(txn, jobs, put_of(&value, delay_ms, number), error);
}

enum mcomp_status mcomp_txn_jobs_done(struct mcomp_txn *txn, struct mcomp_jobs *jobs, const struct mcomp_job *job, struct mcomp_error *error)
{
    return add_to(txn, jobs, step_of(JOBS_DONE, job), error);
}

enum mcomp_status mcomp_txn_jobs_retry(struct mcomp_txn *txn, struct mcomp_jobs *jobs, const struct mcomp_job *job, uint64_t delay_ms,
                                       struct mcomp_error *error)
{
    return add_to(txn, jobs, retry_of(job, delay_ms, 0), error);
}

/* ---- all jobs ---- */

/** One page, wherever the queue is by now. */
static enum mcomp_status read_page(struct mcomp_jobs *jobs, uint64_t from, struct jobs_page **page, uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t end_ns = region_io_end_ns(jobs->place.grid, timeout_ms);
    struct dict_opening opening = {0};
    for (;;) {
        const struct wire_part part = dict_part(&jobs->place);
        enum mcomp_status status = jobs_read_page(jobs->place.grid, &part, from, page, region_io_left_ms(end_ns), error);
        if (status == MCOMP_NOT_FOUND)
            status = dict_find(&jobs->place, &opening, region_io_left_ms(end_ns), error);
        if (status != MCOMP_OK || *page)
            return status;
    }
}

enum mcomp_status mcomp_jobs_scan(struct mcomp_jobs *jobs, int only_failed, mcomp_jobs_visitor visitor, void *arg, uint32_t timeout_ms,
                                  struct mcomp_error *error)
{
    uint64_t from = 0;
    bool stop = false;
    do {
        struct jobs_page *page;
        enum mcomp_status status = read_page(jobs, from, &page, timeout_ms, error);
        if (status != MCOMP_OK)
            return status;
        from = page->next;
        for (size_t i = 0; i < page->count && !stop; i++)
            stop = (!only_failed || page->jobs[i].state == MCOMP_JOB_FAILED) && visitor(arg, &page->jobs[i]) != 0;
        free(page);
    } while (from > 0 && !stop);
    return MCOMP_OK;
}
