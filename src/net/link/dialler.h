/* SPDX-License-Identifier: Apache-2.0 */
/** Connections to the nodes' servers, or to their snapshot processes, on a loop: made when there is something to send, kept, and made again when they were
 *  lost.
 *
 *  Nothing that is known of a name outlives a connection, for names may stand for other machines by then. Each attempt looks the name up, goes through its
 *  addresses, and takes the first at which the node meant greets back.
 *
 *  Servers of nodes with two processes are the exception: while one of these takes over from the other, a name service that is down must not be in the way.
 *  Their addresses are kept until nobody who belongs there answers at any of them. */
#ifndef NET_LINK_DIALLER_H
#define NET_LINK_DIALLER_H

#include <ev.h>
#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "net/link/lookup.h"
#include "net/link/stream.h"

enum dial_state { DIAL_CLOSED, DIAL_LOOKING_UP, DIAL_CONNECTING, DIAL_GREETING, DIAL_OPEN };

/** All are called on the loop's thread, and none from within dialler_send. */
struct dialler_calls {
    /** What is sent to the node first. NULL: out of memory. */
    struct outgoing *(*greet)(void *arg, uint32_t node);
    /** A frame came. As long as dialler_is_greeting, it must lead to dialler_accept or dialler_refuse. */
    void (*frame)(void *arg, uint32_t node, const uint8_t *body, size_t bytes);
    /** The node could not be reached at any of its addresses, or the connection is lost, and what was not sent is dropped. err: why, of the last address. */
    void (*lost)(void *arg, uint32_t node, const struct err *err);
    void *arg;
};

/** The way to one node. */
struct dial {
    struct dialler *dialler; /* borrowed */
    uint32_t node;
    enum dial_state state;
    struct resolved resolved; /* of this attempt */
    size_t first_address, next_address; /* next: counted from the first on, around the end */
    bool answered;            /* in this attempt a process said that it does not serve the node now */
    bool keeps;               /* the addresses are as good as new ones */
    uint32_t failures;        /* attempts in a row */
    uint32_t told;            /* a bit for each status that was news since the node was last accepted */
    struct channel channel;   /* owned; until the connection is made, its handshake included */
    uint64_t started_ns;      /* when the attempt at the current address started, monotonic */
    uint64_t connect_ns;      /* how long TCP took to connect there, or 0 while it is connecting */
    ev_io connecting;
    ev_timer failing;         /* runs out when an address does not answer, and is fed when something else is wrong, as err says */
    struct err err;
    struct stream stream;
    struct outgoing *held, *held_last; /* owned: sent once the node has been accepted */
    uint64_t rest_until_ns, pause_ns;
};

/** Owner: the loop's thread. Zeroed: closed. */
struct dialler {
    const struct config *config; /* borrowed */
    struct ev_loop *loop;        /* borrowed */
    struct dialler_calls calls;
    size_t frame_limit;          /* bytes of a message that comes in, at most */
    double address_timeout_s;    /* may be set after dialler_open(): time to connect and handshake at one address; 0 selects the defaults */
    struct lookup *lookup;       /* owned */
    struct dial *dial;           /* owned, config->nodes elements */
};

/** Errors: RESOURCE_EXHAUSTED, those of pthread_create(3). */
MUST_CHECK enum mcomp_status dialler_open(struct dialler *dialler, const struct config *config, enum lookup_of of, struct ev_loop *loop, size_t frame_limit,
                                          const struct dialler_calls *calls, struct err *err);
/** `lost` is not called. Waits for a look-up that is under way. Safe on a closed one. */
void dialler_close(struct dialler *dialler);

/** Send a frame, which is the dialler's from here on; connects first if needed. */
void dialler_send(struct dialler *dialler, uint32_t node, struct outgoing *out);

/** Starts to connect, unless there is a connection or an attempt already. */
void dialler_connect(struct dialler *dialler, uint32_t node);

/** Was the node lost only a moment ago? The moment grows from 50 ms to 2 s as it is lost again and again. For those who need not know at once. */
bool dialler_rests(const struct dialler *dialler, uint32_t node, uint64_t now_ns);

static inline enum dial_state dialler_state(const struct dialler *dialler, uint32_t node)
{
    return dialler->dial[node].state;
}

/** Returns how long TCP took to establish the node's current connection, which is about one round trip. */
static inline uint64_t dialler_connect_ns(const struct dialler *dialler, uint32_t node)
{
    return dialler->dial[node].connect_ns;
}

/** To a node that is DIAL_OPEN, for another thread that borrows it. */
static inline struct stream *dialler_stream(const struct dialler *dialler, uint32_t node)
{
    return &dialler->dial[node].stream;
}

static inline bool dialler_is_greeting(const struct dialler *dialler, uint32_t node)
{
    return dialler->dial[node].state == DIAL_GREETING;
}

/** The node that is meant has greeted back: what is held for it is sent. */
void dialler_accept(struct dialler *dialler, uint32_t node);

/** What came is wrong, or the process does not serve the node (UNAVAILABLE). The loop then goes on with the next address or, if the node had been accepted or
 *  there is none, calls `lost`. */
void dialler_refuse(struct dialler *dialler, uint32_t node, const struct err *err);

/** Give up a connection, or the attempt to make one, and call `lost`, unless there is none. Not from within a call of the dialler's. */
void dialler_drop(struct dialler *dialler, uint32_t node, const struct err *err);

/** Drop what waits for a connection, and go on making it. */
void dialler_forget(struct dialler *dialler, uint32_t node);

/** Is this worth a line in the log? True once for each status since the node was last accepted: one that was down at first may turn out to be the wrong one. */
bool dialler_is_news(struct dialler *dialler, uint32_t node, const struct err *err);

/** Has everything been handed to the kernel that can be? */
bool dialler_is_drained(const struct dialler *dialler);

/** Give back memory that only long frames need. */
void dialler_trim(struct dialler *dialler);

#endif
