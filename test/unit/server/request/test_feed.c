/* SPDX-License-Identifier: Apache-2.0 */
/** Receivers of records, and replies that wait for them.
 *
 *  feed.c is compiled into this file with its atomic operations replaced: before each, the test may let another thread's steps happen. So it tries all places
 *  at which a receiver can become awaited, or cease to be, while a reply asks whether it may leave. */
#include "fixture.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "config/config.h"
#include "server/request/feed.h"
#include "storage/segment/changes/changes.h"

static void point(void);

#undef atomic_load
#undef atomic_store
#undef atomic_fetch_add
#define atomic_load(object) ({ point(); atomic_load_explicit(object, memory_order_seq_cst); })
#define atomic_store(object, value) ({ point(); atomic_store_explicit(object, value, memory_order_seq_cst); })
#define atomic_fetch_add(object, value) ({ point(); atomic_fetch_add_explicit(object, value, memory_order_seq_cst); })
#include "server/request/feed.c" /* NOLINT: the code under test, with the names above */
#undef atomic_load
#undef atomic_store
#undef atomic_fetch_add
#define atomic_load(object) atomic_load_explicit(object, memory_order_seq_cst)
#define atomic_store(object, value) atomic_store_explicit(object, value, memory_order_seq_cst)

#define POINTS_MAX 40u /* more than any function of the feed has */

struct world {
    struct receiver partner; /* first, so that it is also the world */
    struct receiver journal;
    struct fixture *fixture;
    struct config config;
    struct feed *feed;
    uint32_t hurried; /* how often the partner was */
    uint32_t told;    /* how often all that waits was to look again */
};

/* What another thread does at the points of the one that is interrupted. */
static struct {
    uint32_t passed;             /* points */
    uint32_t at[2];              /* what happens there; UINT32_MAX: never */
    void (*act[2])(struct world *world);
    struct world *world;
} other;

static void point(void)
{
    uint32_t here = other.passed++;
    for (uint32_t i = 0; i < 2; i++) {
        if (!other.act[i] || other.at[i] != here)
            continue;
        void (*act)(struct world *) = other.act[i];
        other.act[i] = NULL;
        act(other.world); /* its own points come later than all of `at`, or are counted with them: both are places, too */
    }
}

static void interrupt(struct world *world, uint32_t first, void (*act)(struct world *), uint32_t second, void (*then)(struct world *))
{
    other.passed = 0;
    other.at[0] = first;
    other.at[1] = second;
    other.act[0] = act;
    other.act[1] = then;
    other.world = world;
}

/** What did not happen yet happens now. */
static void finish(struct world *world)
{
    for (uint32_t i = 0; i < 2; i++) {
        void (*act)(struct world *) = other.act[i];
        other.act[i] = NULL;
        if (act)
            act(world);
    }
}

/* ---- life ---- */

static void hurry_partner(struct receiver *receiver, bool spins)
{
    struct world *world = (struct world *)receiver;
    (void)spins;
    world->hurried++;
}

static void hurry_journal(struct receiver *receiver, bool spins)
{
    (void)receiver;
    (void)spins;
}

static void confirmed_cb(void *arg)
{
    struct world *world = arg;
    world->told++;
}

static int setup(void **state)
{
    struct world *world = calloc(1, sizeof *world);
    struct err err;
    memset(&other, 0, sizeof other);
    if (fixture_setup_open((void **)&world->fixture) != 0)
        return -1;
    world->config.segment_size = FIXTURE_BYTES;
    world->config.server.max_message = FIXTURE_REDO_BYTES;
    world->partner.hurry = hurry_partner;
    world->journal = (struct receiver){.hurry = hurry_journal, .needs_all = true, .answered = UINT64_MAX};
    const struct feed_options options = {.config = &world->config, .segment = world->fixture->segment, .confirmed = confirmed_cb, .arg = world};
    if (feed_open(&world->feed, &options, &err) != MCOMP_OK)
        return -1;
    feed_add(world->feed, &world->partner);
    feed_add(world->feed, &world->journal);
    *state = world;
    return 0;
}

