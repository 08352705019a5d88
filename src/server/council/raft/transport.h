/* SPDX-License-Identifier: Apache-2.0 */
/** Connections between voters. Each voter connects to every other one and sends on that connection. It receives on the
 *  connections that it has accepted. */
#ifndef SERVER_COUNCIL_RAFT_TRANSPORT_H
#define SERVER_COUNCIL_RAFT_TRANSPORT_H

#include <ev.h>

#include "net/link/dialler.h"
#include "server/council/raft/engine.h"
#include "server/council/raft/witness.h"

/** A connection accepted from another voter. */
struct inbound;

/** State of another node's voter. */
struct transport_peer {
    struct inbound *inbound; /* NULL if it is not connected. */
    uint64_t id;             /* Voter ID from its Join. */
    bool is_new;             /* Its log was empty when it connected. */
    bool is_blank;           /* It has since confirmed that it is blank (see struct message_in). */
    bool has_progress;       /* It has sent `progress` on this connection. */
    struct log_progress progress;
};

/** A voter's connections. Use only on the loop's thread. A zeroed struct counts as closed. */
struct transport {
    const struct config *config; /* borrowed */
    uint32_t self, voters;
    struct ev_loop *loop; /* borrowed */
    struct dialler dialler;
    struct transport_peer peer[CONSENSUS_VOTERS_MAX];
    struct inbound *inbounds;    /* owned; includes rejected connections */
    uint64_t tick_ns;            /* last transport_tick() */
    const struct engine *engine; /* borrowed; described in Joins and heartbeats */
    struct witness witness;
    bool is_rolled_back; /* A peer has reported that our log is an old one. Cleared by the owner. */
    /** Delivers a message. Returns false if it is malformed. */
    bool (*receive)(void *arg, uint32_t node, uint64_t id, const uint8_t *body, size_t bytes);
    void *arg;
};

/** Opens the transport. Set config, self, loop, engine and the callback first. Errors: those of dialler_open(). */
MUST_CHECK enum mcomp_status transport_open(struct transport *transport, struct err *err);
/** Closes all connections. Safe if the transport is already closed. */
void transport_close(struct transport *transport);

/** Takes ownership of a connection whose first message was this Join. */
void transport_accept(struct transport *transport, struct channel *channel, const uint8_t *join, size_t count);

/** Sends a frame and takes ownership of it. May drop the frame, since Raft retransmits. */
void transport_send(struct transport *transport, uint32_t node, struct outgoing *out);

/** Reconnects, sends heartbeats and drops unresponsive peers. Call it every TRANSPORT_TICK_MS. */
void transport_tick(struct transport *transport);
#define TRANSPORT_TICK_MS 100u

/** Reconnects to all voters, so that they learn of a change in our Join. */
void transport_reconnect(struct transport *transport);

#endif
