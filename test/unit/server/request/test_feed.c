/* SPDX-License-Identifier: Apache-2.0 */
/** The feed: receivers of change records, and replies that wait for them.
 *
 *  This file includes feed.c with a preemption point before each atomic operation, where a test can run another
 *  thread's actions. The tests try every point at which a receiver can start or stop being awaited while a reply is
 *  checking whether it may be sent. */
#include "fixture.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "config/config.h"
#include "server/request/feed.h"
#include "storage/segment/changes/changes.h"

static void preemption_point(void);

#undef atomic_load
#undef atomic_store
#undef atomic_fetch_add
#define atomic_load(object)                                 \
    ({                                                      \
        preemption_point();                                 \
        atomic_load_explicit(object, memory_order_seq_cst); \
    })
#define atomic_store(object, value)                                 \
    ({                                                              \
        preemption_point();                                         \
        atomic_store_explicit(object, value, memory_order_seq_cst); \
    })
#define atomic_fetch_add(object, value)                                 \
    ({                                                                  \
        preemption_point();                                             \
        atomic_fetch_add_explicit(object, value, memory_order_seq_cst); \
    })
#include "server/request/feed.c" /* NOLINT: the code under test, with the names above */
#undef atomic_load
#undef atomic_store
#undef atomic_fetch_add
#define atomic_load(object) atomic_load_explicit(object, memory_order_seq_cst)
#define atomic_store(object, value) atomic_store_explicit(object, value, memory_order_seq_cst)

#define POINTS_MAX 40u /* more preemption points than any feed function passes */

struct env {
    struct receiver partner; /* must be first: callbacks cast it to struct env */
    struct receiver journal;
    struct fixture *fixture;
    struct config config;
    struct feed *feed;
    uint32_t wakeups;       /* number of times the partner was woken */
    uint32_t confirmations; /* number of calls to confirmed_cb() */
};

/* Actions of a simulated second thread, which run at chosen preemption points. */
static struct {
    uint32_t passed; /* number of points passed so far */
    uint32_t at[2];  /* the point at which each action runs, or UINT32_MAX for never */
    void (*act[2])(struct env *env);
    struct env *env;
} other;

static void preemption_point(void)
{
    uint32_t here = other.passed++;
    for (uint32_t i = 0; i < 2; i++) {
        if (!other.act[i] || other.at[i] != here)
            continue;
        void (*act)(struct env *) = other.act[i];
        other.act[i] = NULL;
        act(other.env); /* the action's own points count too, so the second action may run inside it */
    }
}

static void inject_actions(struct env *env, uint32_t first, void (*act)(struct env *), uint32_t second,
                           void (*then)(struct env *))
{
    other.passed = 0;
    other.at[0] = first;
    other.at[1] = second;
    other.act[0] = act;
    other.act[1] = then;
    other.env = env;
}

/** Runs the injected actions that have not run yet. */
static void run_remaining_actions(struct env *env)
{
    for (uint32_t i = 0; i < 2; i++) {
        void (*act)(struct env *) = other.act[i];
        other.act[i] = NULL;
        if (act)
            act(env);
    }
}

/* ---- setup and teardown ---- */

static void wake_partner(struct receiver *receiver, bool spins)
{
    struct env *env = (struct env *)receiver;
    (void)spins;
    env->wakeups++;
}

static void wake_journal(struct receiver *receiver, bool spins)
{
    (void)receiver;
    (void)spins;
}

static void confirmed_cb(void *arg)
{
    struct env *env = arg;
    env->confirmations++;
}

