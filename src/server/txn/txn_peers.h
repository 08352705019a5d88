/* SPDX-License-Identifier: Apache-2.0 */
/** Connections to the other nodes' servers, to ask them what became of transactions and to tell them. All on one loop.
 *
 *  A connection is made when there is something to send, kept, and made again, after a pause, when it was lost. Nothing is promised of what was sent:
 *  who asks, asks again. */
#ifndef SERVER_TXN_TXN_PEERS_H
#define SERVER_TXN_TXN_PEERS_H

#include <ev.h>
#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "core/txn/message.h"
#include "net/link/dialler.h"
#include "net/wire/arena.h"

#define PEER_CALLS_MAX 8192u /* to one node, unanswered */

/** A question, RESOLVE, or a decision, COMMIT, about a transaction. */
struct peer_call {
    uint64_t id;               /* of the request; 0: the place is free */
    enum txn_message message;
    struct lane_id own;        /* the transaction at this node */
    uint64_t owner;            /* of its session; 0: not to be said */
    uint32_t index;            /* of the participant that is asked, among the transaction's */
};

/** What another node says to a call. Never called from within txn_peers_send. */
typedef void peer_answer(void *arg, const struct peer_call *call, enum txn_says says);

struct peer {
    struct peer_call *call; /* owned, PEER_CALLS_MAX; NULL: nothing was ever asked */
    uint32_t calls;         /* under way */
    uint64_t last_id;
    uint64_t heard_ns;      /* last answer, or since when there is one to come */
};

/** Owner: the resolving thread. */
struct txn_peers {
    const struct config *config; /* borrowed */
    uint32_t self;
    peer_answer *answer;
    void *arg;                   /* for answer */
    struct feed *feed;           /* borrowed; it must have what is said to others. NULL: there is none */
    struct dialler dialler;
    struct peer *peer;           /* owned, config->nodes elements */
    struct arena arena;
};

/** The first message to another node. NULL: out of memory. */
struct outgoing *txn_peers_hello(const struct config *config, uint32_t node);

MUST_CHECK enum mcomp_status txn_peers_open(struct txn_peers *peers, const struct config *config, uint32_t self, struct ev_loop *loop, peer_answer *answer,
                                            void *arg, struct feed *feed, struct err *err);
/** Safe on a zeroed one. */
void txn_peers_close(struct txn_peers *peers);

/** Ask another node about a transaction, which is `there` at it. Connects first if needed, and waits for the partner. Does nothing if too much is unanswered,
 *  or the node could not be reached a moment ago: the caller asks again. */
void txn_peers_send(struct txn_peers *peers, uint32_t node, const struct peer_call *call, const struct lane_id *there, uint64_t now_ns);

/** Give up connections over which answers do not come. To be called now and then. */
void txn_peers_tick(struct txn_peers *peers, uint64_t now_ns);

#endif
