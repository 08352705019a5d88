/* SPDX-License-Identifier: Apache-2.0 */
/** Connections: their memory, and the pieces that wait for them. */
#ifndef CLIENT_CONN_CONN_H
#define CLIENT_CONN_CONN_H

#include "client/piece.h"
#include "client/trace.h"

/** place: in queue->conns. NULL: no memory. */
struct conn *conn_open(struct mcomp_queue *queue, uint32_t node, uint32_t place);

/** The queue's connection to a node; NULL: no memory. */
static inline struct conn *conn_get(struct mcomp_queue *queue, uint32_t node)
{
    struct conn *conn = queue->conns[node];
    return conn ? conn : conn_open(queue, node, node);
}
void conn_close(struct conn *conn);

/** There may be something to send: the next flush looks at this connection. */
static inline void conn_mark_dirty(struct conn *conn)
{
    if (conn->dirty)
        return;
    conn->dirty = true;
    conn->next_dirty = conn->queue->dirty;
    conn->queue->dirty = conn;
}

/** Put a piece at the end, or at the front, which alone has no flush look at it. */
static inline void conn_append(struct conn *conn, struct piece *piece)
{
    TAILQ_INSERT_TAIL(&conn->line, piece, line);
    conn_mark_dirty(conn);
    TRACE_PIECE(piece, "waits");
}
void conn_prepend(struct conn *conn, struct piece *piece);

/** Append a DECIDE, but right behind another one if that waits, so that both leave in one request. */
void conn_append_decide(struct conn *conn, struct piece *piece);

void conn_set_timer(struct conn *conn, uint64_t at_ns);

/** Look whether the connection is silent, or still not made; see failover_probe.h. */
static inline void conn_look_at(struct conn *conn, uint64_t at_ns)
{
    conn->probe.look_ns = at_ns;
    if (at_ns < conn->queue->conn_timer_ns)
        conn->queue->conn_timer_ns = at_ns;
}

/** Have epoll watch the socket for these events (0: no more). Nothing to do in a pooled queue. false: no memory; errno is set. */
bool conn_watch(struct conn *conn, uint32_t events);

/** Close the socket and forget what belongs to it, but leave all pieces as they are. */
void conn_disconnect(struct conn *conn);

/** The connection is made: begin anew to look whether it is silent, and close the scout's. */
void conn_end_probe(struct conn *conn);

/** Set conn->fault: the node sent an invalid response. The format is a literal. Returns false. */
#define conn_fault(conn, ...) (err_set(&(conn)->fault, MCOMP_INTERNAL, "invalid response, so the connection was closed: " __VA_ARGS__) == MCOMP_OK)

/** The text of a response whose status is not OK. */
void conn_explain(const struct wire_response *response, struct err *why);

#endif
