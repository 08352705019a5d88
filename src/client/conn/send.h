/* SPDX-License-Identifier: Apache-2.0 */
#ifndef CLIENT_CONN_SEND_H
#define CLIENT_CONN_SEND_H

#include "client/conn/conn.h"

/** Send the rest of a frame and then what waits, as the window allows. */
void conn_send(struct conn *conn);

/** The caller of an operation may use its memory again: copy what the socket has not yet taken of it. */
void conn_keep_tail(struct conn *conn, const struct piece *piece);

/** Send a short request, whose answer nobody waits for, if the socket takes it at once. Then the connection is closed. */
void conn_send_last(struct conn *conn, Mcomp__V1__Request *request);

/** Whether the socket took a frame only in part. */
static inline bool conn_has_rest(const struct conn *conn)
{
    return conn->sending.rest_at < conn->sending.rest_end || conn->sending.tail_bytes > 0;
}

/** The piece whose frame that is. NULL: there is none. */
static inline const struct piece *conn_partly_sent(const struct conn *conn)
{
    return conn->sending.partly;
}

/** Send a short message before all that waits. There is no rest. */
void conn_send_first(struct conn *conn, const Mcomp__V1__Request *request);

#endif