static int teardown(void **state)
{
    struct world *world = *state;
    struct fixture *fixture = world->fixture;
    feed_close(world->feed);
    free(world);
    return fixture_teardown((void **)&fixture);
}

static void write_to(struct world *world, uint64_t offset)
{
    const uint64_t word[2] = {offset, 1}; /* more than a single store */
    DONE(segment_write(world->fixture->segment, 0, offset, sizeof word, word, true));
}

/** It has taken all records there are, and has answered all questions. */
static void take_all(struct world *world, struct receiver *receiver)
{
    atomic_store(&receiver->taken, feed_position(world->feed));
    atomic_store(&receiver->has, atomic_load(&receiver->taken));
    if (atomic_load(&receiver->answered) != UINT64_MAX)
        atomic_store(&receiver->answered, feed_questions(world->feed));
    feed_advance(world->feed, receiver);
}

/* ---- a receiver becomes awaited while a reply asks ---- */

static uint64_t counts_at; /* it counts when it has the records before this */

static void await_partner(struct world *world)
{
    counts_at = feed_await(world->feed, &world->partner);
}

static void await_partner_no_more(struct world *world)
{
    feed_await_no_more(&world->partner);
}

static void answer(struct world *world)
{
    take_all(world, &world->partner);
}

/** A reply about the last record asks, while the partner becomes awaited at the first point, and answers all questions up to then at the second. */
static void ask_while_awaited(struct world *world, uint32_t first, uint32_t second)
{
    write_to(world, 64);
    uint64_t position = feed_position(world->feed);
    world->hurried = 0;
    interrupt(world, first, await_partner, second, answer);
    struct feed_ticket ticket = feed_ask(world->feed, position, false);
    other.passed = POINTS_MAX;
    bool left_before = ticket.question == 0;
    finish(world);
    if (left_before)
        assert_true(counts_at >= position);
    if (world->hurried > 0)
        answer(world);
    assert_true(feed_has_confirmed(world->feed, &ticket)); /* else it waits for ever */
    feed_await_no_more(&world->partner);
}

static void no_question_is_missed_by_a_receiver_that_becomes_awaited(void **state)
{
    struct world *world = *state;
    (void)feed_begin(world->feed, &world->journal, true);
    (void)feed_begin(world->feed, &world->partner, true);
    for (uint32_t with_journal = 0; with_journal < 2; with_journal++) {
        if (with_journal)
            (void)feed_await(world->feed, &world->journal);
        for (uint32_t first = 0; first < POINTS_MAX; first++)
            for (uint32_t second = first; second < POINTS_MAX; second++) {
                take_all(world, &world->journal);
                atomic_store(&world->journal.has, UINT64_MAX); /* of what is to come, too: this is about the partner */
                ask_while_awaited(world, first, second);
            }
    }
}

static uint64_t sent_up_to; /* by a reply that waited for nothing */

static void write_and_reply(struct world *world)
{
    write_to(world, 128);
    uint64_t position = feed_position(world->feed);
    struct feed_ticket ticket = feed_ask(world->feed, position, false);
    if (feed_has_confirmed(world->feed, &ticket))
        sent_up_to = position;
}

static void receiver_counts_only_with_all_that_was_sent_without_it(void **state)
{
    struct world *world = *state;
    (void)feed_begin(world->feed, &world->partner, true);
    for (uint32_t at = 0; at < POINTS_MAX; at++) {
        sent_up_to = 0;
        interrupt(world, at, write_and_reply, UINT32_MAX, NULL);
        uint64_t position = feed_await(world->feed, &world->partner);
        assert_true(position >= sent_up_to);
        assert_true(at > 0 || sent_up_to > 0);
        interrupt(world, 0, NULL, 0, NULL);
        feed_await_no_more(&world->partner);
        take_all(world, &world->partner);
    }
}

static void nothing_waits_for_a_receiver_that_is_awaited_no_more(void **state)
{
    struct world *world = *state;
    (void)feed_begin(world->feed, &world->partner, true);
    for (uint32_t at = 0; at < POINTS_MAX; at++) {
        await_partner(world);
        write_to(world, 64);
        interrupt(world, at, await_partner_no_more, UINT32_MAX, NULL);
        struct feed_ticket ticket = feed_ask(world->feed, feed_position(world->feed), false);
        other.passed = POINTS_MAX;
        finish(world);
        assert_true(feed_has_confirmed(world->feed, &ticket));
    }
}

