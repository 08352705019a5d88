/* SPDX-License-Identifier: Apache-2.0 */
/** Receives requests from nghttp2: checks their headers, assembles their messages, and starts the calls. */
#include <arpa/inet.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "server/gateway/http2/headers.h"
#include "server/gateway/http2/internal.h"

#define FIELD_OVERHEAD_BYTES 32u /* as defined for SETTINGS_MAX_HEADER_LIST_SIZE */
/* Beyond this, even skipping the headers is too costly: one byte of HPACK can stand for 4 KiB. */
#define HEADER_BYTES_FATAL (4u * HTTP2_HEADER_BYTES_MAX)
/* The memory of a running call cannot be reclaimed, so its further messages must be small. */
#define STREAMED_MESSAGE_BYTES_MAX 16384u

#define EQUALS(bytes, count, literal) \
    ((count) == sizeof(literal) - 1 && memcmp(bytes, literal, sizeof(literal) - 1) == 0)

/* ---- starting calls ---- */

static void start_call(struct grpc_stream *stream)
{
    struct http2_connection *connection = stream->connection;
    struct http2_server *server = connection->server;
    struct grpc_request request = {.path = stream->path,
                                   .caller = &connection->caller,
                                   .message = stream->message,
                                   .bytes = stream->message_bytes};
    if (stream->deadline_ns) {
        uint64_t now_ns = clock_mono_ns();
        if (now_ns >= stream->deadline_ns) {
            stream_reject(stream, "200", MCOMP_DEADLINE_EXCEEDED,
                          "the deadline passed before the call could start: allow more time");
            return;
        }
        request.timeout_ms = (uint32_t)((stream->deadline_ns - now_ns + NS_PER_MS - 1) / NS_PER_MS);
    }
    stream_set_state(stream, STREAM_RUNNING);
    stat_add(&connection->user.traffic.count[TRAFFIC_OTHERS], 1);
    server->must_iterate = true;
    server->options.service.start(server->options.service.arg, stream, &request);
    stream_drop_message(stream);
}

/** Starts a unary call, or queues it. A client frees a stream as soon as it cancels the call, so it may open another
 *  before that call has ended here. */
static void start_or_queue(struct grpc_stream *stream)
{
    const struct http2_connection *connection = stream->connection;
    if (connection->running < HTTP2_STREAMS_MAX && TAILQ_EMPTY(&connection->queued))
        start_call(stream);
    else
        stream_set_state(stream, STREAM_QUEUED);
}

void request_start_queued(struct http2_connection *connection)
{
    while (connection->running < HTTP2_STREAMS_MAX && !TAILQ_EMPTY(&connection->queued))
        start_call(TAILQ_FIRST(&connection->queued));
}

/* ---- headers ---- */

static int begin_headers_cb(nghttp2_session *session, const nghttp2_frame *frame, void *arg)
{
    struct http2_connection *connection = arg;
    /* nghttp2 accepts streams until the final GOAWAY has been written, and then refuses them. Clients repeat such
     * calls, so they must not start. */
    if (frame->headers.cat != NGHTTP2_HCAT_REQUEST || connection->state == CONNECTION_DRAINING)
        return 0;
    struct grpc_stream *stream = stream_create(connection, frame->hd.stream_id);
    if (!stream)
        return NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
    (void)nghttp2_session_set_stream_user_data(session, stream->id, stream);
    return 0;
}

static void set_user_agent(struct http2_connection *connection, const char *user_agent)
{
    Mcomp__V1__Hello hello = MCOMP__V1__HELLO__INIT;
    hello.program = (char *)"gRPC";
    hello.library = (char *)user_agent;
    connected_users_set_hello(&connection->user, &hello);
    connection->has_user_agent = true;
}

/** Records a header field. nghttp2 terminates the value with a NUL, and allows none in it. */
static void record_field(struct grpc_stream *stream, const uint8_t *name, size_t name_bytes, const uint8_t *value,
                         size_t bytes)
{
    uint32_t timeout_ms;
    if (EQUALS(name, name_bytes, ":path") && bytes < sizeof stream->path) {
        memcpy(stream->path, value, bytes + 1);
    } else if (EQUALS(name, name_bytes, ":method")) {
        stream->is_post = EQUALS(value, bytes, "POST");
    } else if (EQUALS(name, name_bytes, "content-type")) {
        stream->is_grpc = grpc_is_content_type(value, bytes);
    } else if (EQUALS(name, name_bytes, "grpc-encoding")) {
        stream->has_encoding = !EQUALS(value, bytes, "identity");
    } else if (EQUALS(name, name_bytes, "grpc-timeout")) {
        if (grpc_parse_timeout(value, bytes, &timeout_ms))
            stream->deadline_ns = clock_mono_ns() + timeout_ms * NS_PER_MS;
        else
            stream->has_bad_timeout = true;
    } else if (!stream->connection->has_user_agent && EQUALS(name, name_bytes, "user-agent")) {
        set_user_agent(stream->connection, (const char *)value);
    }
}

