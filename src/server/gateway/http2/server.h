/* SPDX-License-Identifier: Apache-2.0 */
/** The HTTP/2 connections of one event loop, and the limits that they share. For the loop's thread only, unless noted
 *  otherwise. */
#ifndef SERVER_GATEWAY_HTTP2_SERVER_H
#define SERVER_GATEWAY_HTTP2_SERVER_H

#include <ev.h>

#include "net/tls/channel.h"
#include "server/gateway/http2/transport.h"
#include "server/monitor/stats.h"

#define HTTP2_RESERVED_CONNECTIONS 8u /* above max_connections, for administrators and nodes */
#define HTTP2_CLOSING_CONNECTIONS 64u /* above these, for evicted and refused connections that are still closing */

/** Counters that any thread may read. */
struct http2_stats {
    stat_counter connections;  /* open now */
    stat_counter refused;      /* connections */
    stat_counter buffer_bytes; /* counted against http2_options.max_buffers now */
};

struct http2_options {
    uint32_t max_connections;
    uint64_t max_buffers;
    uint64_t stall_timeout_ns;
    uint64_t idle_timeout_ns; /* 0 for none */
    struct grpc_service service;
    struct http2_stats *stats; /* borrowed */
};

struct http2_server;

/** Returns NULL if out of memory. Responses are written by an ev_prepare watcher of the lowest priority, once for each
 *  iteration of the loop. */
MUST_CHECK struct http2_server *http2_server_create(struct ev_loop *loop, const struct http2_options *options);

/** Sets options.service. Until there is one, the server can only refuse connections. */
void http2_server_set_service(struct http2_server *server, const struct grpc_service *service);

/** Takes ownership of a connection, and serves or refuses it. `input` is what has been read from it so far. */
void http2_server_adopt(struct http2_server *server, struct channel channel, const uint8_t *input, size_t bytes);

/** Takes ownership of a connection, and fails its first calls with this error before it closes it. */
void http2_server_refuse(struct http2_server *server, struct channel channel, const struct err *reason,
                         const uint8_t *input, size_t bytes);

/** Closes the connections whose users have lost their rights, or that an administrator has asked to close. */
void http2_server_check_access(struct http2_server *server);

/** Sends GOAWAY on all connections, and refuses new ones. Calls done(arg) once, from the loop, when all connections are
 *  closed and all streams finished. */
void http2_server_drain(struct http2_server *server, void (*done)(void *arg), void *arg);

/** Sends as much of the queued output as the sockets take, and closes all connections. This cancels their streams. */
void http2_server_close_all(struct http2_server *server);

/** Frees the server. Its connections must be closed, and the service must have finished all streams. */
void http2_server_free(struct http2_server *server);

/** Sends a GOAWAY with the reason on a new connection, without blocking. No SETTINGS precede it, so clients count the
 *  attempt as failed: they back off, or try another address. Thread-safe. */
void http2_send_refusal(struct channel *channel, enum mcomp_status code, const char *reason);

#endif
