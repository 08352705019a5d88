/* SPDX-License-Identifier: Apache-2.0 */
/** How the connections of an I/O thread share its time.
 *
 *  What an event brings is done at once, until the thread has moved TURN_BYTES since it last looked for events. Connections that then have more to do wait in a
 *  queue, where tenants take turns. Between two looks for events, the thread serves as much of the queue. So a short request waits for some turns at most,
 *  whatever others ask for. While they do not ask for much, no connection is ever queued. */
#ifndef SERVER_CONN_TIME_SLICES_H
#define SERVER_CONN_TIME_SLICES_H

#include <stdbool.h>

#include "server/conn/io_thread.h"

#define TURN_BYTES (512u << 10)  /* some tenths of a millisecond, also with TLS; more than one receive, so that something is executed, too */
#define TURN_EVENT_BYTES 2048u /* an event takes as long as moving so much, … */
#define TURN_REQUEST_BYTES 2048u /* … and at most so does a request other than a short read or write */

/* On the I/O thread. */

/** serve: a connection that was queued does what there is to do. It may free it. */
void turns_open(struct io_thread *io, void (*serve)(struct conn *conn));

static inline uint64_t turns_moved(const struct io_thread *io)
{
    return stat_get(&io->stats.bytes_in) + stat_get(&io->stats.bytes_out);
}

/** The thread has looked for events, or is about to. */
void turns_begin(struct io_thread *io);

/** It has done enough, unless it has looked for events since it began: then it begins anew, and the answer is false. */
bool turns_end(struct io_thread *io);

/** Has the thread done enough for now? */
static inline bool turns_are_over(struct io_thread *io)
{
    return __builtin_expect((int64_t)(io->turn_end - turns_moved(io)) <= 0, 0) && turns_end(io);
}

/** The thread did something that takes as long as moving so much. */
static inline void turns_count(struct io_thread *io, uint64_t bytes)
{
    io->turn_end -= bytes;
}

/** Let the connection wait for its turn. Safe on one that waits already. */
void turns_queue(struct conn *conn);

/** Does the connection wait for its turn, or another one of its tenant? */
bool turns_has_queued(const struct conn *conn);

/** There is something to do for the connection. False: now. True: in its turn. */
static inline bool turns_wait(struct io_thread *io, struct conn *conn)
{
    turns_count(io, TURN_EVENT_BYTES);
    if (!turns_are_over(io) && __builtin_expect(!io->turns.first || !turns_has_queued(conn), 1))
        return false;
    turns_queue(conn);
    return true;
}

#endif
