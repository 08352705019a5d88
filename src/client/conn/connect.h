/* SPDX-License-Identifier: Apache-2.0 */
/** Establishing and closing connections to nodes. */
#ifndef CLIENT_CONN_CONNECT_H
#define CLIENT_CONN_CONNECT_H

#include "client/conn/conn.h"

/* ---- connecting ---- */

/** Schedules a connection attempt for when the current backoff expires. */
void conn_schedule_connect(struct conn *conn);

/** Starts a connection attempt now. Set `first_attempt` to start over instead of continuing a series of retries. */
void conn_start(struct conn *conn, bool first_attempt);
void conn_attempt_failed(struct conn *conn, const struct err *reason);

/** Handles the completion of connect(2), successful or not. May run user callbacks if the node rejects the client. */
void conn_connected(struct conn *conn);

/** Advances the TLS handshake. May run user callbacks if the node rejects the client. */
void conn_advance_handshake(struct conn *conn);

/** Like route_record_activity() and route_last_activity_ns(), for the process that the connection leads to. */
void conn_record_activity(const struct conn *conn);
uint64_t conn_last_activity_ns(const struct conn *conn);

/** Handles the response to Hello or Impersonate. May run user callbacks if the node rejects the client. Returns false
 *  if the caller must stop reading from the connection. */
bool conn_handle_hello(struct conn *conn, const struct wire_response *response);

/** Marks the connection ready for requests of up to conn->max_message bytes. */
void conn_ready(struct conn *conn);

/** Switches to the node's Unix socket, if it offered a reachable one. If that fails later, the client reconnects
 *  immediately and stays on TCP. */
void conn_switch_to_unix(struct conn *conn);

/** Replaces the connection's socket with that of `from`, which leads to the same node. Closes the old socket. */
void conn_replace_socket(struct conn *conn, struct conn *from);

/** Returns "host:port" of the process that is being tried, or was tried last. */
const char *conn_address(const struct conn *conn);

/** Returns true during the first TLS handshake and Hello after a shutdown notice from the node's other process. */
bool conn_expects_switch(const struct conn *conn);

/** Lets a connection that is down make its next attempt at once. */
void conn_cancel_backoff(struct conn *conn);

/** Returns true if an attempt to connect has failed, and none has succeeded since. */
bool conn_is_unreachable(const struct conn *conn);

/** Returns true if the current or last attempt went to the node's second process. */
bool conn_is_to_second_process(const struct conn *conn);

/** Describes why a request got no response within the operation's timeout. */
void conn_describe_timeout(const struct piece *piece, uint32_t timeout_ms, struct err *reason);

/** Returns the delay before the next attempt, given the number of consecutive failures. */
uint64_t conn_backoff_ns(struct conn *conn, uint32_t failures);

/* ---- hello.c: checking that client and node agree on the grid ---- */

enum hello_verdict {
    HELLO_ACCEPTED,    /* the node accepted the client, and conn->max_message is set */
    HELLO_RETRY_LATER, /* try again later; for this and the following values, conn->fault has the reason */
    HELLO_REFUSED,     /* permanent rejection; retrying would not help */
    HELLO_INVALID
};

/** Sends Hello. `unix_key` is the key that the node issued for its Unix socket, or 0 over TCP. */
void hello_send(struct conn *conn, uint64_t unix_key);

/** Validates the response to Hello. */
enum hello_verdict hello_validate(struct conn *conn, const struct wire_response *response);

/** Sends the handle's Impersonate. Call it once Hello has been accepted. */
void hello_send_impersonate(struct conn *conn);

/** Validates the response to Impersonate. */
enum hello_verdict hello_validate_impersonate(struct conn *conn, const struct wire_response *response);

/* ---- disconnecting ---- */

/** Closes the connection, and requeues or fails its requests. Set `faulty` if the node sent an invalid response;
 *  nothing is resent then. If the connection was still being established, counts as a failed attempt. May run user
 *  callbacks. */
void conn_lost(struct conn *conn, const struct err *reason, bool faulty);

/** Fails every request queued for a node that permanently rejects this client. May run user callbacks. */
void conn_refused(struct conn *conn, const struct err *reason);

/** Call when a node has too many connections. Closes unused ones of the handle's pool, which may be what fills it. */
void conn_close_spare(const struct conn *refused, const struct err *reason);

/** Backs off because the node asked the client to retry later. */
void conn_pause(struct conn *conn, const struct err *reason);

/** Call when a backoff ends. If the node had reported UNAVAILABLE, its other process may be serving by now, so this
 *  closes the connection unless requests are in flight. */
void conn_close_if_unavailable(struct conn *conn);

#endif
