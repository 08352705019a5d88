/* SPDX-License-Identifier: Apache-2.0 */
/** Backpressure for client connections.
 *
 *  When buffer memory or workers run short, the I/O thread parks a connection: it queues the connection and stops
 *  processing its input. TCP flow control then slows the client. Call these functions only on the I/O thread. */
#ifndef SERVER_CONN_THROTTLE_H
#define SERVER_CONN_THROTTLE_H

#include <stdbool.h>

struct conn;
struct io_thread;

/** Parks the connection. Set `has_request` if it has a request waiting for admission. */
void throttle_park(struct conn *conn, bool has_request);
/** Unparks the connection. Does nothing if it is not parked. */
void throttle_unpark(struct conn *conn);

/** Returns true if a parked connection may resume. To guarantee progress when buffers are full, a connection may still
 *  resume if it has the oldest large frame, or if the thread has no requests in flight. */
bool throttle_can_resume(const struct conn *conn);

/** Returns true if the connection may start another request. Its tenant's parked requests go first. */
bool throttle_can_admit(const struct conn *conn);

/** Starts the timer that reclaims buffers from stalled clients and retries parked connections. */
void throttle_start_reclaim_timer(struct io_thread *io);

/** Records whether the connection is receiving a frame that needs its own buffer. */
void throttle_set_large_frame(struct conn *conn, bool large);

#endif