static int setup(void **state)
{
    struct env *env = calloc(1, sizeof *env);
    struct err err;
    memset(&other, 0, sizeof other);
    if (fixture_setup_open((void **)&env->fixture) != 0)
        return -1;
    env->config.segment_size = FIXTURE_BYTES;
    env->config.server.max_message = FIXTURE_REDO_BYTES;
    env->partner.wake = wake_partner;
    env->journal = (struct receiver){.wake = wake_journal, .needs_all = true, .answered = UINT64_MAX};
    const struct feed_options options = {
        .config = &env->config, .segment = env->fixture->segment, .confirmed = confirmed_cb, .arg = env};
    if (feed_open(&env->feed, &options, &err) != MCOMP_OK)
        return -1;
    feed_add_receiver(env->feed, &env->partner);
    feed_add_receiver(env->feed, &env->journal);
    *state = env;
    return 0;
}

static int teardown(void **state)
{
    struct env *env = *state;
    struct fixture *fixture = env->fixture;
    feed_close(env->feed);
    free(env);
    return fixture_teardown((void **)&fixture);
}

static void write_to(struct env *env, uint64_t offset)
{
    const uint64_t word[2] = {offset, 1}; /* too long for a single store */
    DONE(segment_write(env->fixture->segment, 0, offset, sizeof word, word, true));
}

/** Makes the receiver consume all records and acknowledge all confirmation requests. */
static void consume_all(struct env *env, struct receiver *receiver)
{
    atomic_store(&receiver->consumed, feed_position(env->feed));
    atomic_store(&receiver->stored, atomic_load(&receiver->consumed));
    if (atomic_load(&receiver->answered) != UINT64_MAX)
        atomic_store(&receiver->answered, feed_request_count(env->feed));
    feed_advance(env->feed, receiver);
}

/* ---- races between feed_start_awaiting() and a confirmation request ---- */

static uint64_t in_sync_at; /* the receiver is in sync once it has the records before this position */

static void await_partner(struct env *env)
{
    in_sync_at = feed_start_awaiting(env->feed, &env->partner);
}

static void stop_awaiting_partner(struct env *env)
{
    feed_stop_awaiting(&env->partner);
}

static void acknowledge_all(struct env *env)
{
    consume_all(env, &env->partner);
}

/** Requests confirmation of the last record. The partner becomes awaited at point `first`, and acknowledges everything
 *  at point `second`. */
static void race_request_with_await(struct env *env, uint32_t first, uint32_t second)
{
    write_to(env, 64);
    uint64_t position = feed_position(env->feed);
    env->wakeups = 0;
    inject_actions(env, first, await_partner, second, acknowledge_all);
    struct feed_ticket ticket = feed_request(env->feed, position, false);
    other.passed = POINTS_MAX;
    bool sent_without_waiting = ticket.confirmation == 0;
    run_remaining_actions(env);
    if (sent_without_waiting)
        assert_true(in_sync_at >= position);
    if (env->wakeups > 0)
        acknowledge_all(env);
    /* the request must be confirmed, or the reply would wait forever */
    assert_true(feed_has_confirmed(env->feed, &ticket));
    feed_stop_awaiting(&env->partner);
}

static void newly_awaited_receiver_misses_no_request(void **state)
{
    struct env *env = *state;
    (void)feed_subscribe(env->feed, &env->journal, true);
    (void)feed_subscribe(env->feed, &env->partner, true);
    for (uint32_t with_journal = 0; with_journal < 2; with_journal++) {
        if (with_journal)
            (void)feed_start_awaiting(env->feed, &env->journal);
        for (uint32_t first = 0; first < POINTS_MAX; first++)
            for (uint32_t second = first; second < POINTS_MAX; second++) {
                consume_all(env, &env->journal);
                /* covers future records too, so that only the partner matters */
                atomic_store(&env->journal.stored, UINT64_MAX);
                race_request_with_await(env, first, second);
            }
    }
}

static uint64_t sent_up_to; /* position of the last reply that was sent without waiting */

static void write_and_reply(struct env *env)
{
    write_to(env, 128);
    uint64_t position = feed_position(env->feed);
    struct feed_ticket ticket = feed_request(env->feed, position, false);
    if (feed_has_confirmed(env->feed, &ticket))
        sent_up_to = position;
}

