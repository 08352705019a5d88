/* SPDX-License-Identifier: Apache-2.0 */
/** Job queues: producers put jobs, and workers take them. Programs in all supported languages can share a queue.
 *
 *      struct mcomp_jobs *mails;
 *      struct mcomp_job job = {0};
 *      mcomp_jobs_open(grid, "mails", NULL, &mails, MCOMP_TIMEOUT_DEFAULT, &error);
 *      mcomp_jobs_put(mails, mcomp_text("ana"), 0, NULL, MCOMP_TIMEOUT_DEFAULT, &error);
 *
 *      while (mcomp_jobs_take(mails, MCOMP_NO_TIMEOUT, 0, &job, MCOMP_TIMEOUT_DEFAULT, &error) == MCOMP_OK) {
 *          send_mail(job.value.data);
 *          mcomp_jobs_done(mails, &job, MCOMP_TIMEOUT_DEFAULT, &error);
 *      }
 *      mcomp_value_free(&job.value);
 *      mcomp_jobs_close(mails);
 *
 *  A worker owns a job until its lease expires; the job then goes to another worker. A background thread renews the
 *  lease of each job from mcomp_jobs_take() until the job is completed or returned, another job is taken into the same
 *  struct, or the queue is closed. So a lease expires only if the program dies or cannot reach the node.
 *
 *  Each call executes only once, but after some errors a change may have been applied; see mcomp_dict.h. If
 *  mcomp_jobs_take() fails in that way, it may have taken a job, which becomes available again when its lease expires.
 *  Values are as in mcomp_dict.h.
 *
 *  Calls automatically grow a full queue, and reopen one whose region was dropped or moved. See docs/use/jobs.md. */
#ifndef MCOMP_JOBS_H
#define MCOMP_JOBS_H

#include "mcomp_dict.h"

#ifdef __cplusplus
extern "C" {
#endif

/* ---- opening ---- */

/** Options for mcomp_jobs_open(). Initialize with = {0}; zero selects the default. */
struct mcomp_jobs_options {
    int must_exist; /* 1: fail with NOT_FOUND instead of creating the queue */
    /* A job fails after this many unsuccessful attempts, 1 to 10000. An existing queue with another number gives
     * FAILED_PRECONDITION. Default: that of the existing queue, or 5. */
    uint32_t attempts;
    uint64_t bytes; /* size of a new queue, as in mcomp_dict_options */
};

struct mcomp_jobs; /* thread-safe */

/** Opens a job queue. `options` may be NULL.
 *  Owns:   on OK, the caller closes *jobs with mcomp_jobs_close(), before mcomp_close().
 *  Errors: INVALID_ARGUMENT     invalid name (see mcomp_dict_open()) or option
 *          FAILED_PRECONDITION  the region holds something else
 *          RESOURCE_EXHAUSTED   there is no space for it
 *          NOT_FOUND, PERMISSION_DENIED, and connection errors */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_open(mcomp_t *grid, const char *name,
                                                             const struct mcomp_jobs_options *options,
                                                             struct mcomp_jobs **jobs, uint32_t timeout_ms,
                                                             struct mcomp_error *error);

/** Like mcomp_dict_ignored_options(). */
MCOMP_API const char *mcomp_jobs_ignored_options(const struct mcomp_jobs *jobs);

/** Closes the handle. No call on it may be in progress. Jobs whose leases are still being renewed are returned to the
 *  queue without counting the attempt; if the node does not respond within 2 s, they become available when their leases
 *  expire. Accepts NULL. */
MCOMP_API void mcomp_jobs_close(struct mcomp_jobs *jobs);

/** Deletes the queue with all its jobs, like mcomp_dict_drop(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_drop(struct mcomp_jobs *jobs, uint32_t timeout_ms,
                                                             struct mcomp_error *error);

/** Removes all jobs, including taken and failed ones. It is not atomic, so jobs that are put meanwhile may stay.
 *  `timeout_ms` applies to each request. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_clear(struct mcomp_jobs *jobs, uint32_t timeout_ms,
                                                              struct mcomp_error *error);

struct mcomp_jobs_counts {
    uint64_t waiting; /* ready to be taken */
    uint64_t delayed; /* will become ready later */
    uint64_t taken;   /* held by a worker */
    uint64_t failed;  /* have used up their attempts */
};

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_count(struct mcomp_jobs *jobs, struct mcomp_jobs_counts *counts,
                                                              uint32_t timeout_ms, struct mcomp_error *error);

