/* SPDX-License-Identifier: Apache-2.0 */
/** Tells a client why its connection is refused.
 *
 *  After SETTINGS and GOAWAY alone, stock clients would reconnect without a pause, and their calls would never fail. So
 *  the calls of a refused connection are failed for a moment, before the GOAWAY. That takes only the frame headers, and
 *  a client without a valid certificate never reaches nghttp2. */
#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "server/gateway/http2/headers.h"
#include "server/gateway/http2/internal.h"

#define STREAM_ID_MASK 0x7fffffffu
#define HPACK_PREFIX_MAX 127u

struct http2_refusal {
    enum mcomp_status code;
    char reason[ERR_TEXT_BYTES];
    bool has_settings;
    uint32_t last_stream_id;
    size_t skip; /* input before the next frame header */
    uint8_t header[HTTP2_FRAME_HEADER_BYTES];
    size_t header_used;
    size_t trailer_bytes;
    uint8_t trailers[GRPC_STATUS_TEXT_BYTES + 128]; /* HPACK */
};

/** Returns false unless the socket takes the whole frame. */
static bool send_frame(struct channel *channel, uint8_t type, uint8_t flags, uint32_t id, const void *payload,
                       size_t bytes)
{
    uint8_t header[HTTP2_FRAME_HEADER_BYTES] = {0, (uint8_t)(bytes >> 8), (uint8_t)bytes, type, flags};
    const struct iovec parts[] = {{header, sizeof header}, {(void *)payload, bytes}};
    id = htonl(id);
    memcpy(header + 5, &id, sizeof id);
    return channel_send(channel, parts, 2) == (ssize_t)(sizeof header + bytes);
}

static void send_goaway(struct channel *channel, uint32_t last_stream_id, enum mcomp_status code, const char *reason)
{
    struct {
        uint32_t last_stream_id, error_code;
        char reason[ERR_TEXT_BYTES];
    } payload = {htonl(last_stream_id), htonl(http2_refusal_code(code)), ""};
    size_t bytes = strnlen(reason, sizeof payload.reason);
    memcpy(payload.reason, reason, bytes);
    (void)send_frame(channel, NGHTTP2_GOAWAY, NGHTTP2_FLAG_NONE, 0, &payload, 2 * sizeof(uint32_t) + bytes);
}

void http2_send_refusal(struct channel *channel, enum mcomp_status code, const char *reason)
{
    send_goaway(channel, 0, code, reason);
}

static void add_string(struct http2_refusal *refusal, const char *text)
{
    uint8_t *at = refusal->trailers + refusal->trailer_bytes;
    size_t bytes = strlen(text);
    *at++ = (uint8_t)MIN(bytes, HPACK_PREFIX_MAX);
    if (bytes >= HPACK_PREFIX_MAX) {
        size_t rest = bytes - HPACK_PREFIX_MAX;
        for (; rest >= 0x80; rest >>= 7)
            *at++ = (uint8_t)(rest | 0x80);
        *at++ = (uint8_t)rest;
    }
    refusal->trailer_bytes = (size_t)((uint8_t *)mempcpy(at, text, bytes) - refusal->trailers);
}

static void add_field(struct http2_refusal *refusal, const char *name, const char *value)
{
    refusal->trailers[refusal->trailer_bytes++] = 0; /* a literal that is not indexed */
    add_string(refusal, name);
    add_string(refusal, value);
}

struct http2_refusal *refusal_start(struct channel *channel, enum mcomp_status code, const char *reason)
{
    char status[12], text[GRPC_STATUS_TEXT_BYTES];
    struct http2_refusal *refusal = malloc(sizeof *refusal);
    if (!refusal)
        return NULL;
    *refusal = (struct http2_refusal){.code = code, .skip = HTTP2_PREFACE_BYTES};
    snprintf(refusal->reason, sizeof refusal->reason, "%s", reason);
    snprintf(status, sizeof status, "%d", (int)code);
    grpc_encode_status_text(text, reason);
    add_field(refusal, ":status", "200");
    add_field(refusal, "content-type", "application/grpc");
    add_field(refusal, "grpc-status", status);
    add_field(refusal, "grpc-message", text);
    add_field(refusal, "mcomp-outcome", "not-applied");
    (void)send_frame(channel, NGHTTP2_SETTINGS, NGHTTP2_FLAG_NONE, 0, "", 0); /* a new socket has space */
    return refusal;
}

/** Answers the frame whose header is complete. Only the first SETTINGS and a limited number of calls get an answer, so
 *  input cannot cause much work. */
static bool answer_frame(struct http2_refusal *refusal, struct channel *channel)
{
    const uint8_t *header = refusal->header;
    uint32_t id;
    memcpy(&id, header + 5, sizeof id);
    id = ntohl(id) & STREAM_ID_MASK;
    refusal->skip = (size_t)header[0] << 16 | (size_t)header[1] << 8 | header[2];
    refusal->header_used = 0;
    if (header[3] == NGHTTP2_SETTINGS && !refusal->has_settings) {
        refusal->has_settings = true;
        return send_frame(channel, NGHTTP2_SETTINGS, NGHTTP2_FLAG_ACK, 0, "", 0);
    }
    if (header[3] != NGHTTP2_HEADERS || id <= refusal->last_stream_id || id > 2 * HTTP2_STREAMS_MAX)
        return true;
    refusal->last_stream_id = id;
    return send_frame(channel, NGHTTP2_HEADERS, NGHTTP2_FLAG_END_HEADERS | NGHTTP2_FLAG_END_STREAM, id,
                      refusal->trailers, refusal->trailer_bytes);
}

bool refusal_process(struct http2_refusal *refusal, struct channel *channel, const uint8_t *input, size_t bytes)
{
    for (size_t at = 0; at < bytes;) {
        size_t skipped = MIN(refusal->skip, bytes - at);
        refusal->skip -= skipped;
        at += skipped;
        if (at < bytes)
            refusal->header[refusal->header_used++] = input[at++];
        if (refusal->header_used == sizeof refusal->header && !answer_frame(refusal, channel))
            return false;
    }
    return true;
}

void refusal_send_goaway(const struct http2_refusal *refusal, struct channel *channel)
{
    send_goaway(channel, refusal->last_stream_id, refusal->code, refusal->reason);
}
