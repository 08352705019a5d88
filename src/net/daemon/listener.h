/* SPDX-License-Identifier: Apache-2.0 */
/** Listening sockets of a daemon, on its main loop. */
#ifndef NET_DAEMON_LISTENER_H
#define NET_DAEMON_LISTENER_H

#include <ev.h>
#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "net/tls/channel.h"

#define LISTENER_SOCKETS_MAX 8u /* addresses that one host name may stand for */

#define LISTENER_UNDECIDED_MAX 32u /* refused connections that are kept until it is known whether they speak HTTP/2 */

/** Which limit keeps a connection from being served. All text is literals. */
struct listener_refusal {
    const char *client; /* what its client is told */
    const char *log;
};

/** What becomes of connections. All are called on the main loop's thread. */
struct listener_calls {
    /** Take an accepted, non-blocking connection, which the callee owns from then on, and return NULL. Else: why there is no room for it; it is still the
     *  listener's. */
    const struct listener_refusal *(*serve)(void *arg, struct channel *channel);
    /** With TLS: may somebody with a good certificate connect? Else err says why not, with UNAUTHENTICATED. Called on another thread. NULL: nodes and
     *  administrators may. */
    bool (*admit)(void *arg, const struct identity *who, struct err *err);
    /** With TLS, for a client without it: answer what anybody may know, and return true. Called on another thread. NULL: all such clients are refused. */
    bool (*answer)(void *arg, struct channel *channel);
    /** Tell the client at the other end why it is not served, as far as its socket takes it without waiting. With TLS also called on another thread. */
    void (*refuse)(void *arg, struct channel *channel, enum mcomp_status code, const char *why);
    bool urgent; /* handshakes wait for no other thread: the council and the node's other process come here, too */
    void *arg; /* borrowed */
};

extern const struct listener_refusal listener_no_memory;

struct listener;
struct tls_accept;

struct listener_socket {
    struct listener *listener; /* borrowed */
    int fd;                    /* owned */
    bool listens;              /* it was handed over so, or listener_start() made it */
    bool borrowed;             /* from listener_add() */
    ev_io watcher;
};

/** A refused plaintext connection that waits for its first input. That input shows whether the client speaks HTTP/2, which has its own connection limit and
 *  its own form of refusal. */
struct listener_undecided {
    const struct listener_refusal *why; /* NULL if this entry is free */
    ev_io reader;                       /* owns its descriptor */
    ev_timer timeout;
};

/** Owner: main(); main loop's thread only. */
struct listener {
    struct listener_calls calls;
    struct ev_loop *loop; /* borrowed */
    char text[sizeof((struct config_endpoint *)0)->text]; /* where, for messages */
    struct listener_socket socket[3 * LISTENER_SOCKETS_MAX + 2];
    unsigned count;
    /** Takes ownership of a connection that speaks HTTP/2, whose input has not been read. NULL if that is not served. Set it after listener_bind(). */
    void (*serve_http2)(struct channel channel);
    bool is_private; /* Serve only root and this process's user. Set it after listener_bind(). */
    struct listener_undecided undecided[LISTENER_UNDECIDED_MAX];
    struct tls_accept *tls_accept; /* owned; NULL: without TLS */
    int spare_fd;      /* owned: given up for a moment when descriptors run out, so that a client can be refused instead of left waiting */
    ev_timer calm;     /* once a second while clients are being refused: allows the next log line */
    uint64_t refused, refused_logged;
};

/** Binds a socket so that no other process can bind its port before it listens. Returns 0 or an errno value. */
MUST_CHECK int listener_bind_exclusive(int fd, const struct sockaddr *address, socklen_t bytes);

/** Bind each address of the endpoint that this machine has, or take the sockets of the service manager. The port is ours from now on, and whoever connects is
 *  refused by the kernel until listener_start().
 *  Errors: ALREADY_EXISTS port in use, UNAVAILABLE the name does not resolve, …; the text names the address. */
MUST_CHECK enum mcomp_status listener_bind(struct listener *listener, const struct config_endpoint *endpoint, struct err *err);

/** Checks that this machine has an address of the endpoint's host, without taking its port. Errors: those of listener_bind(). */
MUST_CHECK enum mcomp_status listener_check_host(const struct config_endpoint *endpoint, struct err *err);

/** Binds a further endpoint. Call it at most twice, after listener_bind(). The listener stays open on failure. Errors: as there. */
MUST_CHECK enum mcomp_status listener_bind_more(struct listener *listener, const struct config_endpoint *endpoint, struct err *err);

/** Besides, listen at this socket, which is bound already. At most twice, after listener_bind(). It stays the caller's: listener_close() turns clients
 *  away there, and leaves its name taken. */
void listener_add(struct listener *listener, int fd);

/** Listen and accept from now on; where the process has a context (context.h), only who shows a certificate with TLS. Errors: as those of listener_bind(). */
MUST_CHECK enum mcomp_status listener_start(struct listener *listener, const struct listener_calls *calls, struct ev_loop *loop, struct err *err);

/** Whether other machines can connect, as far as its addresses tell. */
bool listener_is_public(const struct listener *listener);

/** Stops accepting until the next listener_start(). New connections wait in the kernel's backlog. */
void listener_stop(struct listener *listener);

/** Stop accepting and close. Safe on one that was only bound, and twice. */
void listener_close(struct listener *listener);

#endif
