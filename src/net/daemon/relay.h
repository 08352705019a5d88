/* SPDX-License-Identifier: Apache-2.0 */
/** Proxies a channel through a socket pair, for libraries that need a plain socket and cannot use a TLS channel. */
#ifndef NET_DAEMON_RELAY_H
#define NET_DAEMON_RELAY_H

#include <ev.h>

#include "net/tls/channel.h"

struct relay;

/** List of the relays on one event loop. Used only by the loop's thread. Zero-initialize before use. */
struct relays {
    struct relay *first;
};

/** Starts relaying a channel on this loop. The caller owns the returned *fd. The relay takes over the channel, and
 *  closes it once both directions have reached EOF.
 *  Errors: RESOURCE_EXHAUSTED, those of socketpair(2). On failure the caller keeps the channel. */
MUST_CHECK enum mcomp_status relay_open(struct relays *relays, struct channel *channel, struct ev_loop *loop, int *fd,
                                        struct err *err);

/** Closes the relays immediately, except those whose channel `may_stay` accepts. That may be NULL. */
void relays_close(struct relays *relays, bool (*may_stay)(struct channel *channel));

#endif
