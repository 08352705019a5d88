/* SPDX-License-Identifier: Apache-2.0 */
/** Renews the leases of the jobs that a program holds, on a background thread with its own call queue. */
#ifndef CLIENT_STRUCTURES_LEASE_RENEWER_H
#define CLIENT_STRUCTURES_LEASE_RENEWER_H

#include <pthread.h>
#include <stdbool.h>

#include "base/err.h"
#include "mcomp_jobs.h"

struct held_job;

/** Lease renewer of one job queue handle. Thread-safe, except for open and close. */
struct lease_renewer {
    struct mcomp *grid;      /* borrowed */
    struct mcomp_jobs *jobs; /* borrowed */
    pthread_mutex_t lock;    /* guards the fields below */
    pthread_cond_t woken;    /* signalled when a job is added, or `stopping` changes */
    pthread_t thread;
    struct mcomp_queue *queue; /* used by the thread; NULL until it is started */
    struct held_job *first;
    uint64_t next_check_ns; /* when the thread next checks for due renewals */
    bool stopping;
    bool has_moved; /* the job queue must be looked up again */
};

void lease_renewer_open(struct lease_renewer *renewer, struct mcomp *grid, struct mcomp_jobs *jobs);

/** Stops the thread, and returns the jobs that the program still holds. If the node does not respond, they become
 *  available when their leases expire. */
void lease_renewer_close(struct lease_renewer *renewer);

/** Call before taking a job into *job. Stops renewing any previous job in that struct, and starts the thread if needed.
 *  Errors:
 *  RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status lease_renewer_prepare(struct lease_renewer *renewer, const struct mcomp_job *job,
                                                   struct mcomp_error *error);

/** Stops renewing the job that was taken into *job, if there is one. */
void lease_renewer_forget(struct lease_renewer *renewer, const struct mcomp_job *job);

/** Stops the thread until the next job is added. Returns false, and does nothing, while it has jobs. */
bool lease_renewer_suspend(struct lease_renewer *renewer);

/** Starts renewing the lease of a job that was just taken. Returns false if out of memory or threads. */
bool lease_renewer_add(struct lease_renewer *renewer, const struct mcomp_job *job, uint32_t lease_ms);

/** Returns true while the job's lease is being renewed. That ends when the node refuses a renewal because the program
 *  has lost the job. */
bool lease_renewer_holds(struct lease_renewer *renewer, const struct mcomp_job *job);

/** Records a job's new lease length. A lease of 0 stops its renewal. */
void lease_renewer_update(struct lease_renewer *renewer, const struct mcomp_job *job, uint32_t lease_ms);

/** Records whether the program finished a job whose completion could not be confirmed. lease_renewer_close() deletes
 *  such a job instead of returning it. */
void lease_renewer_set_done(struct lease_renewer *renewer, const struct mcomp_job *job, bool is_done);

/** Deletes a finished job, or returns it without counting the attempt. Never recreates a dropped queue. Defined in
 *  jobs.c.
 *  Errors: NOT_FOUND if the job or the queue no longer exists. */
MUST_CHECK enum mcomp_status jobs_release(struct mcomp_jobs *jobs, const struct mcomp_job *job, bool is_done,
                                          uint32_t timeout_ms);

/** Looks the job queue up again, without creating it. Defined in jobs.c. Errors: NOT_FOUND if it was dropped. */
MUST_CHECK enum mcomp_status jobs_relocate(struct mcomp_jobs *jobs, uint32_t timeout_ms);

#endif
