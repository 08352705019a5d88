/* SPDX-License-Identifier: Apache-2.0 */
/** Sessions and lanes, which give a queue's transactions their ids on a node.
 *
 *  A lane holds one transaction at a time. A session is a group of LANES lanes. It is opened on a node at first use,
 *  and more are opened as concurrency grows. To keep outcomes unambiguous, a lane's next sequence number is used only
 *  after its previous transaction has finished on all participants (lane_release(…, true)). Otherwise the whole session
 *  is abandoned, and the node eventually collects it (lane_release(…, false)). */
#ifndef CLIENT_TXN_SESSIONS_H
#define CLIENT_TXN_SESSIONS_H

#include "client/conn/conn.h"
#include "core/txn/collector.h"
#include "core/txn/lane.h"

/* A session is reopened if its connection was lost and it has been idle this long, well within COLLECTOR_LOST_NS. The
 * node returns the same session if it still has it. */
#define SESSION_LOST_NS 2000000000u

enum session_state { SESSION_OPENING, SESSION_OPEN, SESSION_DEAD };

struct lane {
    struct session *session;
    struct lane *next_free;
    uint64_t sequence; /* sequence number of the lane's last transaction, or 0 */
    uint8_t number;
};

struct session {
    struct session *next; /* in the connection's list */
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

/** Returns true if the next lane_acquire() will succeed. Otherwise tries to open another session. If
 *  sessions_pending_request() then returns a request, queue->on_session() is called when that completes. */
bool conn_has_free_lane(struct conn *conn);

/** Acquires a free lane of an open session, and advances its sequence number. */
static inline struct lane *session_acquire_lane(struct session *session)
{
    struct lane *lane = session->free_lanes;
    session->free_lanes = lane->next_free;
    session->busy++;
    lane->sequence++;
    return lane;
}

/** Acquires the lane that conn_has_free_lane() has just found. */
struct lane *lane_acquire(struct conn *conn);

/** Returns true if the session has a free lane, and was in contact so recently that it cannot have expired. `now_ns`
 *  may lag by a tick. */
static inline bool session_is_ready(const struct session *session, uint64_t now_ns)
{
    return session->free_lanes && session->state == SESSION_OPEN && now_ns < session->contact_ns + SESSION_LOST_NS;
}

/** Acquires a lane of a recently used session. Returns NULL if there is none; conn_has_free_lane() may still find or
 *  open another. */
static inline struct lane *lane_try_acquire(struct conn *conn, uint64_t now_ns)
{
    struct session *session = conn->sessions.recent;
    if (session && session_is_ready(session, now_ns))
        return session_acquire_lane(session);
    for (session = conn->sessions.first; session; session = session->next) {
        if (session_is_ready(session, now_ns)) {
            conn->sessions.recent = session;
            return session_acquire_lane(session);
        }
    }
    return NULL;
}

/** Returns the id under which the node knows the lane's transaction. */
static inline struct lane_id lane_id(const struct lane *lane)
{
    return (struct lane_id){lane->session->number, lane->number, lane->session->generation, lane->sequence};
}

/** Unlinks and frees a session that has no lane in use and no request in flight. */
void session_free(struct session *session);

/** Releases a lane. Set `finished` only if no node can query its transaction any more; otherwise the session is
 *  abandoned. */
static inline void lane_release(struct lane *lane, bool finished)
{
    struct session *session = lane->session;
    MC_ASSERT(session->busy > 0);
    session->busy--;
    if (!finished)
        session->state = SESSION_DEAD;
    if (session->state == SESSION_OPEN) {
        lane->next_free = session->free_lanes;
        session->free_lanes = lane;
        session->conn->sessions.recent = session;
    } else if (session->busy == 0) {
        session_free(session);
    }
}

/** Records that the node has responded about this lane's session. */
static inline void lane_record_contact(const struct lane *lane)
{
    struct session *session = lane->session;
    session->contact_ns = session->conn->queue->now_ns;
    session->epoch = session->conn->epoch;
}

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

/** Frees the sessions when the queue closes. Tells the node, best effort and without blocking, that it may discard the
 *  idle ones. */
void sessions_close(struct conn *conn);

#endif
