/* SPDX-License-Identifier: Apache-2.0 */
/** Queues of jobs: programs put jobs in, and others, the workers, take them out. All languages share them.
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
 *  A job that was taken is the worker's until its lease ends. Then it is given to another worker. A thread of the library extends the lease of each job that
 *  mcomp_jobs_take() has brought, until the job is done or given back, another one is taken into the same struct, or the queue is closed. So the lease ends
 *  only if the program dies, or cannot reach the node.
 *
 *  Calls take effect once, and after errors a change may have happened, as mcomp_dict.h says. If mcomp_jobs_take() fails so, a job may have been taken. It is
 *  free when its lease ends. Values are those of mcomp_dict.h, and have up to 1 MiB.
 *
 *  A full queue is made longer, and one whose region is gone or has moved is opened again, by the calls themselves. docs/jobs.md tells more. */
#ifndef MCOMP_JOBS_H
#define MCOMP_JOBS_H

#include "mcomp_dict.h"

#ifdef __cplusplus
extern "C" {
#endif

/* ---- opening ---- */

/** Set what differs from the defaults; zero = default. Initialise with = {0}. */
struct mcomp_jobs_options {
    int must_exist;    /* 1: NOT_FOUND if there is none. Default: it is made */
    uint32_t attempts; /* of a new one: a job that was taken so often without success has failed, 1 to 10000. Default: 5 */
    uint64_t bytes;    /* of a new one, as in mcomp_dict_options */
};

struct mcomp_jobs; /* any number of threads use it at once */

/** Open a queue. options NULL: all defaults.
 *  Owns:   on OK, the caller gives *jobs back with mcomp_jobs_close(), before mcomp_close().
 *  Errors: INVALID_ARGUMENT     the name, as for mcomp_dict_open(), or an option
 *          FAILED_PRECONDITION  its region holds something else
 *          RESOURCE_EXHAUSTED   there is no room for it
 *          NOT_FOUND, PERMISSION_DENIED, and those of the connection */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_open(struct mcomp *grid, const char *name, const struct mcomp_jobs_options *options,
                                                             struct mcomp_jobs **jobs, uint32_t timeout_ms, struct mcomp_error *error);

/** No call on it may be running. Gives back the jobs whose leases the library still extends, and their attempts do not count; if the node does not respond
 *  within 2 s, they are free when their leases end. NULL is allowed. */
MCOMP_API void mcomp_jobs_close(struct mcomp_jobs *jobs);

struct mcomp_jobs_counts {
    uint64_t waiting; /* can be taken now */
    uint64_t delayed; /* later */
    uint64_t taken;   /* a worker has them */
    uint64_t failed;  /* were taken as often as allowed */
};

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_count(struct mcomp_jobs *jobs, struct mcomp_jobs_counts *counts, uint32_t timeout_ms,
                                                              struct mcomp_error *error);

/* ---- jobs ---- */

enum mcomp_job_state {
    MCOMP_JOB_WAITING = 1, /* can be taken now */
    MCOMP_JOB_DELAYED = 2,
    MCOMP_JOB_TAKEN = 3,
    MCOMP_JOB_FAILED = 4
};

/** To be filled by mcomp_jobs_take(): initialise with = {0}, use it as often as you like, and give the value back with mcomp_value_free(). */
struct mcomp_job {
    uint64_t number;   /* from 1 on, in the order in which jobs were put */
    uint64_t token;    /* the library's: another one each time the job is taken or given back */
    uint32_t attempts; /* so often was it taken, this time included */
    enum mcomp_job_state state;
    uint64_t due_ms;   /* until it can be taken, or taken again; 0: now, or it has failed */
    struct mcomp_value value;
};

/** Add a job, which can be taken after delay_ms milliseconds. *number, which may be NULL, is its number.
 *  Errors: INVALID_ARGUMENT    the value or the delay is out of bounds
 *          RESOURCE_EXHAUSTED  the queue is full, and cannot grow; the text says why */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_put(struct mcomp_jobs *jobs, struct mcomp_value value, uint64_t delay_ms, uint64_t *number,
                                                            uint32_t timeout_ms, struct mcomp_error *error);

/** Take the job that has been ready for longest. If there is none, wait for up to wait_ms milliseconds; 0: not at all; MCOMP_NO_TIMEOUT: without end. Workers
 *  are served in the order in which they came. timeout_ms is that of each request, without the wait. A call that waits counts for mcomp_options.max_sessions.
 *  If the node is down, it is waited for during wait_ms, too.
 *  lease_ms: so long the job is the worker's, 1000 to 86400000 milliseconds; 0: 30000.
 *  Errors: NOT_FOUND         there was no job
 *          INVALID_ARGUMENT  the lease */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_take(struct mcomp_jobs *jobs, uint32_t wait_ms, uint32_t lease_ms, struct mcomp_job *job,
                                                             uint32_t timeout_ms, struct mcomp_error *error);

/** For the loop of a worker: remove the job in *job, as mcomp_jobs_done() does, and take the next one into its place, in the time of one call. If *job is {0},
 *  which it is after NOT_FOUND, only take one. A job that was given back, or whose lease has ended, is not removed. Parameters and errors are those of
 *  mcomp_jobs_take(). After all other errors, call it again: *job is still the old job if that may not have been removed, else its number is 0. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_next(struct mcomp_jobs *jobs, uint32_t wait_ms, uint32_t lease_ms, struct mcomp_job *job,
                                                             uint32_t timeout_ms, struct mcomp_error *error);

/* The next three are for a job from mcomp_jobs_take() or mcomp_jobs_scan(), of which they use number and token.
 * Errors: NOT_FOUND: the job is no longer the caller's: it is done, was given back, or its lease had ended and another worker has it. */

/** Let the lease end lease_ms milliseconds from now on, as for mcomp_jobs_take(). Only jobs that were taken on a queue of calls need it. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_keep(struct mcomp_jobs *jobs, const struct mcomp_job *job, uint32_t lease_ms, uint32_t timeout_ms,
                                                             struct mcomp_error *error);

/** Remove the job. Of all workers that ever had it, only one succeeds. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_done(struct mcomp_jobs *jobs, const struct mcomp_job *job, uint32_t timeout_ms,
                                                             struct mcomp_error *error);

/** Give the job back, to be taken again after delay_ms milliseconds. A failed job begins anew. unused: 1: the worker has not tried it, so this attempt does not
 *  count. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_retry(struct mcomp_jobs *jobs, const struct mcomp_job *job, uint64_t delay_ms, int unused,
                                                              uint32_t timeout_ms, struct mcomp_error *error);

/* ---- all jobs ---- */

/** Return 0 to go on, anything else to stop. It may call everything but mcomp_jobs_close(); job lives until it returns. */
typedef int (*mcomp_jobs_visitor)(void *arg, const struct mcomp_job *job);

/** Visit all jobs, or only those that have failed, in no order. Each job that is there all the time comes exactly once. timeout_ms is that of each request,
 *  which brings about 64 KB. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_scan(struct mcomp_jobs *jobs, int only_failed, mcomp_jobs_visitor visitor, void *arg,
                                                             uint32_t timeout_ms, struct mcomp_error *error);

/* ---- the same on a queue of calls (mcomp_queue_open()) ----
 *
 * Values and jobs are copied; places for results must live until the callback, which gets the statuses above. One is new: ABORTED, with nothing done. The queue
 * of jobs is full, has grown, or was dropped. Call mcomp_jobs_refresh() in any thread, and submit that again. */

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_jobs_refresh(struct mcomp_jobs *jobs, uint32_t timeout_ms, struct mcomp_error *error);

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_jobs_put(struct mcomp_queue *queue, struct mcomp_jobs *jobs, struct mcomp_value value,
                                                                  uint64_t delay_ms, uint64_t *number, uint32_t timeout_ms, mcomp_callback callback,
                                                                  void *arg, struct mcomp_error *error);
/** Waits for up to 60000 milliseconds, also if wait_ms is more. */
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

/* ---- as a part of a transaction: see mcomp_dict.h ----
 *
 * So a worker ends a job and stores its result at the same instant, and a job that runs twice counts once. */

/** *number, which may be NULL, is that of the job when the transaction is committed. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_jobs_put(struct mcomp_txn *txn, struct mcomp_jobs *jobs, struct mcomp_value value, uint64_t delay_ms,
                                                                uint64_t *number, struct mcomp_error *error);
/** Remove the job. If it is no longer the caller's, nothing of the transaction happens. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_jobs_done(struct mcomp_txn *txn, struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                                                 struct mcomp_error *error);
/** Give it back, under the same condition. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_jobs_retry(struct mcomp_txn *txn, struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                                                  uint64_t delay_ms, struct mcomp_error *error);

#ifdef __cplusplus
}
#endif

#endif