/* ---- jobs ---- */

enum mcomp_job_state {
    MCOMP_JOB_WAITING = 1, /* ready to be taken */
    MCOMP_JOB_DELAYED = 2,
    MCOMP_JOB_TAKEN = 3,
    MCOMP_JOB_FAILED = 4
};

/** A job, filled by mcomp_jobs_take(). Initialize it with = {0}, reuse it as often as you like, and free its value with
 *  mcomp_value_free(). */
struct mcomp_job {
    uint64_t number;   /* sequence number in order of insertion, starting at 1 */
    uint64_t token;    /* internal: changes whenever the job is taken or returned */
    uint32_t attempts; /* number of times it has been taken, including this one */
    enum mcomp_job_state state;
    uint64_t due_ms; /* time until it can be taken (again); 0 if it is ready or has failed */
    struct mcomp_value value;
};

/** Adds a job that becomes ready after `delay_ms` milliseconds. *number, which may be NULL, receives its number.
 *  Errors: INVALID_ARGUMENT    the value or the delay is out of range
 *          RESOURCE_EXHAUSTED  the queue is full and cannot grow; the message says why */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_put(struct mcomp_jobs *jobs, struct mcomp_value value,
                                                            uint64_t delay_ms, uint64_t *number, uint32_t timeout_ms,
                                                            struct mcomp_error *error);

/** Adds a job for each value, in order, with one round trip for up to 100 jobs. All values are validated first, but the
 *  call is not atomic. numbers[i] receives the number of a job, or after an error 0 if the job is not known to have
 *  been added. `numbers` may be NULL. `timeout_ms` applies to each request. Errors: as mcomp_jobs_put(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_put_many(struct mcomp_jobs *jobs,
                                                                 const struct mcomp_value *values, size_t count,
                                                                 uint64_t delay_ms, uint64_t *numbers,
                                                                 uint32_t timeout_ms, struct mcomp_error *error);

/** Takes the job that has been ready the longest. If there is none, or the node is down, waits up to `wait_ms`
 *  milliseconds (0: no wait; MCOMP_NO_TIMEOUT: forever). Waiting workers are served in FIFO order, and each counts
 *  towards mcomp_options.max_sessions. `timeout_ms` applies to each request, excluding the wait. `lease_ms` is 1000 to
 *  86400000, or 0 for 30000.
 *  Errors: NOT_FOUND         no job was available
 *          INVALID_ARGUMENT  the lease is out of range */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_take(struct mcomp_jobs *jobs, uint32_t wait_ms,
                                                             uint32_t lease_ms, struct mcomp_job *job,
                                                             uint32_t timeout_ms, struct mcomp_error *error);

/** For a worker's loop: completes *job, like mcomp_jobs_done(), and takes the next job into it, in one round trip. If
 *  *job is {0}, as it is after NOT_FOUND, only takes a job. A job that was returned, or whose lease has expired, is not
 *  removed. Parameters and errors are those of mcomp_jobs_take(). After any other error, call it again: *job is still
 *  the old job if that may not have been removed, and otherwise has number 0. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_next(struct mcomp_jobs *jobs, uint32_t wait_ms,
                                                             uint32_t lease_ms, struct mcomp_job *job,
                                                             uint32_t timeout_ms, struct mcomp_error *error);

/* The next five functions take a job from mcomp_jobs_take() or mcomp_jobs_scan(), and use only its number and token.
 * Errors: NOT_FOUND if the caller no longer owns the job: it was completed or returned, or its lease expired and
 * another worker took it. */

/** Renews the lease for `lease_ms` from now, with the limits of mcomp_jobs_take(). Needed only for jobs from
 *  mcomp_queue_jobs_take(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_keep(struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                                             uint32_t lease_ms, uint32_t timeout_ms,
                                                             struct mcomp_error *error);

/** Completes the job and removes it. Only one of the workers that ever held it succeeds. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_done(struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                                             uint32_t timeout_ms, struct mcomp_error *error);

/** Returns the job to the queue, to become ready after `delay_ms` milliseconds. A failed job starts over. Set `unused`
 *  to 1 if the worker did not try the job, so that this attempt does not count. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_retry(struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                                              uint64_t delay_ms, int unused, uint32_t timeout_ms,
                                                              struct mcomp_error *error);

/** Returns the job to the queue without using an attempt, to become ready after `delay_ms` milliseconds. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_postpone(struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                                                 uint64_t delay_ms, uint32_t timeout_ms,
                                                                 struct mcomp_error *error);

#define MCOMP_JOB_KEY_MAX 256u    /* maximum length of a job's key */
#define MCOMP_JOB_ERROR_MAX 1000u /* maximum length of a failed job's error text */

