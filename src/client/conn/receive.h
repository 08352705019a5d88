/* SPDX-License-Identifier: Apache-2.0 */
#ifndef CLIENT_CONN_RECEIVE_H
#define CLIENT_CONN_RECEIVE_H

#include "client/engine.h"

/** Reads and processes responses. Closes the connection on EOF or error. May run user callbacks. */
void conn_receive_responses(struct conn *conn);

/** Like conn_receive_responses(), but blocks in the system call for up to `max_ns`, which must be the same on every
 *  call for a connection. Returns false if the socket cannot block. */
bool conn_wait_and_receive(struct conn *conn, uint64_t max_ns);

/** Frees the handle's shared receive buffers. */
void receive_buffers_close(struct mcomp *grid);

#endif
