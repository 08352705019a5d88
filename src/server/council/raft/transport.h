/* SPDX-License-Identifier: Apache-2.0 */
/** The connections between the voters. Each makes one to every other and speaks on it; those that others have made are for listening. */
#ifndef SERVER_COUNCIL_RAFT_TRANSPORT_H
#define SERVER_COUNCIL_RAFT_TRANSPORT_H

#include <ev.h>

#include "net/link/dialler.h"
#include "server/council/raft/consensus.h"

/** A connection that another voter has made. */
struct inbound;

/** What is known of the voter of a node. */
struct talk_peer {
    struct inbound *inbound; /* NULL: it is not there */
    uint64_t id;         /* as it has said */
    bool is_new;         /* when it came it had never been part of a council */
    bool is_blank;       /* it has said so since, and that it hears us; see struct message_in */
};

/** Owner: the loop's thread. Zeroed: closed. */
struct talk {
    const struct config *config; /* borrowed */
    uint32_t self, voters;
    struct ev_loop *loop;        /* borrowed */
    struct dialler dialler;
    struct talk_peer peer[CONSENSUS_VOTERS_MAX];
    struct inbound *inbounds;        /* owned; refused ones, too */
    uint64_t tick_ns;            /* last talk_tick() */
    /** What is said of ourselves to whom we call. */
    void (*introduce)(void *arg, uint64_t *id, bool *is_new);
    /** A message came. False: it makes no sense. */
    bool (*hear)(void *arg, uint32_t node, uint64_t id, const uint8_t *body, size_t bytes);
    void *arg;
};

/** Begin; config, self, loop and the calls are set. Errors: those of dialler_open(). */
MUST_CHECK enum mcomp_status talk_open(struct talk *talk, struct err *err);
/** Safe on a closed one. */
void talk_close(struct talk *talk);

/** A connection whose first message was this Join. It is the talk's from here on. */
void talk_take(struct talk *talk, struct channel *channel, const uint8_t *join, size_t count);

/** Send a frame, which is the talk's from here on, or drop it: whoever sent it will send it again. */
void talk_send(struct talk *talk, uint32_t node, struct outgoing *out);

/** Every TALK_TICK_MS: keep the connections, and notice those whose other side is silent. */
void talk_tick(struct talk *talk);
#define TALK_TICK_MS 100u

/** Call everybody anew: what we say of ourselves has changed. */
void talk_again(struct talk *talk);

#endif
