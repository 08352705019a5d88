/* SPDX-License-Identifier: Apache-2.0 */
/** When a record sender sends a confirmation request at once, and when it waits for an acknowledgement. The test runs
 *  the sender's loop and sets its clock, so each round trip takes exactly as long as the test says. */
#include "follower.h"

#include <stdio.h>
#include <stdlib.h>

#include "backup_peer.h"
#include "base/clock.h"
#include "server/recovery/saved_table.h"
#include "server/replication/comparer.h"
#include "server/replication/record_sender.h"
#include "server/request/feed.h"

#define FAST_NS UINT64_C(30000)
#define SLOW_NS UINT64_C(1000000)

struct env {
    struct fixture *fixture;
    struct segment *copy;
    struct config config;
    struct config_node node[3];
    struct peer peer;
    struct feed *feed;
    struct ev_loop *loop;
    struct record_sender sender;
    uint64_t requested, confirmed; /* numbers of confirmation requests */
};

static _Atomic uint64_t now_ns = UINT64_C(1000000000000);

int __real_clock_gettime(clockid_t clock, struct timespec *now);
int __wrap_clock_gettime(clockid_t clock, struct timespec *now);

int __wrap_clock_gettime(clockid_t clock, struct timespec *now)
{
    if (clock != CLOCK_MONOTONIC)
        return __real_clock_gettime(clock, now);
    *now = clock_timespec(now_ns);
    return 0;
}

static enum mcomp_status handshake_cb(void *arg, struct err *err UNUSED)
{
    struct env *env = arg;
    record_sender_seek(&env->sender, 0, false);
    return MCOMP_OK;
}

static void ack_cb(void *arg, uint64_t confirmation)
{
    struct env *env = arg;
    env->confirmed = confirmation;
}

static void lost_cb(void *arg UNUSED, const struct err *err UNUSED)
{
}

/** Lets the messages in flight take this long, and receives their acknowledgements. */
static void finish_round_trip(struct env *env, uint64_t ns)
{
    now_ns += ns;
    while (record_sender_is_waiting(&env->sender))
        ev_run(env->loop, EVRUN_ONCE);
    assert_int_equal(record_sender_state(&env->sender), DIAL_OPEN);
}

static void connect_sender(struct env *env, uint64_t round_trip_ns)
{
    const struct council_row row = {.entry = 5, .primary_epoch = FOLLOWER_EPOCH, .side = COUNCIL_HOME};
    assert_true(record_sender_connect(&env->sender, &row));
    finish_round_trip(env, round_trip_ns);
}

/** Requests `count` confirmations, one after the other, and returns how many of them were sent at once. Their
 *  acknowledgements then arrive after `round_trip_ns`. */
static uint64_t count_sent_at_once(struct env *env, uint32_t count, uint64_t round_trip_ns)
{
    uint64_t before = env->requested;
    for (uint32_t i = 0; i < count; i++)
        (void)record_sender_send_inline(&env->sender, ++env->requested, false);
    finish_round_trip(env, round_trip_ns);
    return env->confirmed - before;
}

static int setup(void **state)
{
    struct env *env = calloc(1, sizeof *env);
    struct err err;
    if (fixture_setup_open((void **)&env->fixture) != 0)
        return -1;
    struct segment_options options = env->fixture->options;
    options.second = options.copies = options.follow = true;
    options.redo_bytes = changes_record_max(FIXTURE_REDO_BYTES);
    assert_int_equal(segment_open(&env->copy, &options, &err), MCOMP_OK);
    peer_open(&env->peer, env->copy);
    peer_start(&env->peer);
    env->config.nodes = 3;
    env->config.node = env->node;
    env->config.segment_size = FIXTURE_BYTES;
    env->config.copies = 2;
    struct config_endpoint *partner = &env->node[1].second_address;
    *partner = (struct config_endpoint){.host = "127.0.0.1", .port = env->peer.port};
    snprintf(partner->text, sizeof partner->text, "127.0.0.1:%u", env->peer.port);
    env->sender = (struct record_sender){.config = &env->config,
                                         .node = 1,
                                         .side = COUNCIL_HOME,
                                         .segment = env->fixture->segment,
                                         .on_handshake = handshake_cb,
                                         .on_ack = ack_cb,
                                         .on_lost = lost_cb,
                                         .arg = env};
    const struct feed_options feed = {.config = &env->config, .segment = env->fixture->segment};
    assert_int_equal(feed_open(&env->feed, &feed, &err), MCOMP_OK);
    const struct comparer_options comparer = {.segment = env->fixture->segment, .feed = env->feed};
    assert_int_equal(comparer_open(&env->sender.comparer, &comparer, &err), MCOMP_OK);
    env->loop = ev_loop_new(EVFLAG_AUTO);
    assert_int_equal(record_sender_open(&env->sender, env->loop, &err), MCOMP_OK);
    *state = env;
    return 0;
}

