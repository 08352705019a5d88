/* SPDX-License-Identifier: Apache-2.0 */
/** The gateway's transport with a scripted service, and a raw client on a socket pair. The loop and its timer run only
 *  when the test says so.
 *
 *  It asserts what must hold for any input: a call starts once, is cancelled at most once, and is never reported to the
 *  client as unprocessed. */
#ifndef TEST_LIB_HTTP2_PEER_H
#define TEST_LIB_HTTP2_PEER_H

#include <arpa/inet.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "server/gateway/http2/internal.h"

#define PEER_STREAMS_MAX 32768u /* Stream n has the id 2n + 1. */
#define PEER_FRAME_BYTES 16384u

struct peer_call {
    struct grpc_stream *stream; /* while the service has it */
    bool is_started, is_cancelled, is_answered, is_reset, is_refused;
    uint32_t received, drained;
    size_t request_bytes, response_bytes;
};

struct peer {
    struct ev_loop *loop;
    struct http2_server *server;
    struct http2_stats stats;
    int fd;
    bool is_closed;          /* by the server */
    bool finishes_on_cancel; /* as a long poll does */
    uint32_t goaways, last_stream_id, goaway_error, pings, newest_started_id;
    uint32_t call_count; /* the entries of `calls` that may be in use */
    size_t in_used;
    uint8_t in[2 * PEER_FRAME_BYTES];
    struct peer_call calls[PEER_STREAMS_MAX];
};

static struct peer peer;

/* ---- the service ---- */

static inline struct peer_call *peer_call_of(uint32_t id)
{
    MC_ASSERT(id / 2 < PEER_STREAMS_MAX);
    peer.call_count = id / 2 < peer.call_count ? peer.call_count : id / 2 + 1;
    return &peer.calls[id / 2];
}

static inline void peer_finish(struct peer_call *call, enum mcomp_status status, const char *message)
{
    struct grpc_stream *stream = call->stream;
    call->stream = NULL;
    grpc_stream_finish(stream, status, message, status != MCOMP_OK);
}

/** Sends a response with about `bytes` bytes, at most 1 MiB. */
static inline bool peer_respond(const struct peer_call *call, size_t bytes)
{
    static uint8_t zeros[1u << 20];
    Mcomp__V1__ReadResult response = MCOMP__V1__READ_RESULT__INIT;
    response.data = (ProtobufCBinaryData){bytes, zeros};
    return grpc_stream_send(call->stream, &response.base);
}

static inline bool peer_takes_stream(void *arg UNUSED, const char *path)
{
    return strcmp(path, "/s") == 0;
}

static inline void peer_start(void *arg UNUSED, struct grpc_stream *stream, const struct grpc_request *request)
{
    uint32_t id = (uint32_t)stream->id;
    struct peer_call *call = peer_call_of(id);
    MC_ASSERT(!call->is_started && !call->is_refused && id <= peer.last_stream_id);
    *call = (struct peer_call){.stream = stream, .is_started = true, .request_bytes = request->bytes};
    peer.newest_started_id = id > peer.newest_started_id ? id : peer.newest_started_id;
    grpc_stream_set_state(stream, call);
    if (strcmp(request->path, "/e") == 0)
        peer_finish(call, peer_respond(call, request->bytes % 4096) ? MCOMP_OK : MCOMP_RESOURCE_EXHAUSTED, NULL);
}

static inline void peer_receive(void *state, const uint8_t *message, size_t bytes)
{
    struct peer_call *call = state;
    MC_ASSERT(call->stream && !call->is_cancelled);
    call->received++;
    if (!message || !peer_respond(call, bytes))
        peer_finish(call, MCOMP_OK, NULL);
}

static inline void peer_drained(void *state)
{
    struct peer_call *call = state;
    MC_ASSERT(call->stream && !call->is_cancelled);
    call->drained++;
}

static inline void peer_cancelled(void *state)
{
    struct peer_call *call = state;
    MC_ASSERT(call->stream && !call->is_cancelled);
    call->is_cancelled = true;
    if (peer.finishes_on_cancel)
        peer_finish(call, MCOMP_CANCELLED, "cancelled");
}

/* ---- the client ---- */

static inline uint32_t peer_get_u32(const uint8_t *at)
{
    return (uint32_t)at[0] << 24 | (uint32_t)at[1] << 16 | (uint32_t)at[2] << 8 | at[3];
}

static inline void peer_record_frame(const uint8_t *frame, size_t bytes)
{
    uint32_t id = peer_get_u32(frame + 5);
    const uint8_t *payload = frame + 9;
    if (frame[3] == NGHTTP2_GOAWAY) {
        peer.goaways++;
        peer.last_stream_id = peer_get_u32(payload);
        peer.goaway_error = peer_get_u32(payload + 4);
        MC_ASSERT(peer.newest_started_id <= peer.last_stream_id);
    } else if (frame[3] == NGHTTP2_RST_STREAM) {
        peer_call_of(id)->is_reset = true;
        peer_call_of(id)->is_refused |= peer_get_u32(payload) == NGHTTP2_REFUSED_STREAM;
        MC_ASSERT(!peer_call_of(id)->is_refused || !peer_call_of(id)->is_started);
    } else if (frame[3] == NGHTTP2_HEADERS && frame[4] & NGHTTP2_FLAG_END_STREAM) {
        MC_ASSERT(!peer_call_of(id)->is_answered);
        peer_call_of(id)->is_answered = true;
    } else if (frame[3] == NGHTTP2_DATA) {
        peer_call_of(id)->response_bytes += bytes;
    } else if (frame[3] == NGHTTP2_PING && !(frame[4] & NGHTTP2_FLAG_ACK)) {
        peer.pings++;
    }
}

