/* SPDX-License-Identifier: Apache-2.0 */
/** Connections to the other nodes' servers, for querying and announcing transaction outcomes. Everything runs on one
 *  event loop.
 *
 *  Connections are opened on demand, kept open, and reopened after a backoff. Delivery is not guaranteed: callers must
 *  retry. */
#ifndef SERVER_TXN_TXN_PEERS_H
#define SERVER_TXN_TXN_PEERS_H

#include <ev.h>
#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "core/txn/message.h"
#include "net/link/dialler.h"
#include "net/wire/arena.h"

#define PEER_CALLS_MAX 8192u /* Maximum unanswered calls per node. */

/** A query (RESOLVE) or decision (COMMIT) sent to another node. */
struct peer_call {
    uint64_t id; /* Request ID, or 0 if the slot is free. */
    enum txn_message message;
    struct lane_id own; /* The transaction's ID at this node. */
    uint64_t owner;     /* Owner of its session, or 0 to send none. */
    uint32_t index;     /* Index of the recipient among the transaction's participants. */
};

/** Delivers another node's response to a call. Never called from within txn_peers_send(). */
typedef void peer_response_cb(void *arg, const struct peer_call *call, enum txn_says outcome_code);

struct peer {
    struct peer_call *call; /* owned; PEER_CALLS_MAX slots, allocated on first use */
    uint32_t calls;         /* Number in flight. */
    uint64_t last_id;
    uint64_t active_ns; /* Time of the last response, or of the first call after being idle. */
};

/** Used only by the cleanup thread. */
struct txn_peers {
    const struct config *config; /* borrowed */
    uint32_t self;
    peer_response_cb *answer;
    void *arg;         /* Argument for `answer`. */
    struct feed *feed; /* borrowed, or NULL; must confirm our records before a call is sent */
    struct dialler dialler;
    struct peer *peer; /* owned, GRID_NODES_MAX elements */
    struct arena arena;
};

/** Builds the Hello for another node. Returns NULL if out of memory. */
struct outgoing *txn_peers_build_hello(const struct config *config, uint32_t node);

MUST_CHECK enum mcomp_status txn_peers_open(struct txn_peers *peers, const struct config *config, uint32_t self,
                                            struct ev_loop *loop, peer_response_cb *answer, void *arg,
                                            struct feed *feed, struct err *err);
/** Closes all connections. Safe on a zeroed struct. */
void txn_peers_close(struct txn_peers *peers);

/** Sends a call for the transaction whose ID at `node` is `remote_id`. Connects if needed, and blocks until the feed
 *  has confirmed our records. Does nothing if too many calls are unanswered or the connection is backing off; the
 *  caller must retry. */
void txn_peers_send(struct txn_peers *peers, uint32_t node, const struct peer_call *call,
                    const struct lane_id *remote_id, uint64_t now_ns);

/** Drops connections whose calls have timed out. Call it periodically. */
void txn_peers_tick(struct txn_peers *peers, uint64_t now_ns);

#endif
