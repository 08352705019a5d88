/* SPDX-License-Identifier: Apache-2.0 */
/** How connections are made, and how they end. */
#ifndef CLIENT_CONN_CONNECT_H
#define CLIENT_CONN_CONNECT_H

#include "client/conn/conn.h"

/* ---- making one ---- */

/** Make a connection as soon as the pause since the last attempt is over. */
void conn_want(struct conn *conn);

/** Make one now. anew: as the first attempt. */
void conn_start(struct conn *conn, bool anew);
void conn_attempt_failed(struct conn *conn, const struct err *why);

/** The socket is connected, or cannot be. Calls back if the node refuses the client. */
void conn_connected(struct conn *conn);

/** Continue the TLS handshake. Calls back if the node refuses the client. */
void conn_shake_hands(struct conn *conn);

/** The answer to Hello. Calls back if the node refuses the client. false: as conn_answer(). */
bool conn_greeted(struct conn *conn, const struct wire_response *response);

/** Requests may be sent, with up to conn->max_message bytes. */
void conn_ready(struct conn *conn);

/** Continue on the node's Unix socket, if it has offered one that can be reached. If that fails later, the next attempt is made at once, and stays with TCP. */
void conn_move(struct conn *conn);

/** Take the place of the connection with another one to the same node. The old socket is closed. */
void conn_take_over(struct conn *conn, struct conn *from);

/** "host:port" of the node's process that is, or was last, tried. */
const char *conn_address(const struct conn *conn);

/** Why a piece has not been answered within the operation's time. */
void conn_explain_delay(const struct piece *piece, uint32_t timeout_ms, struct err *why);

/** How long to wait after so many failures in a row. */
uint64_t conn_backoff_ns(struct conn *conn, uint32_t failures);

/* ---- hello.c: do both sides mean the same grid? ---- */

enum hello_verdict {
    HELLO_ACCEPTED, /* conn->max_message is set */
    HELLO_NOT_NOW,  /* in this and the following cases, conn->fault says why */
    HELLO_REFUSED,  /* another attempt would not help */
    HELLO_INVALID
};

/** unix_key: as the node has told; 0 over TCP. */
void hello_send(struct conn *conn, uint64_t unix_key);

/** What the answer to Hello means. */
enum hello_verdict hello_judge(struct conn *conn, const struct wire_response *response);

/* ---- its end ---- */

/** Close the connection; its pieces wait again or fail. faulty: the node sent an invalid response, so nothing is sent to it twice.
 *  While the connection is still being made: that attempt has failed. Calls back. */
void conn_lost(struct conn *conn, const struct err *why, bool faulty);

/** The node will not accept this client: whatever waits for it fails. Calls back. */
void conn_refused(struct conn *conn, const struct err *why);

/** The node asked to try again later. */
void conn_pause(struct conn *conn, const struct err *why);

/** A pause is over. If the node asked for it because it is unavailable, its other process may serve it by now: close the connection, unless
 *  requests are in flight. */
void conn_leave_if_refused(struct conn *conn);

#endif
