/* SPDX-License-Identifier: Apache-2.0 */
/** Blocking frame I/O on a channel, for threads without an event loop. Besides the errors listed, each function may
 *  fail with DEADLINE_EXCEEDED, CANCELLED or RESOURCE_EXHAUSTED. */
#ifndef NET_LINK_BLOCKING_H
#define NET_LINK_BLOCKING_H

#include <protobuf-c/protobuf-c.h>

#include "net/link/connector.h"

/** When to stop waiting for a socket. */
struct blocking_limit {
    uint64_t deadline_ns; /* Monotonic time, or UINT64_MAX for none. */
    int cancel_fd;        /* Waits are cancelled once this is readable. May be -1. */
};

/** Received bytes. Zero-initialize it, and free `bytes` after use. */
struct blocking_input {
    uint8_t *bytes;
    size_t used, capacity;
};

/** Waits until the socket is ready for the poll(2) events. */
MUST_CHECK enum mcomp_status blocking_wait(const struct channel *channel, short events, struct blocking_limit limit,
                                           struct err *err);

/** Completes what connector_start() began. The caller closes a failed channel. Errors: those of connector_step(). */
MUST_CHECK enum mcomp_status blocking_finish_connect(struct channel *channel, struct tls_context *context,
                                                     uint32_t node, struct blocking_limit limit, struct err *err);

/** Sends a message as one frame. Errors: UNAVAILABLE or UNAUTHENTICATED if the connection is lost. */
MUST_CHECK enum mcomp_status blocking_send(struct channel *channel, const ProtobufCMessage *message,
                                           struct blocking_limit limit, struct err *err);

/** Receives one frame of up to `max_bytes`, and decodes it. The caller frees *message, which is NULL if the frame is
 *  not a valid `type`. May be repeated after a timeout. Errors: as blocking_send(); DATA_LOSS if framing is lost. */
MUST_CHECK enum mcomp_status blocking_receive(struct channel *channel, struct blocking_input *input,
                                              const ProtobufCMessageDescriptor *type, uint64_t max_bytes,
                                              struct blocking_limit limit, ProtobufCMessage **message, struct err *err);

#endif
