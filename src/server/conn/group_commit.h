/* SPDX-License-Identifier: Apache-2.0 */
/** Lets the connections that an I/O thread serves in a row share a sync. If the first one woke the journal and the
 *  backup at once, they would sync its changes alone, and all others would have to wait for that sync and then for
 *  their own. */
#ifndef SERVER_CONN_GROUP_COMMIT_H
#define SERVER_CONN_GROUP_COMMIT_H

#include <ev.h>
#include <stdbool.h>
#include <stdint.h>

#include "server/request/feed.h"

struct io_thread;

/** Owned by the I/O thread. */
struct group_commit {
    ev_check flusher;  /* Never started. Pending while the receivers have not been woken for some tickets. */
    uint64_t first_ns; /* When the first of these tickets was issued; monotonic. */
};

void group_commit_open(struct io_thread *io);

/** Like feed_request(), or with `all` like feed_request_all(). With a journal, the receivers are woken when the thread
 *  has handled its other pending events, or earlier if that takes long. Call it on the I/O thread. */
struct feed_ticket group_commit_request(struct io_thread *io, uint64_t position, bool all);

#endif