/** Runs the server, without reading its output. */
static inline void peer_run(void)
{
    for (int i = 0; i < 3; i++) {
        ev_timer_stop(peer.loop, &peer.server->timer);
        ev_run(peer.loop, EVRUN_NOWAIT);
    }
}

/** Runs the server and reads its output, until there is no more. */
static inline void peer_exchange(void)
{
    for (bool has_read = true; has_read;) {
        ssize_t n;
        has_read = false;
        peer_run();
        while ((n = recv(peer.fd, peer.in + peer.in_used, sizeof peer.in - peer.in_used, MSG_DONTWAIT)) > 0) {
            size_t at = 0, bytes;
            has_read = true;
            peer.in_used += (size_t)n;
            for (; peer.in_used - at >= 9 && peer.in_used - at >= 9 + (bytes = peer_get_u32(peer.in + at) >> 8);
                 at += 9 + bytes)
                peer_record_frame(peer.in + at, bytes);
            peer.in_used -= at;
            memmove(peer.in, peer.in + at, peer.in_used);
        }
        peer.is_closed |= n == 0 || errno != EAGAIN;
    }
}

static inline void peer_tick(unsigned ticks)
{
    while (ticks-- > 0)
        ev_invoke(peer.loop, &peer.server->timer, EV_TIMER);
}

/** Sends bytes. The server runs only if the socket is full. */
static inline void peer_send(const uint8_t *data, size_t bytes)
{
    for (size_t at = 0; at < bytes;) {
        ssize_t n = send(peer.fd, data + at, bytes - at, MSG_DONTWAIT | MSG_NOSIGNAL);
        if (n < 0 && errno != EAGAIN)
            return;
        if (n < 0)
            peer_exchange();
        else
            at += (size_t)n;
    }
}

static inline void peer_send_frame(uint8_t type, uint8_t flags, uint32_t id, const void *payload, size_t bytes)
{
    uint8_t frame[9 + PEER_FRAME_BYTES];
    uint32_t head = htonl((uint32_t)bytes << 8 | type), network_id = htonl(id);
    memcpy(frame, &head, 4);
    frame[4] = flags;
    memcpy(frame + 5, &network_id, 4);
    memcpy(frame + 9, payload, bytes);
    peer_send(frame, 9 + bytes);
}

static inline void peer_send_u32(uint8_t type, uint32_t id, uint32_t value)
{
    value = htonl(value);
    peer_send_frame(type, 0, id, &value, sizeof value);
}

/** Opens a stream to the method "/e", which answers at once, "/s", which takes a stream, or any other, which waits.
 *  `more` is further HPACK. */
static inline void peer_open(uint32_t id, char method, const uint8_t *more, uint8_t more_bytes)
{
    static const char fields[] = "\x04\x02/?\x83\x86\x01\x01h\x0f\x10\x10"
                                 "application/grpc";
    uint8_t block[sizeof fields + UINT8_MAX];
    memcpy(block, fields, sizeof fields);
    block[3] = (uint8_t)method;
    if (more_bytes > 0)
        memcpy(block + sizeof fields - 1, more, more_bytes);
    peer_send_frame(NGHTTP2_HEADERS, NGHTTP2_FLAG_END_HEADERS, id, block, sizeof fields - 1 + more_bytes);
}

/** Sends a prefix that announces `announced` bytes, and `bytes` of them. */
static inline void peer_send_message(uint32_t id, uint8_t flags, uint32_t announced, uint8_t bytes)
{
    uint8_t data[GRPC_PREFIX_BYTES + UINT8_MAX] = {0};
    announced = htonl(announced);
    memcpy(data + 1, &announced, sizeof announced);
    peer_send_frame(NGHTTP2_DATA, flags, id, data, GRPC_PREFIX_BYTES + bytes);
}

static inline void peer_call(uint32_t id, char method)
{
    peer_open(id, method, NULL, 0);
    peer_send_message(id, NGHTTP2_FLAG_END_STREAM, 3, 3);
}

static inline void peer_connect(uint64_t max_buffers, uint64_t idle_timeout_ns)
{
    const struct http2_options options = {
        .max_connections = 1,
        .max_buffers = max_buffers,
        .stall_timeout_ns = UINT64_C(3000000000),
        .idle_timeout_ns = idle_timeout_ns,
        .stats = &peer.stats,
        .service = {NULL, peer_takes_stream, peer_start, peer_receive, peer_drained, peer_cancelled}};
    int ends[2];
    memset(&peer, 0, offsetof(struct peer, calls) + peer.call_count * sizeof *peer.calls);
    peer.last_stream_id = INT32_MAX;
    peer.loop = ev_loop_new(EVBACKEND_POLL);
    peer.server = http2_server_create(peer.loop, &options);
    MC_ASSERT(peer.server && socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends) == 0);
    peer.fd = ends[0];
    http2_server_adopt(peer.server, channel_plain(ends[1]), (const uint8_t *)HTTP2_PREFACE, HTTP2_PREFACE_BYTES);
    peer_send_frame(NGHTTP2_SETTINGS, 0, 0, "", 0);
    peer_exchange();
    peer_send_frame(NGHTTP2_SETTINGS, NGHTTP2_FLAG_ACK, 0, "", 0);
}

/** Shuts the server down. It asserts that all memory has been returned. */
static inline void peer_disconnect(void)
{
    http2_server_close_all(peer.server);
    for (uint32_t i = 0; i < peer.call_count; i++) {
        MC_ASSERT(!peer.calls[i].stream || peer.calls[i].is_cancelled);
        if (peer.calls[i].stream)
            peer_finish(&peer.calls[i], MCOMP_UNAVAILABLE, "shut down");
    }
    peer_exchange();
    http2_server_free(peer.server);
    ev_loop_destroy(peer.loop);
    close(peer.fd);
}

#endif
