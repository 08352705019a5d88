/* SPDX-License-Identifier: Apache-2.0 */
/** Outgoing connections to the nodes' servers or snapshot processes, driven by an event loop. A connection is opened
 *  when there is something to send, kept open, and reopened on demand after a failure.
 *
 *  Host names are not cached between connections, since they may move to other machines. Each attempt resolves the
 *  name, tries its addresses in turn, and uses the first at which the expected node answers the greeting.
 *
 *  The exception is a node with two server processes: a DNS outage must not block its failover. If the lookup fails or
 *  is slow, the attempt uses the previous addresses. */
#ifndef NET_LINK_DIALLER_H
#define NET_LINK_DIALLER_H

#include <ev.h>
#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "net/link/lookup.h"
#include "net/link/stream.h"

enum dial_state { DIAL_CLOSED, DIAL_LOOKING_UP, DIAL_CONNECTING, DIAL_GREETING, DIAL_OPEN };

/** Callbacks of a dialler. They run on the loop's thread, and never from within dialler_send(). */
struct dialler_callbacks {
    /** Builds the first frame to send on a new connection. Returns NULL if out of memory. */
    struct outgoing *(*build_greeting)(void *arg, uint32_t node);
    /** Handles a received frame. While dialler_is_greeting() is true, it must call dialler_accept() or
     *  dialler_refuse(). */
    void (*frame)(void *arg, uint32_t node, const uint8_t *body, size_t bytes);
    /** Reports that the node is unreachable at all its addresses, or that the connection was lost. Unsent frames have
     *  been dropped. `err` is the error of the last address. */
    void (*lost)(void *arg, uint32_t node, const struct err *err);
    void *arg;
};

/** State of the connection to one node. */
struct dialler_conn {
    struct dialler *dialler; /* borrowed */
    uint32_t node;
    enum dial_state state;
    const struct config_node *addresses; /* borrowed; the node's addresses when the attempt started */
    struct resolved resolved;            /* addresses for the current attempt */
    size_t first_address, next_address;  /* next_address counts from first_address, wrapping around */
    uint32_t failures;                   /* consecutive failed attempts */
    uint32_t timeouts;      /* timeouts of a responding peer since its last frame on an open connection; capped */
    bool has_responded;     /* the peer at the current address has responded in the TLS handshake */
    uint32_t reported;      /* bit set of the status codes reported since the node was last accepted */
    struct channel channel; /* owned; used until the connection and its TLS handshake are complete */
    uint64_t started_ns;    /* when the attempt at the current address started, monotonic */
    uint64_t connect_ns;    /* how long TCP took to connect there, or 0 while it is connecting */
    ev_io connecting;
    ev_timer failure_timer; /* fires when a lookup or an address times out; also triggered manually to report `err` */
    struct err err;
    struct stream stream;
    struct outgoing *queued, *queued_last; /* owned; frames queued until the node is accepted */
    uint64_t backoff_until_ns, backoff_ns;
};

/** Connections to all nodes. Used only by the loop's thread. A zeroed dialler counts as closed. */
struct dialler {
    const struct config *config; /* borrowed */
    struct ev_loop *loop;        /* borrowed */
    struct dialler_callbacks callbacks;
    size_t frame_limit; /* maximum size of an incoming message */
    /* may be set after dialler_open(): time to connect and handshake at one address; 0 selects the defaults */
    double address_timeout_s;
    struct lookup *lookup; /* owned */
    /* owned, GRID_NODES_MAX elements; those of added nodes are zero, which means closed, until first used */
    struct dialler_conn *dial;
    uint32_t count; /* initialized elements of `dial` */
};

/** Initializes the dialler, without connecting yet. Errors: RESOURCE_EXHAUSTED, those of pthread_create(3). */
MUST_CHECK enum mcomp_status dialler_open(struct dialler *dialler, const struct config *config, enum lookup_of of,
                                          struct ev_loop *loop, size_t frame_limit,
                                          const struct dialler_callbacks *callbacks, struct err *err);
/** Closes all connections without calling `lost`. Waits for a name lookup in progress. Does nothing if already
 *  closed. */
void dialler_close(struct dialler *dialler);

/** Sends a frame and takes ownership of it. Connects first if necessary. */
void dialler_send(struct dialler *dialler, uint32_t node, struct outgoing *out);

/** Starts to connect, unless there is a connection or an attempt already. */
void dialler_connect(struct dialler *dialler, uint32_t node);

/** Returns true during the backoff after a lost connection, which grows from 50 ms to 2 s with repeated failures.
 *  Callers with no urgent need should not send then. */
bool dialler_is_backing_off(const struct dialler *dialler, uint32_t node, uint64_t now_ns);

/** Returns true if a reload has changed one of the node's addresses since its connection or attempt was started. */
bool dialler_has_moved(const struct dialler *dialler, uint32_t node);

static inline enum dial_state dialler_state(const struct dialler *dialler, uint32_t node)
{
    return dialler->dial[node].state;
}

/** Returns how long TCP took to establish the node's current connection, which is about one round trip. */
static inline uint64_t dialler_connect_ns(const struct dialler *dialler, uint32_t node)
{
    return dialler->dial[node].connect_ns;
}

/** Returns the stream to a node in state DIAL_OPEN, so that another thread can borrow it. */
static inline struct stream *dialler_stream(const struct dialler *dialler, uint32_t node)
{
    return &dialler->dial[node].stream;
}

static inline bool dialler_is_greeting(const struct dialler *dialler, uint32_t node)
{
    return dialler->dial[node].state == DIAL_GREETING;
}

/** Accepts the node's reply to the greeting, and sends the queued frames. */
void dialler_accept(struct dialler *dialler, uint32_t node);

/** Rejects the peer because its frame is invalid, or because it does not serve the node (UNAVAILABLE). The loop then
 *  tries the next address, or calls `lost` if there is none or the node was already accepted. */
void dialler_refuse(struct dialler *dialler, uint32_t node, const struct err *err);

/** Aborts the connection or connection attempt, if any, and calls `lost`. Must not be called from a dialler
 *  callback. */
void dialler_drop(struct dialler *dialler, uint32_t node, const struct err *err);

/** Drops an open connection, like dialler_drop(), if a response has taken `timeout_ns`. The timeout doubles with each
 *  such drop, up to three times, until a response arrives, so that an overloaded peer can catch up. */
void dialler_drop_if_overdue(struct dialler *dialler, uint32_t node, uint64_t waited_ns, uint64_t timeout_ns);

/** Discards the frames that are queued for a node. The connection attempt continues. */
void dialler_discard_queued(struct dialler *dialler, uint32_t node);

/** Returns true if the error is worth logging: once per status code since the node was last accepted. A node that was
 *  down at first may later turn out to be the wrong one. */
bool dialler_should_log(struct dialler *dialler, uint32_t node, const struct err *err);

/** Returns true if no open connection has unsent data. */
bool dialler_is_drained(const struct dialler *dialler);

/** Frees buffers that were enlarged for long frames. */
void dialler_trim(struct dialler *dialler);

#endif
