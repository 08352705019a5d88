/* SPDX-License-Identifier: Apache-2.0 */
/** The gRPC gateway: a thread that serves the HTTP/2 connections of this process's port.
 *
 *  It belongs to the process and not to the server, so its callers stay connected when the process changes its role.
 *  With `server.grpc = false`, it only tells callers so. Before gateway_start(), these functions do nothing. */
#ifndef SERVER_GATEWAY_GATEWAY_H
#define SERVER_GATEWAY_GATEWAY_H

#include "config/config.h"
#include "net/link/stream.h"
#include "server/gateway/http2/server.h"

/** Starts the thread. It refuses connections until gateway_open(). `config` is borrowed until the process exits. Call
 *  it on the main thread, before other threads start. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status gateway_start(const struct config *config, uint32_t node, struct err *err);

/** Tells whether the process has failed to join the grid, and keeps trying. That may take long, so calls then fail with
 *  the reason. */
void gateway_set_joining(bool is_joining);

/** Starts serving. Call it once the process is a member of the grid. */
void gateway_open(void);

/** Returns how many file descriptors the gateway's connections may need. */
uint32_t gateway_descriptors_max(const struct config *config);

/** Returns true if connections may be passed to the gateway. Thread-safe. */
bool gateway_is_started(void);

/** Returns true if the gateway is started and `server.grpc` is on. Thread-safe. */
bool gateway_is_enabled(void);

/** Takes ownership of a TCP connection. `input` is what has been read from it so far, and is copied. Thread-safe. */
void gateway_adopt(struct channel channel, const uint8_t *input, size_t bytes);

/** Tells a client of HTTP/2, whose input has not been read, why it is refused. May take ownership of the connection,
 *  and then leaves *channel closed. Thread-safe; does not block. */
void gateway_refuse(struct channel *channel, enum mcomp_status code, const char *reason);

/** The callback `divert` of struct stream_calls: takes the connection if it begins with the HTTP/2 preface, and is not
 *  on a Unix socket. */
void gateway_divert_stream(struct stream *stream);

/** Makes the gateway act on reloaded rights, and on requests to close connections. Thread-safe. */
void gateway_wake(void);

#define GATEWAY_STOP_S 2. /* how long a shutdown waits for calls */

/** Starts the shutdown, and then calls done(arg) on the gateway's thread. Returns false, and never calls it, if there
 *  is nothing to wait for.
 *  The node should keep serving meanwhile. */
MUST_CHECK bool gateway_begin_stop(void (*done)(void *arg), void *arg);

/** Fails the remaining calls, and waits for the thread to exit. `done` is not called after this returns. May be called
 *  again. */
void gateway_stop(void);

/** Returns true if gateway_stop() has left worker threads in blocking calls. They use the configuration and OpenSSL, so
 *  the process must then exit without freeing these. */
bool gateway_has_busy_workers(void);

/** Returns the counters of the transport. Thread-safe. */
const struct http2_stats *gateway_stats(void);

#endif