/** Like mcomp_jobs_retry(), and records why the attempt failed. If it was the last attempt, the failed job keeps
 *  `reason`, which is cut to MCOMP_JOB_ERROR_MAX bytes; bytes that are not UTF-8 become '?'. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_retry_with_error(struct mcomp_jobs *jobs,
                                                                         const struct mcomp_job *job, uint64_t delay_ms,
                                                                         const char *reason, uint32_t timeout_ms,
                                                                         struct mcomp_error *error);

/** The pause between attempts. Initialize with = {0}; zero selects the default. */
struct mcomp_backoff {
    uint64_t pause_ms;     /* pause after the first attempt. Default: 10000 */
    double factor;         /* by which the pause grows with each attempt. Default: 1, a constant pause */
    uint64_t max_pause_ms; /* limit of a growing pause. Default: one hour */
};

/** Returns the delay for retrying a job that has been taken `attempts` times. If the factor is above 1, the delay is
 *  random, between half and all of min(max_pause_ms, pause_ms * factor^(attempts - 1)). */
MCOMP_API uint64_t mcomp_backoff_ms(const struct mcomp_backoff *backoff, uint32_t attempts);

/* ---- keys, lookups and cancellation ----
 *
 * A key has 1 to MCOMP_JOB_KEY_MAX bytes. Output pointers may be NULL. */

/** Adds a job unless its key is in use, which it is until the earlier job is done, is cancelled or has failed. *added
 *  receives whether the job was added, and *number its number or that of the earlier job. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_put_unique(struct mcomp_jobs *jobs, const void *key,
                                                                   size_t key_bytes, struct mcomp_value value,
                                                                   uint64_t delay_ms, uint64_t *number, int *added,
                                                                   uint32_t timeout_ms, struct mcomp_error *error);

/** Adds a job unless one with this key was added in the current period, so that any number of processes can schedule
 *  the same periodic job.
 *  Call it again after *next_ms milliseconds, when the next period starts. Other outputs are as in
 *  mcomp_jobs_put_unique(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_put_periodic(struct mcomp_jobs *jobs, const void *key,
                                                                     size_t key_bytes, struct mcomp_value value,
                                                                     uint64_t period_ms, uint64_t *number, int *added,
                                                                     uint64_t *next_ms, uint32_t timeout_ms,
                                                                     struct mcomp_error *error);

/** A job with its details. Initialize it with = {0}, reuse it as often as you like, and free job.value with
 *  mcomp_value_free(). */
struct mcomp_job_info {
    struct mcomp_job job;
    uint64_t failed_at_ms; /* when the job failed, in milliseconds since 1970; 0 if it has not, or if that is unknown */
    size_t key_bytes;      /* 0 if the job has no key */
    char key[MCOMP_JOB_KEY_MAX + 1];     /* NUL-terminated */
    char error[MCOMP_JOB_ERROR_MAX + 1]; /* why the job failed, or empty */
};

/** Look up a job by its number, or the newest job with a key. Errors: NOT_FOUND if there is no such job, for example
 *  because it is done. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_get(struct mcomp_jobs *jobs, uint64_t number,
                                                            struct mcomp_job_info *info, uint32_t timeout_ms,
                                                            struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_get_by_key(struct mcomp_jobs *jobs, const void *key,
                                                                   size_t key_bytes, struct mcomp_job_info *info,
                                                                   uint32_t timeout_ms, struct mcomp_error *error);

/** Remove a waiting, delayed or failed job. Errors: NOT_FOUND if there is no such job; FAILED_PRECONDITION if a worker
 *  has it. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_cancel(struct mcomp_jobs *jobs, uint64_t number,
                                                               uint32_t timeout_ms, struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_cancel_by_key(struct mcomp_jobs *jobs, const void *key,
                                                                      size_t key_bytes, uint32_t timeout_ms,
                                                                      struct mcomp_error *error);

/* ---- scanning ---- */

/** Scan callback. Returns 0 to continue, nonzero to stop. It may call any function except mcomp_jobs_close(). `job` is
 *  valid only during the call. */
typedef int (*mcomp_jobs_visitor)(void *arg, const struct mcomp_job *job);