/* ---- what is confirmed ---- */

static void reply_waits_for_each_awaited_receiver(void **state)
{
    struct world *world = *state;
    (void)feed_begin(world->feed, &world->journal, true);
    (void)feed_begin(world->feed, &world->partner, true);
    write_to(world, 0);
    struct feed_ticket none = feed_ask(world->feed, feed_position(world->feed), false);
    assert_true(feed_has_confirmed(world->feed, &none));
    (void)feed_await(world->feed, &world->journal);
    (void)feed_await(world->feed, &world->partner);
    struct feed_ticket ticket = feed_ask(world->feed, feed_position(world->feed), false);
    assert_int_equal(world->hurried, 1);
    assert_false(feed_has_confirmed(world->feed, &ticket));
    atomic_store(&world->partner.has, ticket.position); /* but it did not answer */
    take_all(world, &world->journal);
    assert_false(feed_has_confirmed(world->feed, &ticket));
    take_all(world, &world->partner);
    assert_int_equal(world->told, 2);
    assert_true(feed_has_confirmed(world->feed, &ticket));
    assert_true(feed_has_confirmed(world->feed, &none));
    write_to(world, 0);
    ticket = feed_ask(world->feed, feed_position(world->feed), false);
    take_all(world, &world->partner);
    assert_false(feed_has_confirmed(world->feed, &ticket));
    take_all(world, &world->journal);
    assert_true(feed_has_confirmed(world->feed, &ticket));
}

static void replies_may_be_ahead_of_a_lax_receiver(void **state)
{
    struct world *world = *state;
    (void)feed_begin(world->feed, &world->journal, true);
    (void)feed_await(world->feed, &world->journal);
    atomic_store(&world->journal.lax_until_ns, UINT64_MAX);
    write_to(world, 64);
    struct feed_ticket ticket = feed_ask(world->feed, feed_position(world->feed), false);
    assert_true(feed_has_confirmed(world->feed, &ticket));
    ticket = feed_ask_all(world->feed, feed_position(world->feed), false); /* another node acts on it */
    assert_false(feed_has_confirmed(world->feed, &ticket));
    atomic_store(&world->journal.lax_until_ns, 1); /* long ago */
    ticket = feed_ask(world->feed, feed_position(world->feed), false);
    assert_false(feed_has_confirmed(world->feed, &ticket));
    take_all(world, &world->journal);
    assert_true(feed_has_confirmed(world->feed, &ticket));
    atomic_store(&world->journal.lax_until_ns, UINT64_MAX);
    assert_true(feed_wait(world->feed));
    write_to(world, 64);
    feed_begin_stop(world->feed); /* it would wait for ever */
    assert_false(feed_wait(world->feed));
}

static void nothing_is_confirmed_when_it_is_over(void **state)
{
    struct world *world = *state;
    (void)feed_begin(world->feed, &world->partner, true);
    await_partner(world);
    struct feed_ticket before = feed_ask(world->feed, feed_position(world->feed), false);
    feed_set_over(world->feed);
    take_all(world, &world->partner);
    assert_true(feed_is_over(world->feed));
    assert_false(feed_has_confirmed(world->feed, &before));
    feed_await_no_more(&world->partner);
    assert_false(feed_has_confirmed(world->feed, &before));
    struct feed_ticket after = feed_ask(world->feed, feed_position(world->feed), false);
    assert_false(feed_has_confirmed(world->feed, &after));
    assert_false(feed_wait(world->feed));
}

static void who_waits_is_let_go_when_the_server_stops(void **state)
{
    struct world *world = *state;
    (void)feed_begin(world->feed, &world->partner, true);
    assert_true(feed_wait(NULL));
    assert_true(feed_wait(world->feed));
    await_partner(world);
    feed_begin_stop(world->feed);
    assert_false(feed_wait(world->feed));
    feed_begin_stop(NULL);
}

/* ---- the ring ---- */