static int header_cb(nghttp2_session *session, const nghttp2_frame *frame, const uint8_t *name, size_t name_bytes,
                     const uint8_t *value, size_t bytes, uint8_t flags UNUSED, void *arg UNUSED)
{
    struct grpc_stream *stream = nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);
    if (!stream)
        return 0;
    stream->header_bytes += name_bytes + bytes + FIELD_OVERHEAD_BYTES;
    if (stream->header_bytes > HEADER_BYTES_FATAL)
        return NGHTTP2_ERR_CALLBACK_FAILURE;
    if (frame->headers.cat == NGHTTP2_HCAT_REQUEST)
        record_field(stream, name, name_bytes, value, bytes);
    return 0;
}

static void check_headers(struct grpc_stream *stream)
{
    const struct grpc_service *service = &stream->connection->server->options.service;
    if (stream->header_bytes > HTTP2_HEADER_BYTES_MAX)
        stream_reject(stream, "200", MCOMP_RESOURCE_EXHAUSTED,
                      "the request has %zu bytes of headers, and the limit is %u: send less metadata",
                      stream->header_bytes, HTTP2_HEADER_BYTES_MAX);
    else if (!stream->is_post)
        stream_reject(stream, "405", MCOMP_INTERNAL,
                      "this port serves gRPC, which uses the method POST: use a gRPC client");
    else if (!stream->is_grpc)
        stream_reject(stream, "415", MCOMP_INVALID_ARGUMENT,
                      "content-type must be application/grpc or application/grpc+proto: use a gRPC client");
    else if (stream->has_bad_timeout)
        stream_reject(stream, "200", MCOMP_INTERNAL,
                      "grpc-timeout is malformed: it must be up to 8 digits and one of the units H, M, S, m, u and n");
    else if (!stream->path[0])
        stream_reject(stream, "200", MCOMP_UNIMPLEMENTED,
                      "no method has such a long name: the path must be /package.Service/Method");
    else if (!stream_claim_memory(stream, 0))
        stream_reject(stream, "200", MCOMP_RESOURCE_EXHAUSTED, HTTP2_NO_MEMORY_TEXT);
    else
        stream->takes_stream = service->takes_stream(service->arg, stream->path);
}

/* ---- messages ---- */

/** Fails a call because of its input. The service decides the status of a running call, so that one is reset instead.
 *  May free the stream. */
static void fail_input(struct grpc_stream *stream, enum mcomp_status status, const char *text)
{
    if (stream->state == STREAM_RUNNING)
        stream_reset(stream, status == MCOMP_RESOURCE_EXHAUSTED ? NGHTTP2_ENHANCE_YOUR_CALM : NGHTTP2_PROTOCOL_ERROR);
    else
        stream_reject(stream, "200", status, "%s", text);
}

/** Allocates the message that a complete prefix announces. Returns false if the call has failed, which may free the
 *  stream. */
static bool begin_message(struct grpc_stream *stream)
{
    uint32_t length;
    memcpy(&length, stream->prefix + 1, sizeof length);
    length = ntohl(length);
    if (stream->prefix[0] != 0 && stream->has_encoding) {
        fail_input(stream, MCOMP_UNIMPLEMENTED,
                   "compressed requests are not supported: switch compression off in the client");
    } else if (stream->prefix[0] != 0) {
        fail_input(
            stream, MCOMP_INTERNAL,
            "the message is marked as compressed, but the request has no grpc-encoding: switch compression off in the client");
    } else if (length > (stream->takes_stream ? STREAMED_MESSAGE_BYTES_MAX : GRPC_MESSAGE_BYTES_MAX)) {
        fail_input(stream, MCOMP_RESOURCE_EXHAUSTED,
                   stream->takes_stream ? "the request is larger than 16 KiB, the limit for this method: send less"
                                        : "the request has 4 MiB or more: split it into several calls");
    } else if (!stream_claim_memory(stream, length)) {
        fail_input(stream, MCOMP_RESOURCE_EXHAUSTED, HTTP2_NO_MEMORY_TEXT);
    } else {
        stream->message_bytes = length;
        stream->message = malloc(length ? length : 1);
        if (stream->message)
            return true;
        share_subtract(stream->connection, length);
        fail_input(stream, MCOMP_RESOURCE_EXHAUSTED, "the gateway is out of memory: try again later");
    }
    return false;
}

static void complete_message(struct grpc_stream *stream)
{
    const struct http2_connection *connection = stream->connection;
    if (!stream->takes_stream) {
        stream->has_message = true;
    } else if (stream->state == STREAM_RUNNING) {
        connection->server->options.service.receive(stream->service_state, stream->message, stream->message_bytes);
        stream_drop_message(stream);
    } else if (connection->running < HTTP2_STREAMS_MAX) {
        start_call(stream);
    } else {
        fail_input(stream, MCOMP_RESOURCE_EXHAUSTED,
                   "the connection has 1024 calls in progress, including cancelled ones: try again later");
    }
}

static bool accepts_input(const struct grpc_stream *stream)
{
    return stream && (stream->state == STREAM_RECEIVING || (stream->state == STREAM_RUNNING && stream->takes_stream));
}

