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
 *  A worker owns a job until its lease expires; the job then goes to another worker. A background thread renews the lease of each job from
 *  mcomp_jobs_take() until the job is completed or returned, another job is taken into the same struct, or the queue is closed. So a lease
 *  expires only if the program dies or cannot reach the node.
 *
 *  Each call executes only once, but after some errors a change may have been applied; see mcomp_dict.h. If mcomp_jobs_take() fails in that
 *  way, it may have taken a job, which becomes available again when its lease expires. Values are as in mcomp_dict.h, up to 1 MiB.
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
    int must_exist;    /* 1: fail with NOT_FOUND instead of creating the queue */
    uint32_t attempts; /* for a new queue: a job fails after this many unsuccessful attempts, 1 to 10000. Default: 5 */
    uint64_t bytes;    /* size of a new queue, as in mcomp_dict_options */
};

struct mcomp_jobs; /* thread-safe */

/** Opens a job queue. `options` may be NULL.
 *  Owns:   on OK, the caller closes *jobs with mcomp_jobs_close(), before mcomp_close().
 *  Errors: INVALID_ARGUMENT     invalid name (see mcomp_dict_open()) or option
 *          FAILED_PRECONDITION  the region holds something else
 *          RESOURCE_EXHAUSTED   there is no space for it
 *          NOT_FOUND, PERMISSION_DENIED, and connection errors */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_open(struct mcomp *grid, const char *name, const struct mcomp_jobs_options *options,
                                                             struct mcomp_jobs **jobs, uint32_t timeout_ms, struct mcomp_error *error);

/** Closes the handle. No call on it may be in progress. Jobs whose leases are still being renewed are returned to the queue without
 *  counting the attempt; if the node does not respond within 2 s, they become available when their leases expire. Accepts NULL. */
MCOMP_API void mcomp_jobs_close(struct mcomp_jobs *jobs);

struct mcomp_jobs_counts {
    uint64_t waiting; /* ready to be taken */
    uint64_t delayed; /* will become ready later */
    uint64_t taken;   /* held by a worker */
    uint64_t failed;  /* have used up their attempts */
};

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_count(struct mcomp_jobs *jobs, struct mcomp_jobs_counts *counts, uint32_t timeout_ms,
                                                              struct mcomp_error *error);

/* ---- jobs ---- */

enum mcomp_job_state {
    MCOMP_JOB_WAITING = 1, /* ready to be taken */
    MCOMP_JOB_DELAYED = 2,
    MCOMP_JOB_TAKEN = 3,
    MCOMP_JOB_FAILED = 4
};

/** A job, filled by mcomp_jobs_take(). Initialize it with = {0}, reuse it as often as you like, and free its value with mcomp_value_free(). */
struct mcomp_job {
    uint64_t number;   /* sequence number in order of insertion, starting at 1 */
    uint64_t token;    /* internal: changes whenever the job is taken or returned */
    uint32_t attempts; /* number of times it has been taken, including this one */
    enum mcomp_job_state state;
    uint64_t due_ms;   /* time until it can be taken (again); 0 if it is ready or has failed */
    struct mcomp_value value;
};

/** Adds a job that becomes ready after `delay_ms` milliseconds. *number, which may be NULL, receives its number.
 *  Errors: INVALID_ARGUMENT    the value or the delay is out of range
 *          RESOURCE_EXHAUSTED  the queue is full and cannot grow; the message says why */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_put(struct mcomp_jobs *jobs, struct mcomp_value value, uint64_t delay_ms, uint64_t *number,
                                                            uint32_t timeout_ms, struct mcomp_error *error);

/** Takes the job that has been ready the longest. If there is none, or the node is down, waits up to `wait_ms` milliseconds (0: no wait;
 *  MCOMP_NO_TIMEOUT: forever). Waiting workers are served in FIFO order, and each counts towards mcomp_options.max_sessions. `timeout_ms`
 *  applies to each request, excluding the wait. `lease_ms` is 1000 to 86400000, or 0 for 30000.
 *  Errors: NOT_FOUND         no job was available
 *          INVALID_ARGUMENT  the lease is out of range */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_take(struct mcomp_jobs *jobs, uint32_t wait_ms, uint32_t lease_ms, struct mcomp_job *job,
                                                             uint32_t timeout_ms, struct mcomp_error *error);

