/* SPDX-License-Identifier: Apache-2.0 */
/* The rules of the gateway's transport that depend on the exact order of events. */
/* clang-format off: cmocka.h needs these before it */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
/* clang-format on */

#include "lib/http2_peer.h"
#include "server/gateway/http2/headers.h"

#define MIB (1u << 20)
#define STALL_TICKS (3000u / TICK_MS)

static int connect_peer(void **state UNUSED)
{
    peer_connect(16 * MIB, 0);
    return 0;
}

static int disconnect_peer(void **state UNUSED)
{
    peer_disconnect();
    return 0;
}

static void count_call(void *arg)
{
    ++*(int *)arg;
}

/* ---- formats ---- */

static int64_t parse_timeout(const char *text)
{
    uint32_t timeout_ms;
    return grpc_parse_timeout((const uint8_t *)text, strlen(text), &timeout_ms) ? (int64_t)timeout_ms : -1;
}

static void timeouts_are_rounded_up_and_capped(void **state UNUSED)
{
    static const struct {
        const char *text;
        int64_t ms;
    } cases[] = {
        {"2H", 7200000},     {"3M", 180000},           {"4S", 4000}, {"5m", 5}, {"1001u", 2}, {"1n", 1},  {"0n", 0},
        {"100000000n", 100}, {"99999999H", INT32_MAX}, {"", -1},     {"S", -1}, {"5", -1},    {"5s", -1}, {"-5S", -1},
        {"1.5S", -1},        {"1234567890S", -1}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        assert_int_equal(parse_timeout(cases[i].text), cases[i].ms);
}

static void status_text_is_percent_encoded(void **state UNUSED)
{
    char encoded[GRPC_STATUS_TEXT_BYTES], text[3001] = "";
    grpc_encode_status_text(encoded, " 5% of \"\xc3\xa4\"\n\xff\x7f ");
    assert_string_equal(encoded, "%205%25 of \"%C3%A4\"%0A?%7F%20");
    for (size_t at = 0; at < sizeof text - 1; at += 3)
        memcpy(text + at, "\xe2\x82\xac", 4);
    assert_int_equal(grpc_encode_status_text(encoded, text), (GRPC_STATUS_TEXT_BYTES - 1) / 9 * 9);
}

/* ---- streams ---- */

static void a_cancelled_call_counts_until_it_has_ended(void **state UNUSED)
{
    const uint32_t extra = 2 * HTTP2_STREAMS_MAX + 1;
    for (uint32_t id = 1; id < extra; id += 2)
        peer_call(id, 'w');
    peer_send_u32(NGHTTP2_RST_STREAM, 1, NGHTTP2_CANCEL);
    peer_call(extra, 'e');
    peer_exchange();
    assert_true(peer_call_of(1)->is_cancelled && peer_call_of(extra - 2)->is_started);
    assert_false(peer_call_of(extra)->is_started || peer_call_of(extra)->is_answered || peer_call_of(extra)->is_reset);
    peer_finish(peer_call_of(1), MCOMP_CANCELLED, NULL);
    peer_exchange();
    assert_true(peer_call_of(extra)->is_started && peer_call_of(extra)->is_answered);
    assert_false(peer_call_of(1)->is_answered);
}

static void a_message_may_arrive_byte_by_byte(void **state UNUSED)
{
    peer_open(1, 'w', NULL, 0);
    for (const char *at = "\0\0\0\0\2ab", *end = at + 7; at < end; at++) {
        peer_send_frame(NGHTTP2_DATA, 0, 1, at, 1);
        peer_exchange();
    }
    assert_false(peer_call_of(1)->is_started);
    peer_send_frame(NGHTTP2_DATA, NGHTTP2_FLAG_END_STREAM, 1, "", 0);
    peer_exchange();
    assert_int_equal(peer_call_of(1)->request_bytes, 2);
}

static void a_stream_of_responses_follows_flow_control(void **state UNUSED)
{
    const struct peer_call *call = peer_call_of(1);
    peer_call(1, 'w');
    peer_exchange();
    assert_true(peer_respond(call, MIB));
    peer_exchange();
    assert_int_equal(call->response_bytes, NGHTTP2_INITIAL_WINDOW_SIZE);
    assert_int_equal(call->drained, 0);
    peer_send_u32(NGHTTP2_WINDOW_UPDATE, 0, MIB);
    peer_send_u32(NGHTTP2_WINDOW_UPDATE, 1, MIB);
    peer_exchange();
    assert_int_equal(call->response_bytes, GRPC_PREFIX_BYTES + 4 + MIB);
    assert_int_equal(call->drained, 1);
    peer_tick(2 * STALL_TICKS); /* a call without output does not stall */
    peer_finish(peer_call_of(1), MCOMP_OK, NULL);
    peer_exchange();
    assert_true(call->is_answered && !call->is_reset);
}

static void an_unread_response_is_dropped_after_stall_timeout(void **state UNUSED)
{
    peer_call(1, 'w');
    peer_exchange();
    assert_true(peer_respond(peer_call_of(1), MIB));
    peer_exchange();
    peer_tick(STALL_TICKS);
    assert_false(peer_call_of(1)->is_cancelled);
    peer_tick(1);
    peer_exchange();
    assert_true(peer_call_of(1)->is_cancelled && peer_call_of(1)->is_reset && !peer.is_closed);
    assert_in_range(stat_get(&peer.stats.buffer_bytes), 1, 4096);
}

static void a_reservation_outlasts_a_shortage(void **state UNUSED)
{
    peer_call(1, 'w');
    peer_call(3, 'w');
    peer_exchange();
    assert_true(grpc_stream_reserve(peer_call_of(1)->stream, MIB + 4));
    for (size_t bytes = MIB; bytes > 0; bytes /= 2)
        while (grpc_stream_charge(peer_call_of(3)->stream, bytes)) {
        }
    assert_false(peer_respond(peer_call_of(3), 2048));
    assert_true(peer_respond(peer_call_of(3), 1000));
    assert_true(peer_respond(peer_call_of(1), MIB));
}

static void only_stalled_requests_lose_their_memory(void **state UNUSED)
{
    for (uint32_t id = 1; id <= 5; id += 2) {
        peer_open(id, 'w', NULL, 0);
        peer_send_message(id, 0, GRPC_MESSAGE_BYTES_MAX, 1);
    }
    peer_call(7, 'w');
    peer_exchange();
    assert_false(grpc_stream_charge(peer_call_of(7)->stream, 8 * MIB));
    peer_tick(4);
    peer_send_frame(NGHTTP2_DATA, 0, 1, "x", 1);
    peer_exchange();
    assert_true(grpc_stream_charge(peer_call_of(7)->stream, 8 * MIB));
    peer_exchange();
    assert_true(!peer_call_of(1)->is_answered && peer_call_of(3)->is_answered && peer_call_of(5)->is_answered);
}

static void a_busy_user_leaves_others_their_polls_and_slow_requests(void **state UNUSED)
{
    struct http2_share share = {0};
    struct http2_connection connection = {.server = peer.server, .share = &share};
    struct grpc_stream busy = {.connection = &connection};
    peer_call(1, 'w');
    peer_open(3, 'w', NULL, 0);
    peer_send_message(3, 0, 1000, 1);
    peer_exchange();
    peer_tick(4);
    for (size_t bytes = MIB; bytes > 0; bytes /= 2)
        while (grpc_stream_charge(&busy, bytes)) {
        }
    peer_exchange();
    assert_false(grpc_stream_has_headroom(&busy));
    assert_true(grpc_stream_has_headroom(peer_call_of(1)->stream));
    assert_false(peer_call_of(3)->is_answered);
    share_subtract(&connection, busy.charged);
}

static void a_rejection_waits_while_the_client_is_sending(void **state UNUSED)
{
    for (uint32_t id = 1; id <= 3; id += 2) {
        peer_open(id, 'w', NULL, 0);
        peer_send_message(id, 0, 5 * MIB, 1);
    }
    for (unsigned i = 0; i < 2 * STALL_TICKS; i++) {
        peer_send_frame(NGHTTP2_DATA, 0, 1, "x", 1);
        peer_exchange();
        peer_tick(1);
    }
    assert_false(peer_call_of(1)->is_answered);
    assert_true(peer_call_of(3)->is_answered && peer_call_of(3)->is_reset);
    peer_send_frame(NGHTTP2_DATA, NGHTTP2_FLAG_END_STREAM, 1, "x", 1);
    peer_exchange();
    assert_true(peer_call_of(1)->is_answered && !peer_call_of(1)->is_reset && !peer_call_of(1)->is_started);
}

static void late_data_for_a_rejected_call_keeps_the_connection(void **state UNUSED)
{
    peer_open(1, 's', NULL, 0);
    peer_send_message(1, 0, MIB, 1);
    peer_exchange();
    assert_true(peer_call_of(1)->is_reset);
    for (int i = 0; i < 4096; i++)
        peer_send_frame(NGHTTP2_DATA, 0, 1, "x", 1);
    peer_call(3, 'e');
    peer_exchange();
    assert_true(peer_call_of(3)->is_answered && peer.goaways == 0);
}

/* ---- GOAWAY ---- */

static void shutdown_takes_two_steps(void **state UNUSED)
{
    static int drained;
    http2_server_drain(peer.server, count_call, &drained);
    peer_exchange();
    assert_true(peer.goaways == 1 && peer.last_stream_id == INT32_MAX && peer.pings == 1);
    peer_call(1, 'w'); /* was already on its way */
    peer_send_frame(NGHTTP2_PING, NGHTTP2_FLAG_ACK, 0, "\0\0\0\0\0\0\0", 8);
    peer_exchange();
    assert_true(peer.goaways == 2 && peer.last_stream_id == 1 && drained == 0);
    peer_finish(peer_call_of(1), MCOMP_OK, NULL);
    peer_exchange();
    peer_tick(1);
    peer_exchange();
    assert_true(peer_call_of(1)->is_answered && peer.is_closed && drained == 1);
}

static void no_call_starts_while_the_final_goaway_waits_for_the_socket(void **state UNUSED)
{
    static int drained;
    peer_send_u32(NGHTTP2_WINDOW_UPDATE, 0, 16 * MIB);
    peer_call(1, 'w');
    peer_send_u32(NGHTTP2_WINDOW_UPDATE, 1, 16 * MIB);
    peer_exchange();
    for (int i = 0; i < 8; i++)
        assert_true(peer_respond(peer_call_of(1), MIB));
    peer_run();
    http2_server_drain(peer.server, count_call, &drained);
    peer_tick(2);
    peer_call(3, 'w');
    peer_run();
    peer_exchange();
    assert_int_equal(peer.last_stream_id, 1);
    assert_false(peer_call_of(3)->is_started);
}

static void a_burst_of_resets_is_allowed_and_a_flood_is_not(void **state UNUSED)
{
    uint32_t id = 1;
    peer.finishes_on_cancel = true;
    for (; id < 2 * HTTP2_RESETS_BURST; id += 2) {
        peer_call(id, 'w');
        peer_send_u32(NGHTTP2_RST_STREAM, id, NGHTTP2_CANCEL);
    }
    peer_exchange();
    assert_int_equal(peer.goaways, 0);
    /* as after a flood, however slow this machine is */
    TAILQ_FIRST(&peer.server->connections)->resets_paid_ns += UINT64_C(3600000000000);
    peer_call(id, 'w');
    peer_send_u32(NGHTTP2_RST_STREAM, id - 2, NGHTTP2_CANCEL);
    peer_call(id + 2, 'w');
    peer_exchange();
    assert_true(peer.goaways == 1 && peer.last_stream_id == id && peer.goaway_error == NGHTTP2_ENHANCE_YOUR_CALM);
    assert_true(peer_call_of(id)->is_started && !peer_call_of(id)->is_cancelled && !peer_call_of(id + 2)->is_started);
}

static void idle_timeout_applies_only_without_streams(void **state UNUSED)
{
    peer_connect(16 * MIB, 1000000000u);
    peer_call(1, 'w');
    peer_exchange();
    peer_tick(100);
    peer_finish(peer_call_of(1), MCOMP_OK, NULL);
    peer_exchange();
    peer_tick(1000 / TICK_MS);
    peer_exchange();
    assert_int_equal(peer.goaways, 0);
    for (int i = 0; i < 3; i++) {
        peer_tick(1);
        peer_exchange();
    }
    assert_true(peer.goaways == 2 && peer.goaway_error == NGHTTP2_NO_ERROR && peer.is_closed);
}

static void requests_from_a_long_pause_are_dropped(void **state UNUSED)
{
    for (unsigned ticks = 0; ticks < 2; ticks++) { /* either the timer or the socket may be served first */
        peer_connect(16 * MIB, 0);
        uint64_t *ticked_ns = &TAILQ_FIRST(&peer.server->connections)->ticked_ns;
        for (int i = 0; i < 5; i++) { /* short pauses do not add up */
            *ticked_ns -= PAUSE_NS_MAX / 4;
            peer_tick(1);
        }
        peer_call(1, 'e');
        peer_exchange();
        assert_true(peer_call_of(1)->is_answered);
        peer_call(3, 'e');
        *ticked_ns -= PAUSE_NS_MAX;
        peer_tick(ticks);
        peer_exchange();
        assert_true(peer.is_closed && !peer_call_of(3)->is_started);
        peer_disconnect();
    }
}

#define PEER_TEST(name) cmocka_unit_test_setup_teardown(name, connect_peer, disconnect_peer)

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(timeouts_are_rounded_up_and_capped),
        cmocka_unit_test(status_text_is_percent_encoded),
        PEER_TEST(a_cancelled_call_counts_until_it_has_ended),
        PEER_TEST(a_message_may_arrive_byte_by_byte),
        PEER_TEST(a_stream_of_responses_follows_flow_control),
        PEER_TEST(an_unread_response_is_dropped_after_stall_timeout),
        PEER_TEST(a_reservation_outlasts_a_shortage),
        PEER_TEST(only_stalled_requests_lose_their_memory),
        PEER_TEST(a_busy_user_leaves_others_their_polls_and_slow_requests),
        PEER_TEST(a_rejection_waits_while_the_client_is_sending),
        PEER_TEST(late_data_for_a_rejected_call_keeps_the_connection),
        PEER_TEST(shutdown_takes_two_steps),
        PEER_TEST(no_call_starts_while_the_final_goaway_waits_for_the_socket),
        PEER_TEST(a_burst_of_resets_is_allowed_and_a_flood_is_not),
        cmocka_unit_test_teardown(idle_timeout_applies_only_without_streams, disconnect_peer),
        cmocka_unit_test(requests_from_a_long_pause_are_dropped),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