static int teardown(void **state)
{
    struct env *env = *state;
    struct fixture *fixture = env->fixture;
    struct err err;
    record_sender_close(&env->sender);
    ev_loop_destroy(env->loop);
    comparer_free(env->sender.comparer);
    feed_close(env->feed);
    peer_close(&env->peer);
    segment_close(env->copy);
    free(env);
    return segment_remove(fixture->grid, fixture->options.node | SEGMENT_SECOND, &err) |
           fixture_teardown((void **)&fixture);
}

static void slow_link_sends_concurrent_requests_at_once(void **state)
{
    struct env *env = *state;
    connect_sender(env, SLOW_NS);
    assert_int_equal(count_sent_at_once(env, 4, SLOW_NS), 4);
    assert_int_equal(count_sent_at_once(env, 100, SLOW_NS), 11); /* one, and another for each 100 us */
}

static void very_slow_link_keeps_the_limit_of_messages(void **state)
{
    struct env *env = *state;
    connect_sender(env, 100 * SLOW_NS);
    assert_int_equal(count_sent_at_once(env, 100, SLOW_NS), SENDER_IN_FLIGHT_MAX);
}

/* Neither the time for connecting nor a stall of the backup makes a link count as slow. */
static void fast_link_lets_requests_share_a_message(void **state)
{
    struct env *env = *state;
    connect_sender(env, SLOW_NS);
    assert_int_equal(count_sent_at_once(env, 1, FAST_NS), 1);
    assert_int_equal(count_sent_at_once(env, 4, 100 * SLOW_NS), 1);
    assert_int_equal(count_sent_at_once(env, 4, FAST_NS), 1);
}

static void new_connection_is_measured_again(void **state)
{
    struct env *env = *state;
    connect_sender(env, FAST_NS);
    record_sender_disconnect(&env->sender, "the partner has moved");
    connect_sender(env, SLOW_NS);
    assert_int_equal(count_sent_at_once(env, 4, SLOW_NS), 4);
}

static void name_table_arrives_before_the_next_confirmation(void **state)
{
    static uint8_t table[600000]; /* several messages */
    struct env *env = *state;
    size_t length;
    for (size_t i = 0; i < sizeof table; i++)
        table[i] = (uint8_t)(i % 251);
    connect_sender(env, FAST_NS);
    saved_table_write_bytes(env->fixture->segment, 7, 0, table, sizeof table);
    assert_false(record_sender_has_delivered_names(&env->sender));
    (void)record_sender_send(&env->sender, 1);
    while (env->confirmed == 0)
        ev_run(env->loop, EVRUN_ONCE);
    assert_true(record_sender_has_delivered_names(&env->sender));
    assert_int_equal(segment_names_version(env->copy), 7);
    uint8_t *received = saved_table_read_bytes(env->copy, &length);
    assert_int_equal(length, sizeof table);
    assert_memory_equal(received, table, length);
    free(received);

    saved_table_remove(env->fixture->segment);
    (void)record_sender_send(&env->sender, 2);
    finish_round_trip(env, FAST_NS);
    assert_int_equal(segment_names_version(env->copy), 0);
    assert_null(saved_table_read_bytes(env->copy, &length));
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(slow_link_sends_concurrent_requests_at_once),     TEST(very_slow_link_keeps_the_limit_of_messages),
        TEST(fast_link_lets_requests_share_a_message),         TEST(new_connection_is_measured_again),
        TEST(name_table_arrives_before_the_next_confirmation),
    };
    return cmocka_run_group_tests_name("server-record-sender", tests, NULL, NULL);
}