/** Bytes of records from there on. */
static uint64_t records(struct world *world, const struct receiver *receiver)
{
    const uint8_t *at;
    return segment_changes_get(world->fixture->segment, atomic_load(&receiver->taken), SIZE_MAX, &at);
}

static void ring_keeps_what_one_receiver_needs(void **state)
{
    struct world *world = *state;
    (void)feed_begin(world->feed, &world->journal, true);
    uint64_t first = feed_begin(world->feed, &world->partner, true);
    assert_int_equal(first, feed_position(world->feed));
    for (uint64_t i = 0; i < 100; i++)
        write_to(world, 16 * i);
    uint64_t bytes = records(world, &world->partner);
    assert_true(bytes > 0 && bytes == feed_position(world->feed) - first);
    take_all(world, &world->journal);
    assert_int_equal(records(world, &world->partner), bytes);
    feed_end(world->feed, &world->partner);
    write_to(world, 0); /* the journal's alone */
    assert_true(records(world, &world->journal) > 0 && records(world, &world->journal) < bytes);
    feed_end(world->feed, &world->journal);
    uint64_t end = feed_position(world->feed);
    write_to(world, 0);
    assert_int_equal(feed_position(world->feed), end); /* nothing is recorded */
}

/* Far more than there is room for. */
static void slow_receiver_that_is_abandoned_holds_up_nothing(void **state)
{
    struct world *world = *state;
    static uint8_t bytes[FIXTURE_REDO_BYTES];
    (void)feed_begin(world->feed, &world->journal, true);
    (void)feed_begin(world->feed, &world->partner, true);
    write_to(world, 0);
    feed_abandon(world->feed, &world->partner);
    for (uint32_t i = 0; i < 600; i++) {
        DONE(segment_write(world->fixture->segment, 0, 0, sizeof bytes, bytes, true));
        assert_true(records(world, &world->journal) >= sizeof bytes);
        take_all(world, &world->journal);
    }
    feed_abandon(world->feed, &world->journal);
    for (uint32_t i = 0; i < 600; i++)
        DONE(segment_write(world->fixture->segment, 0, 0, sizeof bytes, bytes, true));
    assert_true(feed_position(world->feed) > atomic_load(&world->journal.taken)); /* it still shows that there were changes */
}

static uint64_t recorded_by_write(struct world *world)
{
    uint64_t before = feed_position(world->feed);
    write_to(world, 0);
    return feed_position(world->feed) - before;
}

static void changes_that_a_copy_does_not_need_yet_are_recorded_for_others(void **state)
{
    struct world *world = *state;
    struct segment *segment = world->fixture->segment;
    (void)feed_begin(world->feed, &world->partner, false);
    segment_fill_begin(segment);
    assert_int_equal(recorded_by_write(world), 0);
    (void)feed_begin(world->feed, &world->journal, false);
    assert_true(recorded_by_write(world) > 0);
    feed_end(world->feed, &world->journal);
    assert_int_equal(recorded_by_write(world), 0);
    segment_fill_end(segment);
    assert_true(recorded_by_write(world) > 0);
    feed_end(world->feed, &world->partner);
    /* The other way round: a copy is filled beside a journal. */
    (void)feed_begin(world->feed, &world->journal, true);
    (void)feed_begin(world->feed, &world->partner, false);
    segment_fill_begin(segment);
    assert_true(recorded_by_write(world) > 0);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(no_question_is_missed_by_a_receiver_that_becomes_awaited),
        TEST(receiver_counts_only_with_all_that_was_sent_without_it),
        TEST(nothing_waits_for_a_receiver_that_is_awaited_no_more),
        TEST(reply_waits_for_each_awaited_receiver),
        TEST(replies_may_be_ahead_of_a_lax_receiver),
        TEST(nothing_is_confirmed_when_it_is_over),
        TEST(who_waits_is_let_go_when_the_server_stops),
        TEST(ring_keeps_what_one_receiver_needs),
        TEST(slow_receiver_that_is_abandoned_holds_up_nothing),
        TEST(changes_that_a_copy_does_not_need_yet_are_recorded_for_others),
    };
    return cmocka_run_group_tests_name("copies-feed", tests, NULL, NULL);
}
