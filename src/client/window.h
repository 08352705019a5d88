/* SPDX-License-Identifier: Apache-2.0 */
/** Admission control for bursts of queued calls.
 *
 *  A transaction, step or word operation counts in the window of its nodes and its class. Once WINDOW_CALLS are in
 *  progress there, further calls wait in the window's backlog. They have no operation yet, so they add nothing to the
 *  work for lanes, conflicts, deadlines or a structure that grows. Other calls need no lane, and wait in the line of
 *  their connection. In both places, the default timeout restarts when a call ahead succeeds. */
#ifndef CLIENT_WINDOW_H
#define CLIENT_WINDOW_H

#include "client/engine.h"

/** A call in a backlog. */
struct deferred_call {
    TAILQ_ENTRY(deferred_call) link;
    struct submission submission;
    bool is_interrupted; /* the backlog's timer will fail it with CANCELLED */
};

/** Like submit(), for an operation with role_run, which goes to the backlog if its window is full. */
MUST_CHECK enum mcomp_status window_submit(struct mcomp_queue *queue, struct submission *submission,
                                           struct mcomp_error *error);

/** Starts the waiting calls for which there is space. May run user callbacks. */
void windows_admit(struct mcomp_queue *queue);

/** Keeps the backlogs waiting for a short time, or until no call is parked (refresher.h). */
void windows_pause(struct mcomp_queue *queue);

/** Restarts the default timeouts of the unsent calls in a connection's line, if the node is making progress. */
void window_extend_line(struct conn *conn);

/** Frees the windows. No call may be pending. */
void windows_close(struct mcomp_queue *queue);

#endif
