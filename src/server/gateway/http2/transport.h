/* SPDX-License-Identifier: Apache-2.0 */
/** gRPC over HTTP/2: connections, streams, message framing and their limits. Independent of methods and the grid.
 *
 *  A stream is passed to the service when its first request message is complete. The service then finishes it exactly
 *  once, with grpc_stream_finish(), and it stays valid until then, even if the peer has reset it or closed the
 *  connection. Callbacks are never made from within a grpc_stream function. For the gateway's thread only. */
#ifndef SERVER_GATEWAY_HTTP2_TRANSPORT_H
#define SERVER_GATEWAY_HTTP2_TRANSPORT_H

#include <protobuf-c/protobuf-c.h>
#include <stdbool.h>

#include "base/err.h"
#include "net/tls/identity.h"

#define GRPC_MESSAGE_BYTES_MAX ((4u << 20) - 1)

struct grpc_stream;

/** A complete request message. */
struct grpc_request {
    const char *path;              /* "/package.Service/Method" */
    const struct identity *caller; /* its role is IDENTITY_NONE without TLS */
    uint32_t timeout_ms;           /* what remains of grpc-timeout, at least 1; 0 if there is none */
    const uint8_t *message;        /* valid only during the callback */
    size_t bytes;
};

/** What the transport calls. `state` is what the service has passed to grpc_stream_set_state(). */
struct grpc_service {
    void *arg;
    /** Returns true if the method takes a stream of requests. Other methods are started only once the peer has ended
     *  its side, after exactly one message. */
    bool (*takes_stream)(void *arg, const char *path);
    /** Starts a call. */
    void (*start)(void *arg, struct grpc_stream *stream, const struct grpc_request *request);
    /** Delivers a further message of a stream of requests, or NULL at its end. */
    void (*receive)(void *state, const uint8_t *message, size_t bytes);
    /** Reports that the connection has taken all messages that were sent so far. Not called once the stream is
     *  cancelled or finished. */
    void (*drained)(void *state);
    /** Reports that no response can reach the peer any more. The service must still finish the stream. */
    void (*cancelled)(void *state);
};

void grpc_stream_set_state(struct grpc_stream *stream, void *state);

/** Takes ownership of the request's message, during the callback `start`. The caller frees it with free(). It counts
 *  against the user's share until the stream is finished. */
MUST_CHECK uint8_t *grpc_stream_take_message(struct grpc_stream *stream);

/** Counts memory against the share of the stream's user, until the stream is finished. Returns false if the share is
 *  used up. */
MUST_CHECK bool grpc_stream_charge(struct grpc_stream *stream, size_t bytes);

/** Returns true if the stream's user could still double its memory, or get a quarter of the gateway's. A user who holds
 *  little thus needs little, however busy the others are. */
bool grpc_stream_has_headroom(const struct grpc_stream *stream);

/** Reserves memory for the next response, so that grpc_stream_send() cannot lack it. Each stream has a reservation of 1
 *  KiB from the start. */
MUST_CHECK bool grpc_stream_reserve(struct grpc_stream *stream, size_t bytes);

/** Encodes a response and queues it. Returns false if it is too large, or if there is no memory. A cancelled stream
 *  discards it. */
MUST_CHECK bool grpc_stream_send(struct grpc_stream *stream, const ProtobufCMessage *response);

/** Sends the status after all queued responses, and releases the stream. `status` is at most UNAUTHENTICATED. `message`
 *  may be NULL, and need not be UTF-8. */
void grpc_stream_finish(struct grpc_stream *stream, enum mcomp_status status, const char *message, bool not_applied);

#endif
