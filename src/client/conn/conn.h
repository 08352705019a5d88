/* SPDX-License-Identifier: Apache-2.0 */
/** Per-node connections of a queue: allocation, and the list of pieces (single-node requests) waiting to be sent. */
#ifndef CLIENT_CONN_CONN_H
#define CLIENT_CONN_CONN_H

#include "client/piece.h"
#include "client/trace.h"

/** Allocates a connection to `node`, stored at index `slot` of queue->conns. Returns NULL if out of memory. */
struct conn *conn_open_to_node(struct mcomp_queue *queue, uint32_t node, uint32_t slot);

/** Returns the queue's connection to a node, allocating it on first use. Returns NULL if out of memory. */
static inline struct conn *conn_get(struct mcomp_queue *queue, uint32_t node)
{
    struct conn *conn = queue->conns[node];
    return conn ? conn : conn_open_to_node(queue, node, node);
}
void conn_close(struct conn *conn);

/** Marks the connection as having output, so that the next flush visits it. */
static inline void conn_mark_dirty(struct conn *conn)
{
    if (conn->dirty)
        return;
    conn->dirty = true;
    conn->next_dirty = conn->queue->dirty;
    conn->queue->dirty = conn;
}

/** conn_append() queues a piece at the back and marks the connection dirty. conn_prepend() queues it at the front,
 *  without marking. */
static inline void conn_append(struct conn *conn, struct piece *piece)
{
    TAILQ_INSERT_TAIL(&conn->line, piece, line);
    conn_mark_dirty(conn);
    TRACE_PIECE(piece, "waits");
}
void conn_prepend(struct conn *conn, struct piece *piece);

/** Like conn_append(), for a request that must not wait for a burst: it goes to the front during one. */
static inline void conn_append_urgent(struct conn *conn, struct piece *piece)
{
    if (conn->queue->pending > WINDOW_CALLS && conn->state == CONN_READY)
        TAILQ_INSERT_HEAD(&conn->line, piece, line);
    else
        TAILQ_INSERT_TAIL(&conn->line, piece, line);
    conn_mark_dirty(conn);
    TRACE_PIECE(piece, "waits");
}

/** Queues a commit or abort request (DECIDE). If another one is queued, inserts it directly after that, so that both
 *  are sent in one request. */
void conn_append_decide(struct conn *conn, struct piece *piece);

void conn_set_timer(struct conn *conn, uint64_t at_ns);

/** Schedules a check for an unresponsive or still connecting peer; see failover_probe.h. */
static inline void conn_schedule_probe(struct conn *conn, uint64_t at_ns)
{
    conn->probe.check_ns = at_ns;
    if (at_ns < conn->queue->conn_timer_ns)
        conn->queue->conn_timer_ns = at_ns;
}

/** Returns the main connection of a probe, or the probe of a main connection, which may be NULL. */
static inline const struct conn *conn_sibling(const struct conn *conn)
{
    return conn->main ? conn->main : conn->probe.other;
}

/** Returns the slot for a parked socket to the connection's current process. */
static inline struct parked_socket *conn_parked_slot(struct conn *conn)
{
    return &(conn->main ? conn->main : conn)->probe.parked[conn->connecting.process];
}

/** Sets the epoll events for the socket (0 removes it). Does nothing for a pooled queue. Returns false and sets errno
 *  if out of memory. */
bool conn_watch(struct conn *conn, uint32_t events);

/** Closes the socket and resets its state, leaving the queued and in-flight requests untouched. */
void conn_disconnect(struct conn *conn);

void conn_close_parked(struct conn *conn);

/** Call once connected: rearms the check for an unresponsive peer, and closes the probe and parked sockets. */
void conn_end_probe(struct conn *conn);

/** Records in conn->fault that the node sent an invalid response. The format must be a string literal. Evaluates to
 *  false. */
#define conn_set_fault(conn, ...)                                                                               \
    (err_set(&(conn)->fault, MCOMP_INTERNAL, "invalid response, so the connection was closed: " __VA_ARGS__) == \
     MCOMP_OK)

/** Fills `reason` with the status and message of an error response. */
void conn_response_error(const struct wire_response *response, struct err *reason);

#endif
