/* SPDX-License-Identifier: Apache-2.0 */
#ifndef CLIENT_CONN_RECEIVE_H
#define CLIENT_CONN_RECEIVE_H

#include "client/engine.h"

/** Receive and take responses. Closes the connection when it is at its end. Calls back. */
void conn_receive(struct conn *conn);

/** The same with a system call that waits until something comes. most_ns: always the same for a connection. false: the socket cannot do that. */
bool conn_wait_and_receive(struct conn *conn, uint64_t most_ns);

/** Free the handle's memory for this. */
void receive_buffers_close(struct mcomp *grid);

#endif
