/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the gateway's transport. The input is a script for the client, the service and the timer, four bytes a step,
 * so that even random bytes get past nghttp2. lib/http2_peer.h has the assertions. */
#include "base/log.h"
#include "lib/http2_peer.h"
#include "server/gateway/http2/headers.h"

#define STEP_BYTES 4u
#define STEPS_MAX 4096u

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count);

struct step {
    uint8_t kind, a, b;
    uint32_t id; /* one of the newest streams */
    const uint8_t *rest;
    uint8_t rest_bytes;
};

static uint32_t next_id;

static void ignore_drained(void *arg UNUSED)
{
}

static void open_stream(const struct step *step, const uint8_t *more, uint8_t more_bytes)
{
    peer_open(next_id, "esw"[step->a % 3], more, more_bytes);
    next_id += 2;
}

static void run_client_step(const struct step *step)
{
    uint8_t timeout[32] = "\x00\x0cgrpc-timeout\x03",
            window[6] = {0, NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, 0, step->a % 4, step->b};
    uint8_t end = step->b & NGHTTP2_FLAG_END_STREAM;
    switch (step->kind % 10) {
    case 0:
        open_stream(step, NULL, 0);
        break;
    case 1:
        memcpy(timeout + 15,
               (uint8_t[]){(uint8_t)('0' + step->a % 11), (uint8_t)('0' + step->b % 2), (uint8_t)"HMSx"[step->b / 64]},
               3);
        open_stream(step, timeout, 18);
        break;
    case 2:
    case 3:
        open_stream(step, NULL, 0);
        peer_send_message(next_id - 2, step->a % 3 == 1 ? 0 : NGHTTP2_FLAG_END_STREAM, step->b, step->b);
        break;
    case 4:
        peer_send_message(step->id, end, step->a, step->a);
        break;
    case 5:
        peer_send_message(step->id, end, (uint32_t)step->a << step->b % 25, step->a / 2);
        break;
    case 6:
        peer_send_frame(NGHTTP2_DATA, end, step->id, step->rest, step->rest_bytes % (step->a % 16 + 1));
        break;
    case 7:
        peer_send_u32(NGHTTP2_RST_STREAM, step->id, NGHTTP2_CANCEL);
        break;
    case 8:
        peer_send_u32(NGHTTP2_WINDOW_UPDATE, step->a % 2 ? 0 : step->id, 1 + step->b * 4096u);
        break;
    default:
        peer_send_frame(NGHTTP2_SETTINGS, 0, 0, window, sizeof window);
        break;
    }
}

static void run_service_step(const struct step *step)
{
    struct peer_call *call = peer_call_of(step->id);
    char message[UINT8_MAX + 1] = "";
    if (!call->stream)
        return;
    memcpy(message, step->rest, step->rest_bytes);
    switch (step->kind % 5) {
    case 0:
        peer_finish(call, (enum mcomp_status)(step->a % 17), message);
        break;
    case 1:
        (void)!grpc_stream_charge(call->stream, step->a * 512u);
        break;
    case 2:
        if (grpc_stream_reserve(call->stream, step->a * 1024u + 16))
            MC_ASSERT(peer_respond(call, step->a * 1024u));
        break;
    default:
        (void)peer_respond(call, (size_t)step->a << step->b % 12);
        break;
    }
}

/** Runs a step that is likely to end the connection. */
static void run_rare_step(const struct step *step)
{
    switch (step->a % 8) {
    case 0:
        http2_server_drain(peer.server, ignore_drained, NULL);
        break;
    case 1:
        open_stream(step, step->rest, step->rest_bytes < step->b ? step->rest_bytes : step->b);
        break;
    case 2:
        peer_send_frame(step->b % 11, step->b / 8, step->b % 2 ? step->id : 0, step->rest, step->rest_bytes % 16);
        break;
    case 3:
        peer_send_frame(NGHTTP2_PING, step->b % 2, 0, "12345678", 8);
        break;
    case 4:
        peer_send_frame(NGHTTP2_HEADERS, NGHTTP2_FLAG_END_HEADERS | NGHTTP2_FLAG_END_STREAM, step->id, "", 0);
        break;
    default:
        peer.finishes_on_cancel = !peer.finishes_on_cancel;
        break;
    }
}

static void check_header_formats(const uint8_t *bytes, size_t count)
{
    char *text = strndup((const char *)bytes, count), encoded[GRPC_STATUS_TEXT_BYTES];
    uint32_t timeout_ms = 0;
    size_t length = grpc_encode_status_text(encoded, text);
    MC_ASSERT(length == strlen(encoded) && nghttp2_check_header_value_rfc9113((const uint8_t *)encoded, length));
    MC_ASSERT(!grpc_parse_timeout(bytes, count, &timeout_ms) || timeout_ms <= GRPC_TIMEOUT_MS_MAX);
    (void)grpc_is_content_type(bytes, count);
    free(text);
}

static void check_refusal(const uint8_t *bytes, size_t count)
{
    int ends[2];
    MC_ASSERT(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends) == 0);
    struct channel channel = channel_plain(ends[0]);
    char *reason = strndup((const char *)bytes, count);
    struct http2_refusal *refusal = refusal_start(&channel, MCOMP_UNAUTHENTICATED, reason);
    if (refusal_process(refusal, &channel, bytes, count / 2) &&
        refusal_process(refusal, &channel, bytes + count / 2, count - count / 2))
        refusal_send_goaway(refusal, &channel);
    free(refusal);
    free(reason);
    channel_close(&channel);
    close(ends[1]);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count)
{
    struct err err;
    if (count == 0 || log_open("fuzz", LOG_ERROR, NULL, &err) != MCOMP_OK)
        return 0;
    check_header_formats(bytes, count);
    check_refusal(bytes, count);
    peer_connect(bytes[0] % 2 ? 256u << 10 : 16u << 20, bytes[0] & 2 ? 1000000000u : 0);
    next_id = 1;
    for (size_t at = 0; at + STEP_BYTES <= count && at < STEPS_MAX * STEP_BYTES && !peer.is_closed; at += STEP_BYTES) {
        uint32_t back = 2 + 2 * (bytes[at + 1] % 6u);
        size_t rest = count - at - STEP_BYTES;
        const struct step step = {.kind = bytes[at],
                                  .a = bytes[at + 2],
                                  .b = bytes[at + 3],
                                  .id = next_id > back ? next_id - back : 1,
                                  .rest = bytes + at + STEP_BYTES,
                                  .rest_bytes = rest < UINT8_MAX ? (uint8_t)rest : UINT8_MAX};
        if (next_id == 1)
            open_stream(&step, NULL, 0);
        else if (step.kind < 120)
            run_client_step(&step);
        else if (step.kind < 190)
            run_service_step(&step);
        else if (step.kind < 220)
            peer_run();
        else if (step.kind < 245)
            peer_exchange();
        else if (step.kind < 254)
            peer_tick(step.a % 8);
        else
            run_rare_step(&step);
    }
    peer_disconnect();
    return 0;
}
