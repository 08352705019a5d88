/* SPDX-License-Identifier: Apache-2.0 */
/** A worker's loop. C cannot interrupt a handler, so a watchdog thread returns its job when the grace period ends. */
#include <poll.h>
#include <sys/eventfd.h>

#include "base/lock_guard.h"
#include "client/handle.h"
#include "client/structures/wait.h"
#include "client/structures/worker.h"

struct worker_loop {
    struct mcomp_worker *worker;
    pthread_mutex_t lock;    /* guards the fields below */
    struct mcomp_jobs *jobs; /* queue of the running job; NULL if there is none, or if the watchdog has returned it */
    struct mcomp_job job;    /* only number and token are set */
    bool has_ended;
};

/** Returns the running job if the grace period is over. Returns false once the watchdog is no longer needed. */
static bool check_grace(struct worker_loop *loop)
{
    LOCK_GUARD(&loop->lock);
    if (mcomp_worker_time_left_ms(loop->worker) > 0)
        return !loop->has_ended;
    if (loop->jobs)
        /* if this fails, mcomp_jobs_close() tries again */
        (void)!mcomp_jobs_retry(loop->jobs, &loop->job, 0, 1, MCOMP_TIMEOUT_DEFAULT, NULL);
    loop->jobs = NULL;
    return false;
}

static void *watchdog_main(void *arg)
{
    struct worker_loop *loop = arg;
    struct pollfd wakeup = {.fd = loop->worker->watchdog_fd, .events = POLLIN};
    eventfd_t count;
    (void)pthread_setname_np(pthread_self(), "mcomp-worker");
    while (check_grace(loop)) {
        uint32_t left_ms = mcomp_worker_time_left_ms(loop->worker);
        if (poll(&wakeup, 1, left_ms == MCOMP_NO_TIMEOUT ? -1 : (int)left_ms) > 0)
            (void)eventfd_read(wakeup.fd, &count);
    }
    return NULL;
}

/** Puts a job under the watchdog's care. Returns false if the grace period is already over. */
static bool begin_job(struct worker_loop *loop, struct mcomp_jobs *jobs, const struct mcomp_job *job)
{
    LOCK_GUARD(&loop->lock);
    loop->jobs = mcomp_worker_time_left_ms(loop->worker) > 0 ? jobs : NULL;
    loop->job = (struct mcomp_job){.number = job->number, .token = job->token};
    return loop->jobs;
}

/** Takes the job back from the watchdog. Returns false if that has returned it to its queue. */
static bool end_job(struct worker_loop *loop)
{
    LOCK_GUARD(&loop->lock);
    bool is_owned = loop->jobs;
    loop->jobs = NULL;
    return is_owned;
}

/** Completes the job, or retries it if there is a `reason`. Waits out an outage until the grace period ends; the job's
 *  token makes repeating safe. */
static enum mcomp_status finish_job(struct mcomp_worker *worker, struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                    const char *reason, struct mcomp_error *error)
{
    bool is_interrupted = reason && mcomp_worker_time_left_ms(worker) == 0;
    enum mcomp_status status;
    do {
        if (!reason)
            status = mcomp_jobs_done(jobs, job, WORKER_FINISH_MS, error);
        else if (is_interrupted)
            status = mcomp_jobs_retry(jobs, job, 0, 1, WORKER_FINISH_MS, error);
        else
            status = mcomp_jobs_retry_with_error(jobs, job, mcomp_backoff_ms(&worker->options.backoff, job->attempts),
                                                 reason, WORKER_FINISH_MS, error);
    } while ((long_wait_is_outage(status) || status == MCOMP_ABORTED) &&
             long_wait_pause_for_retry(atomic_load(&worker->grace_end_ns)));
    return status == MCOMP_NOT_FOUND ? MCOMP_OK : status; /* an earlier request succeeded, or the lease has expired */
}

static enum mcomp_status process_jobs(struct worker_loop *loop, mcomp_worker_handler handler, void *arg,
                                      struct mcomp_error *error)
{
    struct mcomp_worker *worker = loop->worker;
    struct mcomp_job job = {0};
    enum mcomp_status status;
    size_t queue = 0;
    while ((status = mcomp_worker_take(worker, MCOMP_NO_TIMEOUT, &job, &queue, MCOMP_TIMEOUT_DEFAULT, error)) ==
           MCOMP_OK) {
        struct mcomp_jobs *jobs = worker->sources[queue].jobs;
        bool is_started = begin_job(loop, jobs, &job);
        const char *reason = is_started ? handler(arg, &job, queue) : "the worker was stopped";
        if ((!is_started || end_job(loop)) && (status = finish_job(worker, jobs, &job, reason, error)) != MCOMP_OK)
            break;
    }
    mcomp_value_free(&job.value);
    return status == MCOMP_CANCELLED ? MCOMP_OK : status;
}

enum mcomp_status mcomp_worker_run(struct mcomp_worker *worker, mcomp_worker_handler handler, void *arg,
                                   struct mcomp_error *error)
{
    if (!handler)
        return error_null(error, "the handler");
    struct worker_loop loop = {.worker = worker, .lock = PTHREAD_MUTEX_INITIALIZER};
    pthread_t watchdog;
    int rc = pthread_create(&watchdog, NULL, watchdog_main, &loop);
    if (rc != 0) {
        struct err err;
        (void)err_sys(&err, rc, "start the worker's watchdog thread");
        return error_from(error, MCOMP_NO_NODE, &err);
    }
    enum mcomp_status status = process_jobs(&loop, handler, arg, error);
    pthread_mutex_lock(&loop.lock);
    loop.has_ended = true;
    pthread_mutex_unlock(&loop.lock);
    (void)eventfd_write(worker->watchdog_fd, 1);
    pthread_join(watchdog, NULL);
    pthread_mutex_destroy(&loop.lock);
    return status;
}
