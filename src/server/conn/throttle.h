/* SPDX-License-Identifier: Apache-2.0 */
/** Which connections go on while memory or workers are short. The others are parked: their input waits, in a queue. So does that of their clients, by TCP. */
#ifndef SERVER_CONN_THROTTLE_H
#define SERVER_CONN_THROTTLE_H

#include <stdbool.h>

struct conn;
struct io_thread;

/* On the I/O thread. */

/** Let the input of the connection wait for its turn; request: what waits is a request that wants to be in flight. */
void throttle_park(struct conn *conn, bool request);
/** Safe on one that is not parked. */
void throttle_unpark(struct conn *conn);

/** May this parked connection go on? One always may, however little memory there is: that with the oldest large frame, and one that has a request if none is in
 *  flight. */
bool throttle_lets_go_on(const struct conn *conn);

/** May one more request of the connection be in flight? None goes before those that wait already. */
bool throttle_admits(const struct conn *conn);

/** Something waits for room: look often which clients hold it in vain. */
void throttle_hurry(struct io_thread *io);

/** Does the connection receive a frame that is longer than the thread's buffer? */
void throttle_set_large(struct conn *conn, bool large);

#endif
