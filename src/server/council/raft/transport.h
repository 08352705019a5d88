/* SPDX-License-Identifier: Apache-2.0 */
/** Connections between voters. Each voter connects to every other one and sends on that connection. It receives on the connections that it
 *  has accepted. */
#ifndef SERVER_COUNCIL_RAFT_TRANSPORT_H
#define SERVER_COUNCIL_RAFT_TRANSPORT_H

#include <ev.h>

#include "net/link/dialler.h"
#include "server/council/raft/consensus.h"

/** A connection accepted from another voter. */
struct inbound;

/** State of another node's voter. */
struct talk_peer {
    struct inbound *inbound; /* NULL if it is not connected. */
    uint64_t id;         /* Voter ID from its Join. */
    bool is_new;         /* Its log was empty when it connected. */
    bool is_blank;       /* It has since confirmed that it is blank (see struct message_in). */
};

/** A voter's connections. Use only on the loop's thread. A zeroed struct counts as closed. */
struct talk {
    const struct config *config; /* borrowed */
    uint32_t self, voters;
    struct ev_loop *loop;        /* borrowed */
    struct dialler dialler;
    struct talk_peer peer[CONSENSUS_VOTERS_MAX];
    struct inbound *inbounds;        /* owned; includes rejected connections */
    uint64_t tick_ns;            /* last talk_tick() */
    /** Returns our voter ID and whether our log is empty, for a Join. */
    void (*introduce)(void *arg, uint64_t *id, bool *is_new);
    /** Delivers a message. Returns false if it is malformed. */
    bool (*hear)(void *arg, uint32_t node, uint64_t id, const uint8_t *body, size_t bytes);
    void *arg;
};

/** Opens the transport. Set config, self, loop and the callbacks first. Errors: those of dialler_open(). */
MUST_CHECK enum mcomp_status talk_open(struct talk *talk, struct err *err);
/** Closes all connections. Safe if the transport is already closed. */
void talk_close(struct talk *talk);

/** Takes ownership of a connection whose first message was this Join. */
void talk_take(struct talk *talk, struct channel *channel, const uint8_t *join, size_t count);

/** Sends a frame and takes ownership of it. May drop the frame, since Raft retransmits. */
void talk_send(struct talk *talk, uint32_t node, struct outgoing *out);

/** Reconnects, sends heartbeats and drops unresponsive peers. Call it every TALK_TICK_MS. */
void talk_tick(struct talk *talk);
#define TALK_TICK_MS 100u

/** Reconnects to all voters, so that they learn of a change in our Join. */
void talk_again(struct talk *talk);

#endif