/** Visits all jobs, or only the failed ones, in no particular order. A job that exists throughout the scan is visited
 *  exactly once.
 *  `timeout_ms` applies to each request, which fetches about 64 KB. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_scan(struct mcomp_jobs *jobs, int only_failed,
                                                             mcomp_jobs_visitor visitor, void *arg, uint32_t timeout_ms,
                                                             struct mcomp_error *error);

/** Callback of mcomp_jobs_list(). It may call any function except mcomp_jobs_close(). `info` is valid only during the
 *  call. */
typedef void (*mcomp_job_info_visitor)(void *arg, const struct mcomp_job_info *info);

/** Visits one page of all jobs, or of the failed ones, like mcomp_jobs_scan(). Start with *cursor = 0; it receives the
 *  cursor of the next page, or 0 after the last, which may be empty. Every other page has `limit` jobs.
 *  If `limit` is 0, one page has all jobs. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_list(struct mcomp_jobs *jobs, int only_failed, uint32_t limit,
                                                             uint64_t *cursor, mcomp_job_info_visitor visitor,
                                                             void *arg, uint32_t timeout_ms, struct mcomp_error *error);

/** Retry or remove all failed jobs; each at most once, even if it fails again meanwhile. *count, which may be NULL,
 *  receives how many, also after an error. `timeout_ms` applies to each request. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_retry_failed(struct mcomp_jobs *jobs, uint64_t *count,
                                                                     uint32_t timeout_ms, struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_remove_failed(struct mcomp_jobs *jobs, uint64_t *count,
                                                                      uint32_t timeout_ms, struct mcomp_error *error);

/* ---- workers ----
 *
 * A worker takes jobs from one or more queues, and can be stopped gracefully:
 *
 *      static void on_signal(int number) { mcomp_worker_stop(worker); }
 *
 *      mcomp_worker_open((struct mcomp_jobs *[]){urgent, normal}, 2, NULL, &worker, &error);
 *      signal(SIGTERM, on_signal);
 *      mcomp_worker_run(worker, send_mail, NULL, &error);
 *
 * Only one thread at a time may use a worker, except for mcomp_worker_stop() and mcomp_worker_time_left_ms(). */

/** Options for mcomp_worker_open(). Initialize with = {0}; zero selects the default. */
struct mcomp_worker_options {
    uint32_t lease_ms;            /* as in mcomp_jobs_take() */
    uint32_t grace_ms;            /* time that the running job gets after mcomp_worker_stop(). Default: 8000 */
    struct mcomp_backoff backoff; /* for mcomp_worker_run() */
};

struct mcomp_worker;

/** Creates a worker for `count` queues, given in order of priority. They must have been opened through one grid handle.
 *  `options` may be NULL.
 *  Owns:   on OK, the caller closes *worker with mcomp_worker_close(), before the queues.
 *  Errors: INVALID_ARGUMENT, RESOURCE_EXHAUSTED */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_worker_open(struct mcomp_jobs *const *queues, size_t count,
                                                               const struct mcomp_worker_options *options,
                                                               struct mcomp_worker **worker, struct mcomp_error *error);

/** Frees the worker. No call on it may be in progress, or be made later by a signal handler. Accepts NULL. */
MCOMP_API void mcomp_worker_close(struct mcomp_worker *worker);

/** Like mcomp_jobs_take(), from the first queue that has a job. *queue receives that queue's index; complete or return
 *  the job there. A queue whose node is down does not hold up the others.
 *  Errors: CANCELLED      the worker was stopped; a job that arrived just then was returned without counting the
 *                         attempt
 *          NOT_FOUND      no job was available */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_worker_take(struct mcomp_worker *worker, uint32_t wait_ms,
                                                               struct mcomp_job *job, size_t *queue,
                                                               uint32_t timeout_ms, struct mcomp_error *error);

/** Processes a job from the queue with index `queue`. Returns NULL on success, or else the reason, which must stay
 *  valid until the next call. */
typedef const char *(*mcomp_worker_handler)(void *arg, const struct mcomp_job *job, size_t queue);

/** Calls `handler` for one job after another, and completes each job or retries it after the backoff. Waits out any
 *  outage. Returns OK once the worker has been stopped. If the grace period ends before the handler returns, the job
 *  goes back to its queue without counting the attempt, and another worker may start it. A handler that runs long
 *  should therefore poll mcomp_worker_time_left_ms(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_worker_run(struct mcomp_worker *worker, mcomp_worker_handler handler,
                                                              void *arg, struct mcomp_error *error);

/** Stops the worker for good: it takes no more jobs, and the grace period starts. A second call ends that period.
 *  Async-signal-safe. */
