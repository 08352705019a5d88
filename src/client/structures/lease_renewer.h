/* SPDX-License-Identifier: Apache-2.0 */
/** Extends the leases of jobs while a program has them: a thread of ours, on a queue of calls of its own. */
#ifndef CLIENT_STRUCTURES_LEASE_RENEWER_H
#define CLIENT_STRUCTURES_LEASE_RENEWER_H

#include <pthread.h>
#include <stdbool.h>

#include "base/err.h"
#include "mcomp_jobs.h"

struct kept_job;

/** Of a queue of jobs. Any thread, but for open and close. */
struct job_keeper {
    struct mcomp *grid;        /* borrowed */
    struct mcomp_jobs *jobs;   /* borrowed */
    pthread_mutex_t lock;      /* guards what follows */
    pthread_cond_t woken;      /* there is another job, or the thread is to end */
    pthread_t thread;
    struct mcomp_queue *queue; /* the thread's; NULL: it was not started yet */
    struct kept_job *first;
    uint64_t look_ns;          /* then the thread looks what is due */
    bool stopping;
    bool has_moved;            /* the queue of jobs has to be found again */
};

void job_keeper_open(struct job_keeper *keeper, struct mcomp *grid, struct mcomp_jobs *jobs);

/** Gives back the jobs that the program still has. If the node does not respond, they are free when their leases end. */
void job_keeper_close(struct job_keeper *keeper);

/** A job is about to be taken into *job: the program has no other there from now on. Starts the thread. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status job_keeper_prepare(struct job_keeper *keeper, const struct mcomp_job *job, struct mcomp_error *error);

/** It was taken. False: out of memory. */
bool job_keeper_add(struct job_keeper *keeper, const struct mcomp_job *job, uint32_t lease_ms);

/** The program has given it another lease; 0: it has ended it. */
void job_keeper_change(struct job_keeper *keeper, const struct mcomp_job *job, uint32_t lease_ms);

/** Records whether the program has finished a job that it could not end. job_keeper_close() removes such a job instead of giving it back. */
void job_keeper_set_done(struct job_keeper *keeper, const struct mcomp_job *job, bool is_done);

/** In jobs.c: removes a job, or gives it back unused. Does not create a queue that was dropped. Errors: NOT_FOUND: the job or the queue is gone. */
MUST_CHECK enum mcomp_status jobs_release(struct mcomp_jobs *jobs, const struct mcomp_job *job, bool is_done, uint32_t timeout_ms);

/** In jobs.c: find the queue of jobs again, but make none. Errors: NOT_FOUND: it is gone. */
MUST_CHECK enum mcomp_status jobs_follow(struct mcomp_jobs *jobs, uint32_t timeout_ms);

#endif
