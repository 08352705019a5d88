/* SPDX-License-Identifier: Apache-2.0 */
/** State of a worker. worker.c takes its jobs, and worker_run.c processes them. */
#ifndef CLIENT_STRUCTURES_WORKER_H
#define CLIENT_STRUCTURES_WORKER_H

#include <stdatomic.h>

#include "client/engine.h"
#include "client/structures/jobs.h"

#define WORKER_FINISH_MS 2000u /* time for one attempt to settle a job, even after the grace period */
#define WORKER_OUTAGE_PAUSE_MS 200u

/** One job queue of a worker. */
struct job_source {
    struct mcomp_worker *worker;
    struct mcomp_jobs *jobs;  /* borrowed */
    bool is_taking;           /* a take is in flight */
    bool is_waiting;          /* a JobWait is in flight; it stays so between calls */
    bool has_job;             /* `job` was taken, and has been neither handed out nor returned */
    bool has_moved;           /* the job queue must be looked up again */
    bool is_missing;          /* the job queue could not be created or opened; it counts as down between attempts */
    bool is_down;             /* the last take met an outage; no other is tried until the node responds to a JobWait */
    uint64_t retry_ns;        /* after an outage, send nothing before this time */
    struct mcomp_job job;     /* owns its value */
    enum mcomp_status status; /* an error that has yet to be reported, or OK */
    struct mcomp_error error; /* details of `status`, or of the last outage */
    struct wire_part part;    /* this and the following fields belong to the JobWait */
    Mcomp__V1__Part part_message;
    Mcomp__V1__JobWait wait;
    struct query query;
    bool is_ready; /* the JobWait has reported a job */

    struct job_group *group;       /* NULL if the job queue is tried by itself */
    struct wire_part grouped_part; /* its location in that group, or zeros */
    bool needs_take;               /* the node has refused the group, and only a take can show the cause */
    uint64_t last_job;             /* worker->jobs_taken at its last job; 0 once its renewer is suspended */
};

struct mcomp_worker {
    struct mcomp *grid; /* borrowed */
    struct mcomp_worker_options options;
    struct mcomp_queue *queue;     /* owned; runs only during the worker's calls */
    _Atomic uint64_t grace_end_ns; /* NEVER until the worker is stopped */
    int stop_fd;                   /* eventfd that stays readable once the worker is stopped */
    int watchdog_fd; /* eventfd that is signalled on each stop, and read by the watchdog of mcomp_worker_run() */
    bool has_event;  /* a response has arrived that calls for another look at the queues */
    bool was_idle;   /* the last job ended a long sleep */
    struct job_group *groups; /* owned; a list */
    uint64_t jobs_taken;
    size_t count;
    struct job_source sources[]; /* in order of priority */
};

#endif