/** Copies input to `to` until that has `capacity` bytes. Returns the number of bytes copied. */
static size_t fill(uint8_t *to, size_t used, size_t capacity, const uint8_t *input, size_t bytes)
{
    size_t count = MIN(capacity - used, bytes);
    memcpy(to + used, input, count);
    return count;
}

static int data_cb(nghttp2_session *session, uint8_t flags UNUSED, int32_t id, const uint8_t *input, size_t bytes,
                   void *arg UNUSED)
{
    struct grpc_stream *stream = nghttp2_session_get_stream_user_data(session, id);
    if (stream && stream->state == STREAM_RECEIVING && stream->progress_tick != stream->connection->server->tick)
        stream_set_state(stream, STREAM_RECEIVING);
    else if (stream && stream->held_http_status)
        stream->progress_tick = stream->connection->server->tick;
    for (size_t at = 0; at < bytes && accepts_input(stream);) {
        if (stream->has_message) {
            fail_input(stream, MCOMP_UNIMPLEMENTED,
                       "the method takes one request message, and the call has several: make a call for each");
            break;
        }
        if (!stream->message) {
            size_t count = fill(stream->prefix, stream->prefix_used, GRPC_PREFIX_BYTES, input + at, bytes - at);
            stream->prefix_used = (uint8_t)(stream->prefix_used + count);
            at += count;
            if (stream->prefix_used < GRPC_PREFIX_BYTES || !begin_message(stream))
                break;
        }
        size_t count = fill(stream->message, stream->message_used, stream->message_bytes, input + at, bytes - at);
        stream->message_used += count;
        at += count;
        if (stream->message_used == stream->message_bytes)
            complete_message(stream);
    }
    return 0;
}

static void end_request(struct grpc_stream *stream)
{
    if (stream->has_message)
        start_or_queue(stream);
    else if (stream->prefix_used > 0)
        fail_input(stream, MCOMP_INTERNAL,
                   "the request ends in the middle of a message: check the length in its prefix");
    else if (stream->state == STREAM_RUNNING)
        stream->connection->server->options.service.receive(stream->service_state, NULL, 0);
    else if (stream->takes_stream)
        stream_reject(stream, "200", MCOMP_OK, "%s", "");
    else
        stream_reject(stream, "200", MCOMP_UNIMPLEMENTED,
                      "the method takes one request message, and the call has none: send one, even if it is empty");
}

/* ---- frames ---- */

static int frame_received_cb(nghttp2_session *session, const nghttp2_frame *frame, void *arg)
{
    struct http2_connection *connection = arg;
    if (frame->hd.type == NGHTTP2_PING && frame->hd.flags & NGHTTP2_FLAG_ACK)
        connection->has_acknowledged_notice = connection->state == CONNECTION_NOTIFIED;
    if (frame->hd.type == NGHTTP2_RST_STREAM)
        connection_count_reset(connection);
    if (frame->hd.type != NGHTTP2_HEADERS && frame->hd.type != NGHTTP2_DATA)
        return 0;
    struct grpc_stream *stream = nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);
    if (stream && frame->hd.flags & NGHTTP2_FLAG_END_STREAM) {
        stream->has_ended = true;
        stream_release_rejection(stream);
    }
    if (accepts_input(stream) && frame->hd.type == NGHTTP2_HEADERS && frame->headers.cat == NGHTTP2_HCAT_REQUEST)
        check_headers(stream);
    if (accepts_input(stream) && stream->has_ended)
        end_request(stream);
    return 0;
}

static int frame_sent_cb(nghttp2_session *session, const nghttp2_frame *frame, void *arg)
{
    const struct http2_connection *connection = arg;
    int32_t id = frame->hd.stream_id;
    /* The answer to this PING proves that the peer has seen the first GOAWAY. If both were submitted together, nghttp2
     * would send the PING first. */
    if (frame->hd.type == NGHTTP2_GOAWAY && connection->state == CONNECTION_NOTIFIED)
        return nghttp2_submit_ping(session, NGHTTP2_FLAG_NONE, NULL);
    /* A client whose call has been answered can stop sending. */
    if (frame->hd.type == NGHTTP2_HEADERS && frame->hd.flags & NGHTTP2_FLAG_END_STREAM &&
        nghttp2_session_get_stream_remote_close(session, id) == 0)
        return nghttp2_submit_rst_stream(session, NGHTTP2_FLAG_NONE, id, NGHTTP2_NO_ERROR);
    return 0;
}

static int stream_closed_cb(nghttp2_session *session, int32_t id, uint32_t error_code UNUSED, void *arg UNUSED)
{
    struct grpc_stream *stream = nghttp2_session_get_stream_user_data(session, id);
    if (stream)
        stream_close_transport(stream);
    return 0;
}

void request_set_callbacks(nghttp2_session_callbacks *callbacks)
{
    nghttp2_session_callbacks_set_on_begin_headers_callback(callbacks, begin_headers_cb);
    nghttp2_session_callbacks_set_on_header_callback(callbacks, header_cb);
    nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, data_cb);
    nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, frame_received_cb);
    nghttp2_session_callbacks_set_on_frame_send_callback(callbacks, frame_sent_cb);
    nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, stream_closed_cb);
}