/** For a worker's loop: completes *job, like mcomp_jobs_done(), and takes the next job into it, in one round trip. If *job is {0}, as it is
 *  after NOT_FOUND, only takes a job. A job that was returned, or whose lease has expired, is not removed. Parameters and errors are those
 *  of mcomp_jobs_take(). After any other error, call it again: *job is still the old job if that may not have been removed, and otherwise
 *  has number 0. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_next(struct mcomp_jobs *jobs, uint32_t wait_ms, uint32_t lease_ms, struct mcomp_job *job,
                                                             uint32_t timeout_ms, struct mcomp_error *error);

/* The next three functions take a job from mcomp_jobs_take() or mcomp_jobs_scan(), and use only its number and token.
 * Errors: NOT_FOUND if the caller no longer owns the job: it was completed or returned, or its lease expired and another worker took it. */

/** Renews the lease for `lease_ms` from now, with the limits of mcomp_jobs_take(). Needed only for jobs from mcomp_queue_jobs_take(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_keep(struct mcomp_jobs *jobs, const struct mcomp_job *job, uint32_t lease_ms, uint32_t timeout_ms,
                                                             struct mcomp_error *error);

/** Completes the job and removes it. Only one of the workers that ever held it succeeds. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_done(struct mcomp_jobs *jobs, const struct mcomp_job *job, uint32_t timeout_ms,
                                                             struct mcomp_error *error);

/** Returns the job to the queue, to become ready after `delay_ms` milliseconds. A failed job starts over. Set `unused` to 1 if the worker
 *  did not try the job, so that this attempt does not count. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_retry(struct mcomp_jobs *jobs, const struct mcomp_job *job, uint64_t delay_ms, int unused,
                                                              uint32_t timeout_ms, struct mcomp_error *error);

/* ---- scanning ---- */

/** Scan callback. Returns 0 to continue, nonzero to stop. It may call any function except mcomp_jobs_close(). `job` is valid only during the call. */
typedef int (*mcomp_jobs_visitor)(void *arg, const struct mcomp_job *job);

/** Visits all jobs, or only the failed ones, in no particular order. A job that exists throughout the scan is visited exactly once.
 *  `timeout_ms` applies to each request, which fetches about 64 KB. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_scan(struct mcomp_jobs *jobs, int only_failed, mcomp_jobs_visitor visitor, void *arg,
                                                             uint32_t timeout_ms, struct mcomp_error *error);

/* ---- asynchronous operations, on a call queue (mcomp_queue_open()) ----
 *
 * Values and jobs are copied. Outputs must stay valid until the callback, which receives the statuses above, or ABORTED. ABORTED means that
 * nothing was done because the job queue is full, has grown, has migrated or was dropped: call mcomp_jobs_refresh() from any thread, and resubmit. */

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_refresh(struct mcomp_jobs *jobs, uint32_t timeout_ms, struct mcomp_error *error);

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_jobs_put(struct mcomp_queue *queue, struct mcomp_jobs *jobs, struct mcomp_value value,
                                                                  uint64_t delay_ms, uint64_t *number, uint32_t timeout_ms, mcomp_callback callback,
                                                                  void *arg, struct mcomp_error *error);
/** Takes a job asynchronously. `wait_ms` is capped at 60000. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_jobs_take(struct mcomp_queue *queue, struct mcomp_jobs *jobs, uint32_t wait_ms, uint32_t lease_ms,
                                                                   struct mcomp_job *job, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                                   struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_jobs_keep(struct mcomp_queue *queue, struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                                                   uint32_t lease_ms, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                                   struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_jobs_done(struct mcomp_queue *queue, struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                                                   uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_jobs_retry(struct mcomp_queue *queue, struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                                                    uint64_t delay_ms, int unused, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                                    struct mcomp_error *error);

/* ---- operations within a transaction; see mcomp_dict.h ----
 *
 * These let a worker complete a job and store its result atomically, so that a job that runs twice counts only once. */

/** Adds a put to the transaction. *number, which may be NULL, receives the job's number on commit. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_jobs_put(struct mcomp_txn *txn, struct mcomp_jobs *jobs, struct mcomp_value value, uint64_t delay_ms,
                                                                uint64_t *number, struct mcomp_error *error);
/** Completes the job as part of the transaction. If the caller no longer owns it, the whole transaction has no effect. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_jobs_done(struct mcomp_txn *txn, struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                                                 struct mcomp_error *error);
/** Returns the job to the queue as part of the transaction, under the same condition as mcomp_txn_jobs_done(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_jobs_retry(struct mcomp_txn *txn, struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                                                  uint64_t delay_ms, struct mcomp_error *error);

#ifdef __cplusplus
}
#endif

#endif
