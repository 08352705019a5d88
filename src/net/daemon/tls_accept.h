/* SPDX-License-Identifier: Apache-2.0 */
/** Runs the TLS handshakes of accepted connections, on a dedicated thread.
 *
 *  A handshake costs a third of a millisecond of CPU, and anyone can request one. So they all run on one thread, which
 *  has low priority during a flood (unless `urgent` is set), and their number is limited. At the limit, the oldest
 *  handshake from the address with the most handshakes is evicted. Only authenticated connections are passed on to the
 *  rest of the program. */
#ifndef NET_DAEMON_TLS_ACCEPT_H
#define NET_DAEMON_TLS_ACCEPT_H

#include <ev.h>

#include "net/tls/channel.h"

#define TLS_ACCEPT_PENDING_MAX 512u /* maximum number of concurrent handshakes */

struct tls_accept_callbacks {
    /** Hands over an authenticated connection; the callee owns the channel. Called on the main loop. */
    void (*on_authenticated)(void *arg, struct channel channel);
    /** Returns true if an authenticated peer may connect. Otherwise fills `err` with UNAUTHENTICATED and the reason.
     *  Called on the acceptor thread. */
    bool (*admit)(void *arg, const struct identity *identity, struct err *err);
    /** Called when a peer sends data without TLS; the data can be peeked. To serve a public request, reply without
     *  blocking and return true. Return false to have the peer refused. Called on the acceptor thread. */
    bool (*serve_plaintext)(void *arg, struct channel *channel);
    /** Sends the peer the reason for its rejection, best effort and without blocking. May take over the connection, and
     *  leave *channel closed. Called on the acceptor thread. */
    void (*refuse)(void *arg, struct channel *channel, enum mcomp_status code, const char *reason);
    bool http2;  /* clients may choose HTTP/2 by ALPN */
    bool urgent; /* keep the normal priority even during a flood */
    void *arg;
};

struct tls_accept;

/** Starts the acceptor thread. `context`, the main `loop` and callbacks->arg are borrowed until tls_accept_close().
 *  Errors: RESOURCE_EXHAUSTED, those of pthread_create(3). */
MUST_CHECK enum mcomp_status tls_accept_open(struct tls_accept **acceptor, struct tls_context *context,
                                             const struct tls_accept_callbacks *callbacks, struct ev_loop *loop,
                                             struct err *err);

/** Queues an accepted, non-blocking socket for a handshake, and takes ownership of it. Call on the main loop. */
void tls_accept_submit(struct tls_accept *acceptor, int fd);

/** Stops the thread and closes all pending connections. Call on the main loop. Accepts NULL. */
void tls_accept_close(struct tls_accept *acceptor);

#endif
