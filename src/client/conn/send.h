/* SPDX-License-Identifier: Apache-2.0 */
#ifndef CLIENT_CONN_SEND_H
#define CLIENT_CONN_SEND_H

#include "client/conn/conn.h"

/** Sends the remainder of a partial frame, then as many queued requests as the limit on requests in flight allows. */
void conn_send(struct conn *conn);

/** Copies the piece's unsent data, so that the caller of the operation may reuse its buffer. */
void conn_copy_unsent(struct conn *conn, const struct piece *piece);

/** Sends a short final request, best effort and without waiting for a response. The connection must be closed
 *  afterwards. */
void conn_send_last(struct conn *conn, Mcomp__V1__Request *request);

/** Returns true if the socket has accepted only part of a frame. */
static inline bool conn_has_partial_frame(const struct conn *conn)
{
    return conn->sending.rest_at < conn->sending.rest_end || conn->sending.tail_bytes > 0;
}

/** Returns the piece whose frame is partly sent, or NULL. */
static inline const struct piece *conn_partly_sent(const struct conn *conn)
{
    return conn->sending.partly;
}

/** Sends a short request ahead of all queued ones. No frame may be partly sent. */
void conn_send_first(struct conn *conn, const Mcomp__V1__Request *request);

#endif
