/* SPDX-License-Identifier: Apache-2.0 */
/** Lets calls sleep until a job queue has a job.
 *
 *  A take that waits on the node occupies a lane of a session, of which a node has few, and it cannot wait for several
 *  queues. So the calls of one user that wait for the same queue share one JobWait, which needs no session and takes
 *  nothing. Each time that it reports a job, the oldest sleeper is woken, and it is sent again for the others. It
 *  reports a job for as long as one is ready, so nothing is lost if the woken call does not take the job. */
#ifndef SERVER_GATEWAY_METHODS_JOBS_JOB_WATCH_H
#define SERVER_GATEWAY_METHODS_JOBS_JOB_WATCH_H

#include <sys/queue.h>

#include "base/err.h"
#include "mcomp.h"
#include "net/wire/dict.h"

struct job_sleeper {
    /** Called once the sleeper has been removed from its watch. `error` is NULL if a job may be ready, or if the queue
     *  has moved. */
    void (*wake)(void *arg, const struct mcomp_error *error);
    void *arg;

    /* The other fields are private, and start as zeros. */
    struct job_watch *watch;
    TAILQ_ENTRY(job_sleeper) link;
};

/** Adds a sleeper for the job queue in `part`. `calls` is the user's call queue. Errors: RESOURCE_EXHAUSTED; CANCELLED
 *  if `calls` is being closed. */
MUST_CHECK enum mcomp_status job_watch_add(struct job_sleeper *sleeper, struct mcomp_queue *calls,
                                           const struct wire_part *part, struct mcomp_error *error);

/** Removes a sleeper without waking it. Does nothing if it is not sleeping. */
void job_watch_remove(struct job_sleeper *sleeper);

/** Starts a probe of the node of `part`, unless it has one: a JobWait that ends as soon as the node responds. */
void job_watch_probe(struct mcomp_queue *calls, const struct wire_part *part);

/** Returns true if the node of `part` has not yet responded to a probe. */
bool job_watch_is_probing(struct mcomp_queue *calls, const struct wire_part *part);

/** Wakes all sleepers, so that their takes find out whether they still have the right to write. A JobWait needs only
 *  the right to read. */
void job_watch_wake_all(void);

#endif
