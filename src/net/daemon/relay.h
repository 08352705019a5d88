/* SPDX-License-Identifier: Apache-2.0 */
/** For libraries that want a socket of their own and know nothing of channels: one end of a pair of sockets, whose other end is carried over a channel. */
#ifndef NET_DAEMON_RELAY_H
#define NET_DAEMON_RELAY_H

#include <ev.h>

#include "net/tls/channel.h"

struct relay;

/** All relays of a loop. Owner: the loop's thread. Zeroed: there are none. */
struct relays {
    struct relay *first;
};

/** Carry a channel's bytes on this loop. *fd is the caller's, the channel is the relay's from here on; it is closed when both sides are at their end.
 *  Errors: RESOURCE_EXHAUSTED, those of socketpair(2); the channel is still the caller's. */
MUST_CHECK enum mcomp_status relay_open(struct relays *relays, struct channel *channel, struct ev_loop *loop, int *fd, struct err *err);

/** Close all at once. */
void relays_close(struct relays *relays);

#endif
