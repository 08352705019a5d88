/* SPDX-License-Identifier: Apache-2.0 */
/** Sessions and lanes: under which names a queue's transactions are known at a node.
 *
 *  A lane holds one transaction at a time. A session is LANES of them, opened at a node when it is first needed, and more sessions as more
 *  transactions are under way. The rules that make outcomes certain: a lane's next sequence is used only when the transaction before it is finished
 *  at all its participants (lane_give(…, true)); else its whole session is used no more, and the node collects it in time (lane_give(…, false)). */
#ifndef CLIENT_TXN_SESSIONS_H
#define CLIENT_TXN_SESSIONS_H

#include "client/conn/conn.h"
#include "core/txn/collector.h"
#include "core/txn/lane.h"

/* A session whose connection was lost is opened anew after so long, well within COLLECTOR_LOST_NS: the same if it is still there. */
#define SESSION_LOST_NS 2000000000u

enum session_state { SESSION_OPENING, SESSION_OPEN, SESSION_DEAD };

struct lane {
    struct session *session;
    struct lane *next_free;
    uint64_t sequence; /* of the last transaction in it; 0: none */
    uint8_t number;
};

struct session {
    struct session *next; /* of the connection */
    struct conn *conn;
    struct lane *free_lanes; /* OPEN */
    uint64_t generation;     /* OPEN */
    uint64_t contact_ns;     /* last answer about it */
    uint32_t epoch;          /* of the connection, then */
    uint32_t number;         /* OPEN */
    uint32_t busy;           /* lanes in use */
    uint8_t state;           /* enum session_state */
    struct op *op;           /* OPENING: asks for it, with one piece */
    uint8_t client[QUEUE_NAME_BYTES];
    struct lane lanes[LANES];
};

/** True when the next lane_take() succeeds. Else a session is being opened, and queue->on_session() follows, if there is a sessions_piece(). */
bool lane_is_free(struct conn *conn);

/** The lane that lane_is_free() has just found, which takes the next sequence. */
struct lane *lane_take(struct conn *conn);

/** What the node calls the transaction in the lane. */
static inline struct lane_id lane_id(const struct lane *lane)
{
    return (struct lane_id){lane->session->number, lane->number, lane->session->generation, lane->sequence};
}

/** finished: nothing of its transaction can be asked for any more, by anybody. */
void lane_give(struct lane *lane, bool finished);

/** The node has answered. */
void lane_contact(struct lane *lane);

/** Nobody waits for a session of this node any more. */
void sessions_unwanted(struct conn *conn);

/** Before this, no other session is asked for; 0: one may be. */
static inline uint64_t sessions_retry_ns(const struct conn *conn)
{
    return conn->queue->now_ns < conn->sessions.retry_ns ? conn->sessions.retry_ns : 0;
}

/** Why the last one was refused; code OK: it was not. */
static inline const struct err *sessions_error(const struct conn *conn)
{
    return &conn->sessions.error;
}

/** The request for a session that is under way; NULL: none. */
const struct piece *sessions_piece(const struct conn *conn);

/** The queue is being closed: tell the node, if that needs no waiting, that the sessions of finished transactions may be forgotten. */
void sessions_close(struct conn *conn);

#endif
