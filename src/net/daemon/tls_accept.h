/* SPDX-License-Identifier: Apache-2.0 */
/** Who has connected to a secured port, and has not shown yet who he is.
 *
 *  Handshakes take a processor for a third of a millisecond each, and anybody may ask for one. So all of them are made by one thread that others go before
 *  (unless tls_accept_calls.urgent says no); there are only so many at a time, and the oldest from the address with most of them make room. Only who came
 *  through
 *  the door gets to the rest of the program. */
#ifndef NET_DAEMON_TLS_ACCEPT_H
#define NET_DAEMON_TLS_ACCEPT_H

#include <ev.h>

#include "net/tls/channel.h"

#define DOOR_GUESTS_MAX 512u /* at the door at a time */

struct tls_accept_calls {
    /** Somebody whose certificate is good. Called on the main loop; the channel is the callee's. */
    void (*enter)(void *arg, struct channel channel);
    /** May somebody with a good certificate come in? Else err says why not, with UNAUTHENTICATED. Called on the door's thread. */
    bool (*admit)(void *arg, const struct identity *who, struct err *err);
    /** Somebody without TLS has sent something, which can be peeked at. Answer what anybody may know, as refuse does, and return true; else he is refused.
     *  Called on the door's thread. */
    bool (*answer)(void *arg, struct channel *channel);
    /** Tell somebody why he is not served, as far as his socket takes it without waiting. Called on the door's thread. */
    void (*refuse)(void *arg, struct channel *channel, enum mcomp_status code, const char *why);
    bool urgent; /* the thread gets the processor like all others */
    void *arg;
};

struct tls_accept;

/** context, loop (the main loop) and what calls->arg is are borrowed until tls_accept_close(). Errors: RESOURCE_EXHAUSTED, those of pthread_create(3). */
MUST_CHECK enum mcomp_status tls_accept_open(struct tls_accept **acceptor, struct context *context, const struct tls_accept_calls *calls,
                                             struct ev_loop *loop, struct err *err);

/** An accepted, non-blocking socket, which is the door's from here on. On the main loop. */
void tls_accept_knock(struct tls_accept *acceptor, int fd);

/** Send everybody away. On the main loop. NULL is allowed. */
void tls_accept_close(struct tls_accept *acceptor);

#endif
