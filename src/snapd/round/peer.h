/* SPDX-License-Identifier: Apache-2.0 */
/** The director's connections to the snapshot processes of all nodes, its own included. On the director's loop.
 *
 *  One way for all, but for this node's pages: they come from the member in memory, past the connection.
 *
 *  A connection is made when there is something to send, kept, and made again when it was lost. What was asked over a connection that is lost has
 *  no answer; the round that needs it fails. */
#ifndef SNAPD_ROUND_PEER_H
#define SNAPD_ROUND_PEER_H

#include <ev.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/journal_point.h"
#include "config/config.h"
#include "net/link/dialler.h"
#include "snapd/exchange.h"
#include "snapd/snapd.h"

enum peer_op { PEER_PING, PEER_FREEZE, PEER_CUT, PEER_UNFREEZE, PEER_END, PEER_PULL, PEER_MARK };

/** A request. */
struct peer_call {
    enum peer_op op;
    uint32_t round;    /* but for PING */
    uint32_t lease_ms; /* FREEZE, MARK */
    uint32_t node_count; /* FREEZE, MARK: number of nodes that take part */
    uint32_t step;     /* MARK: Mark.Step */
    uint64_t mark, time_ns, shift_ns; /* MARK */
    bool measured, idle; /* MARK */
    struct journal_point *seen; /* MARK: JOURNAL_POINTS of them, or NULL; borrowed during peers_send() */
    uint64_t offset;   /* PULL */
    uint32_t bytes;    /* PULL */
    uint32_t base_round; /* PULL */
    bool differential; /* PULL */
    uint64_t id;       /* filled in */
};

#define PEER_CALLS_MAX 16u /* to one node, unanswered */

struct peers_calls {
    /** call: what response answers. */
    void (*answer)(void *arg, uint32_t node, const struct peer_call *call, const struct exchange_response *response);
    /** The node could not be reached, or its connection is lost; what was asked is without answer. Never called from within peers_send. */
    void (*lost)(void *arg, uint32_t node, const struct err *err);
    void *arg;
};

struct peer {
    struct peer_call call[PEER_CALLS_MAX];
    uint32_t calls;
    uint64_t last_id;
};

/** Owner: the director. */
struct peers {
    struct snapd *snapd;         /* borrowed */
    const struct config *config; /* borrowed */
    struct peers_calls callbacks;
    struct dialler dialler;
    struct peer *peer;           /* owned, GRID_NODES_MAX elements */
};

/** Where the node's snapshot process is, or may be, for messages. Returns text. */
#define PEER_PLACE_BYTES (2 * sizeof(((struct config_endpoint *)0)->text) + 4)
const char *peers_place(const struct config *config, uint32_t node, char text[PEER_PLACE_BYTES]);

MUST_CHECK enum mcomp_status peers_open(struct peers *peers, struct snapd *snapd, struct ev_loop *loop, const struct peers_calls *callbacks,
                                        struct err *err);
void peers_close(struct peers *peers);

/** Ask a node; connects first if needed, but for END and UNFREEZE, which then are pointless. false: not sent: memory is short, or too much is unanswered. */
bool peers_send(struct peers *peers, uint32_t node, const struct peer_call *call);

/** This node's member has answered a PULL; the task is freed. `answer` is called, unless nobody waits for it any more. */
void peers_take_own(struct peers *peers, struct task *task);

/** Is a call of this kind (of this round) without answer yet? */
bool peers_await(const struct peers *peers, uint32_t node, enum peer_op op, uint32_t round);

bool peers_are_connected(const struct peers *peers, uint32_t node);

/** Give up a connection that is of no use, or an attempt to make one; `lost` is called, unless there is none. */
void peers_reset(struct peers *peers, uint32_t node, const char *why);

/** Give up what was asked of a node that is not connected, and go on connecting. */
void peers_forget(struct peers *peers, uint32_t node);

/** Has everything been handed to the kernel that can be? */
bool peers_are_drained(const struct peers *peers);

/** Give back the memory that answers to Pull needed. */
void peers_trim(struct peers *peers);

#endif
