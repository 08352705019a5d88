/* SPDX-License-Identifier: Apache-2.0 */
/** Lets queued calls follow a structure that is full, or has grown, moved or split.
 *
 *  Growing and looking up a structure take blocking calls, which must not stall the program's event loop. So the queue
 *  parks the refused call, and a short-lived thread refreshes the location. That thread belongs to the structure's
 *  handle and never touches a queue: each queue polls for the result, so its calls can end at any time. */
#ifndef CLIENT_STRUCTURES_REFRESHER_H
#define CLIENT_STRUCTURES_REFRESHER_H

#include "client/structures/location.h"

/** A call that a node has refused without executing it. */
struct stale_call {
    struct structure_location *location; /* has been marked as stale */
    uint64_t deadline_ns;
    bool needs_space; /* the call fails if the structure cannot grow */
    /* Submits the call again, or parks it again. After an error, `fail` is called. */
    enum mcomp_status (*resubmit)(void *arg, struct mcomp_error *error);
    mcomp_callback fail;
    void *arg;
};

/** Parks a copy of the call until its location has been refreshed. Meanwhile it counts as pending. Call this only while
 *  the queue runs. Returns false if out of memory, or if the queue is being cancelled. */
MUST_CHECK bool refresher_park(struct mcomp_queue *queue, const struct stale_call *call);

/** Waits for the location's thread, if there is one, and frees its state. */
void refresher_close(struct structure_location *location);

#endif