MCOMP_API void mcomp_worker_stop(struct mcomp_worker *worker);

/** Returns the time left of the grace period, 0 if it is over, or MCOMP_NO_TIMEOUT if the worker has not been
 *  stopped. */
MCOMP_API uint32_t mcomp_worker_time_left_ms(const struct mcomp_worker *worker);

/* ---- asynchronous operations, on a call queue (mcomp_queue_open()) ----
 *
 * Values and jobs are copied. Outputs must stay valid until the callback, which receives the statuses above.
 * The calls follow a job queue that grows or moves, as in mcomp_dict.h. */

/** Like mcomp_dict_refresh(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_refresh(struct mcomp_jobs *jobs, uint32_t timeout_ms,
                                                                struct mcomp_error *error);

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_jobs_put(struct mcomp_queue *queue, struct mcomp_jobs *jobs,
                                                                  struct mcomp_value value, uint64_t delay_ms,
                                                                  uint64_t *number, uint32_t timeout_ms,
                                                                  mcomp_callback callback, void *arg,
                                                                  struct mcomp_error *error);
/** Takes a job asynchronously. `wait_ms` is capped at 60000. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_jobs_take(struct mcomp_queue *queue, struct mcomp_jobs *jobs,
                                                                   uint32_t wait_ms, uint32_t lease_ms,
                                                                   struct mcomp_job *job, uint32_t timeout_ms,
                                                                   mcomp_callback callback, void *arg,
                                                                   struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_jobs_keep(struct mcomp_queue *queue, struct mcomp_jobs *jobs,
                                                                   const struct mcomp_job *job, uint32_t lease_ms,
                                                                   uint32_t timeout_ms, mcomp_callback callback,
                                                                   void *arg, struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_jobs_done(struct mcomp_queue *queue, struct mcomp_jobs *jobs,
                                                                   const struct mcomp_job *job, uint32_t timeout_ms,
                                                                   mcomp_callback callback, void *arg,
                                                                   struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_jobs_retry(struct mcomp_queue *queue, struct mcomp_jobs *jobs,
                                                                    const struct mcomp_job *job, uint64_t delay_ms,
                                                                    int unused, uint32_t timeout_ms,
                                                                    mcomp_callback callback, void *arg,
                                                                    struct mcomp_error *error);

/* ---- operations within a transaction; see mcomp_dict.h ----
 *
 * These let a worker complete a job and store its result atomically, so that a job that runs twice counts only once. */

/** Adds a put to the transaction. *number, which may be NULL, receives the job's number on commit. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_jobs_put(struct mcomp_txn *txn, struct mcomp_jobs *jobs,
                                                                struct mcomp_value value, uint64_t delay_ms,
                                                                uint64_t *number, struct mcomp_error *error);
/** Completes the job as part of the transaction. If the caller no longer owns it, the whole transaction has no
 *  effect. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_jobs_done(struct mcomp_txn *txn, struct mcomp_jobs *jobs,
                                                                 const struct mcomp_job *job,
                                                                 struct mcomp_error *error);
/** Returns the job to the queue as part of the transaction, under the same condition as mcomp_txn_jobs_done(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_jobs_retry(struct mcomp_txn *txn, struct mcomp_jobs *jobs,
                                                                  const struct mcomp_job *job, uint64_t delay_ms,
                                                                  struct mcomp_error *error);

/** Like mcomp_txn_jobs_retry(), with a reason as in mcomp_jobs_retry_with_error(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_jobs_retry_with_error(struct mcomp_txn *txn,
                                                                             struct mcomp_jobs *jobs,
                                                                             const struct mcomp_job *job,
                                                                             uint64_t delay_ms, const char *reason,
                                                                             struct mcomp_error *error);
/** Adds mcomp_jobs_put_unique() to the transaction. A key that is in use does not prevent the commit, which sets the
 *  outputs. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_jobs_put_unique(struct mcomp_txn *txn, struct mcomp_jobs *jobs,
                                                                       const void *key, size_t key_bytes,
                                                                       struct mcomp_value value, uint64_t delay_ms,
                                                                       uint64_t *number, int *added,
                                                                       struct mcomp_error *error);

#ifdef __cplusplus
}
#endif

#endif
