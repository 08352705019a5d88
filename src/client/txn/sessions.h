/* SPDX-License-Identifier: Apache-2.0 */
/** Sessions and lanes, which give a queue's transactions their ids on a node.
 *
 *  A lane holds one transaction at a time. A session is a group of LANES lanes. It is opened on a node at first use, and more are opened as
 *  concurrency grows. To keep outcomes unambiguous, a lane's next sequence number is used only after its previous transaction has finished
 *  on all participants (lane_release(…, true)). Otherwise the whole session is abandoned, and the node eventually collects it (lane_release(…,
 *  false)). */
#ifndef CLIENT_TXN_SESSIONS_H
#define CLIENT_TXN_SESSIONS_H

#include "client/conn/conn.h"
#include "core/txn/collector.h"
#include "core/txn/lane.h"

/* A session is reopened if its connection was lost and it has been idle this long, well within COLLECTOR_LOST_NS. The node returns the same
 * session if it still has it. */
#define SESSION_LOST_NS 2000000000u

enum session_state { SESSION_OPENING, SESSION_OPEN, SESSION_DEAD };

struct lane {
    struct session *session;
    struct lane *next_free;
    uint64_t sequence; /* sequence number of the lane's last transaction, or 0 */
    uint8_t number;
};

struct session {
    struct session *next;    /* in the connection's list */
    struct conn *conn;
    struct lane *free_lanes; /* lanes without a transaction; valid in state SESSION_OPEN */
    uint64_t generation;     /* assigned by the node; valid in state SESSION_OPEN */
    uint64_t contact_ns;     /* time of the node's last response about this session */
    uint32_t epoch;          /* conn->epoch at contact_ns */
    uint32_t number;         /* assigned by the node; valid in state SESSION_OPEN */
    uint32_t busy;           /* lanes in use */
    uint8_t state;           /* enum session_state */
    struct op *op;           /* the OpenSession operation, in state SESSION_OPENING */
    uint8_t client[QUEUE_NAME_BYTES];
    struct lane lanes[LANES];
};

/** Returns true if the next lane_acquire() will succeed. Otherwise tries to open another session. If sessions_pending_request() then returns a request,
 *  queue->on_session() is called when that completes. */
bool conn_has_free_lane(struct conn *conn);

/** Acquires the lane that conn_has_free_lane() has just found, and advances its sequence number. */
struct lane *lane_acquire(struct conn *conn);

/** Returns the id under which the node knows the lane's transaction. */
static inline struct lane_id lane_id(const struct lane *lane)
{
    return (struct lane_id){lane->session->number, lane->number, lane->session->generation, lane->sequence};
}

/** Releases a lane. Set `finished` only if no node can query its transaction any more; otherwise the session is abandoned. */
void lane_release(struct lane *lane, bool finished);

/** Records that the node has responded about this lane's session. */
void lane_record_contact(struct lane *lane);

/** Cancels unsent OpenSession requests, once no transaction is waiting for a session on this node. */
void sessions_cancel_opening(struct conn *conn);

/** Returns the time before which no new session is requested, or 0 if there is no backoff. */
static inline uint64_t sessions_retry_ns(const struct conn *conn)
{
    return conn->queue->now_ns < conn->sessions.retry_ns ? conn->sessions.retry_ns : 0;
}

/** Returns the error of the last attempt to open a session. Its code is OK if that succeeded. */
static inline const struct err *sessions_error(const struct conn *conn)
{
    return &conn->sessions.error;
}

/** Returns the OpenSession request in flight, or NULL. */
const struct piece *sessions_pending_request(const struct conn *conn);

/** Frees the sessions when the queue closes. Tells the node, best effort and without blocking, that it may discard the idle ones. */
void sessions_close(struct conn *conn);

#endif