static void await_position_covers_replies_already_sent(void **state)
{
    struct env *env = *state;
    (void)feed_subscribe(env->feed, &env->partner, true);
    for (uint32_t at = 0; at < POINTS_MAX; at++) {
        sent_up_to = 0;
        inject_actions(env, at, write_and_reply, UINT32_MAX, NULL);
        uint64_t position = feed_start_awaiting(env->feed, &env->partner);
        assert_true(position >= sent_up_to);
        assert_true(at > 0 || sent_up_to > 0);
        inject_actions(env, 0, NULL, 0, NULL);
        feed_stop_awaiting(&env->partner);
        consume_all(env, &env->partner);
    }
}

static void reply_does_not_wait_for_dropped_receiver(void **state)
{
    struct env *env = *state;
    (void)feed_subscribe(env->feed, &env->partner, true);
    for (uint32_t at = 0; at < POINTS_MAX; at++) {
        await_partner(env);
        write_to(env, 64);
        inject_actions(env, at, stop_awaiting_partner, UINT32_MAX, NULL);
        struct feed_ticket ticket = feed_request(env->feed, feed_position(env->feed), false);
        other.passed = POINTS_MAX;
        run_remaining_actions(env);
        assert_true(feed_has_confirmed(env->feed, &ticket));
    }
}

/* ---- confirmation ---- */

static void reply_waits_for_each_awaited_receiver(void **state)
{
    struct env *env = *state;
    (void)feed_subscribe(env->feed, &env->journal, true);
    (void)feed_subscribe(env->feed, &env->partner, true);
    write_to(env, 0);
    struct feed_ticket none = feed_request(env->feed, feed_position(env->feed), false);
    assert_true(feed_has_confirmed(env->feed, &none));
    (void)feed_start_awaiting(env->feed, &env->journal);
    (void)feed_start_awaiting(env->feed, &env->partner);
    struct feed_ticket ticket = feed_request(env->feed, feed_position(env->feed), false);
    assert_int_equal(env->wakeups, 1);
    assert_false(feed_has_confirmed(env->feed, &ticket));
    atomic_store(&env->partner.stored, ticket.position); /* has the records, but has not acknowledged the request */
    consume_all(env, &env->journal);
    assert_false(feed_has_confirmed(env->feed, &ticket));
    consume_all(env, &env->partner);
    assert_int_equal(env->confirmations, 2);
    assert_true(feed_has_confirmed(env->feed, &ticket));
    assert_true(feed_has_confirmed(env->feed, &none));
    write_to(env, 0);
    ticket = feed_request(env->feed, feed_position(env->feed), false);
    consume_all(env, &env->partner);
    assert_false(feed_has_confirmed(env->feed, &ticket));
    consume_all(env, &env->journal);
    assert_true(feed_has_confirmed(env->feed, &ticket));
}

static void replies_may_run_ahead_of_async_receiver(void **state)
{
    struct env *env = *state;
    (void)feed_subscribe(env->feed, &env->journal, true);
    (void)feed_start_awaiting(env->feed, &env->journal);
    atomic_store(&env->journal.async_until_ns, UINT64_MAX);
    write_to(env, 64);
    struct feed_ticket ticket = feed_request(env->feed, feed_position(env->feed), false);
    assert_true(feed_has_confirmed(env->feed, &ticket));
    ticket = feed_request_all(env->feed, feed_position(env->feed), false); /* another node will act on this reply */
    assert_false(feed_has_confirmed(env->feed, &ticket));
    atomic_store(&env->journal.async_until_ns, 1); /* already expired */
    ticket = feed_request(env->feed, feed_position(env->feed), false);
    assert_false(feed_has_confirmed(env->feed, &ticket));
    consume_all(env, &env->journal);
    assert_true(feed_has_confirmed(env->feed, &ticket));
    atomic_store(&env->journal.async_until_ns, UINT64_MAX);
    assert_true(feed_wait(env->feed));
    write_to(env, 64);
    feed_begin_stop(env->feed); /* otherwise feed_wait() would block forever */
    assert_false(feed_wait(env->feed));
}

