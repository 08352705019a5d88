/* SPDX-License-Identifier: Apache-2.0 */
/** Time slicing among the connections of an I/O thread.
 *
 *  Events are handled immediately until the thread has transferred TIME_SLICE_BYTES since it last polled. Connections
 *  with work left then join a queue that is served round-robin by tenant, for one slice between polls. A short request
 *  thus waits only a few slices, whatever other clients do. Under light load, no connection is queued. Call these
 *  functions only on the I/O thread. */
#ifndef SERVER_CONN_TIME_SLICES_H
#define SERVER_CONN_TIME_SLICES_H

#include <stdbool.h>

#include "server/conn/io_thread.h"

/* Length of a slice: under a millisecond even with TLS, but more than one receive, so that requests also run. */
#define TIME_SLICE_BYTES (512u << 10)
#define TIME_SLICE_EVENT_BYTES 2048u   /* Cost of an event, in bytes transferred. */
#define TIME_SLICE_KEY_BYTES 256u      /* Cost of a request on the fast path for dictionaries. */
#define TIME_SLICE_REQUEST_BYTES 2048u /* Cost of a request on the general path. */

/** Initializes time slicing. `serve` runs the pending work of a queued connection, and may free it. */
void time_slice_init(struct io_thread *io, void (*serve)(struct conn *conn));

static inline uint64_t time_slice_bytes_moved(const struct io_thread *io)
{
    return stat_get(&io->stats.bytes_in) + stat_get(&io->stats.bytes_out);
}

/** Starts a new slice. Call it just before or after polling for events. */
void time_slice_start(struct io_thread *io);

/** Handles an exhausted slice. If the thread has polled since the slice started, starts a new one and returns false.
 *  Otherwise returns true. */
bool time_slice_expire(struct io_thread *io);

/** Returns true if the current slice is used up. */
static inline bool time_slice_is_over(struct io_thread *io)
{
    return __builtin_expect((int64_t)(io->slice_end - time_slice_bytes_moved(io)) <= 0, 0) && time_slice_expire(io);
}

/** Charges work equivalent to transferring `bytes` to the current slice. */
static inline void time_slice_charge(struct io_thread *io, uint64_t bytes)
{
    io->slice_end -= bytes;
}

/** Queues the connection for a later slice. Does nothing if it is already queued. */
void time_slice_enqueue(struct conn *conn);

/** Returns true if this connection or another one of its tenant is queued. */
bool time_slice_has_queued(const struct conn *conn);

/** Charges an event of the connection. Returns true if the connection was queued, or false if the event should be
 *  handled now. */
static inline bool time_slice_defer(struct io_thread *io, struct conn *conn)
{
    time_slice_charge(io, TIME_SLICE_EVENT_BYTES);
    if (!time_slice_is_over(io) && __builtin_expect(!io->slice_queue.first || !time_slice_has_queued(conn), 1))
        return false;
    time_slice_enqueue(conn);
    return true;
}

#endif
