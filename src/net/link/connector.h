/* SPDX-License-Identifier: Apache-2.0 */
/** Establishes one outgoing connection without blocking: first TCP, then the TLS handshake. The caller waits for the
 *  socket between the steps, on an event loop or with poll(2). */
#ifndef NET_LINK_CONNECTOR_H
#define NET_LINK_CONNECTOR_H

#include <stdint.h>
#include <sys/socket.h>

#include "net/tls/channel.h"

/** Creates a socket in *channel and starts to connect. Call connector_step() when the socket is writable. On failure,
 *  the channel is closed.
 *  Errors: UNAVAILABLE; those of socket(2). */
MUST_CHECK enum mcomp_status connector_start(struct channel *channel, const struct sockaddr_storage *address,
                                             socklen_t address_bytes, struct err *err);

/** Advances the connection. With a TLS context, the peer must have the certificate of `node`; NULL means no TLS.
 *  Returns CHANNEL_READY, what to wait for before the next call, or CHANNEL_FAILED with the reason in *err. The caller
 *  closes a failed channel. */
MUST_CHECK enum channel_step connector_step(struct channel *channel, struct tls_context *context, uint32_t node,
                                            struct err *err);

#endif