static void nothing_is_confirmed_after_primary_is_replaced(void **state)
{
    struct env *env = *state;
    (void)feed_subscribe(env->feed, &env->partner, true);
    await_partner(env);
    struct feed_ticket before = feed_request(env->feed, feed_position(env->feed), false);
    feed_set_deposed(env->feed);
    consume_all(env, &env->partner);
    assert_true(feed_is_deposed(env->feed));
    assert_false(feed_has_confirmed(env->feed, &before));
    feed_stop_awaiting(&env->partner);
    assert_false(feed_has_confirmed(env->feed, &before));
    struct feed_ticket after = feed_request(env->feed, feed_position(env->feed), false);
    assert_false(feed_has_confirmed(env->feed, &after));
    assert_false(feed_wait(env->feed));
}

static void shutdown_releases_waiters(void **state)
{
    struct env *env = *state;
    (void)feed_subscribe(env->feed, &env->partner, true);
    assert_true(feed_wait(NULL));
    assert_true(feed_wait(env->feed));
    await_partner(env);
    feed_begin_stop(env->feed);
    assert_false(feed_wait(env->feed));
    feed_begin_stop(NULL);
}

/* ---- the ring ---- */

/** Returns the number of record bytes that the receiver has not consumed yet. */
static uint64_t pending_bytes(struct env *env, const struct receiver *receiver)
{
    const uint8_t *at;
    return segment_changes_get(env->fixture->segment, atomic_load(&receiver->consumed), SIZE_MAX, &at);
}

static void ring_retains_records_for_slowest_receiver(void **state)
{
    struct env *env = *state;
    (void)feed_subscribe(env->feed, &env->journal, true);
    uint64_t first = feed_subscribe(env->feed, &env->partner, true);
    assert_int_equal(first, feed_position(env->feed));
    for (uint64_t i = 0; i < 100; i++)
        write_to(env, 16 * i);
    uint64_t bytes = pending_bytes(env, &env->partner);
    assert_true(bytes > 0 && bytes == feed_position(env->feed) - first);
    consume_all(env, &env->journal);
    assert_int_equal(pending_bytes(env, &env->partner), bytes);
    feed_unsubscribe(env->feed, &env->partner);
    write_to(env, 0); /* recorded only for the journal */
    assert_true(pending_bytes(env, &env->journal) > 0 && pending_bytes(env, &env->journal) < bytes);
    feed_unsubscribe(env->feed, &env->journal);
    uint64_t end = feed_position(env->feed);
    write_to(env, 0);
    assert_int_equal(feed_position(env->feed), end); /* nothing is recorded */
}

/** Advances the partner's positions as its thread does, before that thread calls feed_advance(). */
static void overtake_journal(struct env *env)
{
    atomic_store(&env->partner.consumed, feed_position(env->feed));
    atomic_store(&env->partner.stored, feed_position(env->feed));
}

/** Leaves the partner two records behind and the journal one. The partner overtakes at the given preemption point. */
static void prepare_overtaking(struct env *env, uint32_t point)
{
    run_remaining_actions(env);
    write_to(env, 0);
    consume_all(env, &env->journal);
    write_to(env, 0);
    inject_actions(env, point, overtake_journal, UINT32_MAX, NULL);
}

static void overtaken_receiver_keeps_its_records(void **state)
{
    struct env *env = *state;
    (void)feed_subscribe(env->feed, &env->journal, true);
    (void)feed_subscribe(env->feed, &env->partner, true);
    await_partner(env);
    for (uint32_t point = 0; point < POINTS_MAX; point++) {
        prepare_overtaking(env, point);
        feed_advance(env->feed, &env->journal);
        assert_true(pending_bytes(env, &env->journal) > 0);
        prepare_overtaking(env, point);
        uint64_t stored = atomic_load(&env->journal.stored);
        assert_true(feed_confirmed_position(env->feed, stored) <= stored);
    }
}

/* Writes far more than the ring holds. */
static void abandoned_receiver_does_not_block_writers(void **state)
{
    struct env *env = *state;
    static uint8_t bytes[FIXTURE_REDO_BYTES];
    (void)feed_subscribe(env->feed, &env->journal, true);
    (void)feed_subscribe(env->feed, &env->partner, true);
    write_to(env, 0);
    feed_abandon(env->feed, &env->partner);
    for (uint32_t i = 0; i < 600; i++) {
        DONE(segment_write(env->fixture->segment, 0, 0, sizeof bytes, bytes, true));
        assert_true(pending_bytes(env, &env->journal) >= sizeof bytes);
        consume_all(env, &env->journal);
    }
    feed_abandon(env->feed, &env->journal);
    for (uint32_t i = 0; i < 600; i++)
        DONE(segment_write(env->fixture->segment, 0, 0, sizeof bytes, bytes, true));
    assert_true(feed_position(env->feed) > atomic_load(&env->journal.consumed)); /* the position still advances */
}

static uint64_t recorded_by_write(struct env *env)
{
    uint64_t before = feed_position(env->feed);
    write_to(env, 0);
    return feed_position(env->feed) - before;
}

static void journal_gets_changes_that_resync_would_skip(void **state)
{
    struct env *env = *state;
    struct segment *segment = env->fixture->segment;
    (void)feed_subscribe(env->feed, &env->partner, false);
    segment_resync_begin(segment);
    assert_int_equal(recorded_by_write(env), 0);
    (void)feed_subscribe(env->feed, &env->journal, false);
    assert_true(recorded_by_write(env) > 0);
    feed_unsubscribe(env->feed, &env->journal);
    assert_int_equal(recorded_by_write(env), 0);
    segment_resync_end(segment);
    assert_true(recorded_by_write(env) > 0);
    feed_unsubscribe(env->feed, &env->partner);
    /* The reverse order: a resync starts while the journal is already receiving. */
    (void)feed_subscribe(env->feed, &env->journal, true);
    (void)feed_subscribe(env->feed, &env->partner, false);
    segment_resync_begin(segment);
    assert_true(recorded_by_write(env) > 0);
}

static void lease_replaces_only_the_answer_of_the_backup(void **state)
{
    struct env *env = *state;
    atomic_store(&env->partner.lease_until_ns, UINT64_MAX);
    atomic_store(&env->journal.answered, 0); /* as until its first checkpoint */
    (void)feed_start_awaiting(env->feed, &env->journal);
    (void)feed_start_awaiting(env->feed, &env->partner);
    assert_false(feed_lease_covers(env->feed, 0));
    atomic_store(&env->journal.answered, UINT64_MAX);
    atomic_store(&env->partner.stored, 8);
    assert_false(feed_lease_covers(env->feed, 8));
    atomic_store(&env->journal.stored, 16);
    assert_true(feed_lease_covers(env->feed, 8));
    assert_false(feed_lease_covers(env->feed, 16));
    feed_set_deposed(env->feed);
    assert_false(feed_lease_covers(env->feed, 8));
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(newly_awaited_receiver_misses_no_request),     TEST(await_position_covers_replies_already_sent),
        TEST(reply_does_not_wait_for_dropped_receiver),     TEST(reply_waits_for_each_awaited_receiver),
        TEST(replies_may_run_ahead_of_async_receiver),      TEST(nothing_is_confirmed_after_primary_is_replaced),
        TEST(lease_replaces_only_the_answer_of_the_backup), TEST(shutdown_releases_waiters),
        TEST(ring_retains_records_for_slowest_receiver),    TEST(overtaken_receiver_keeps_its_records),
        TEST(abandoned_receiver_does_not_block_writers),    TEST(journal_gets_changes_that_resync_would_skip),
    };
    return cmocka_run_group_tests_name("copies-feed", tests, NULL, NULL);
}
