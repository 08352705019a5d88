/* SPDX-License-Identifier: Apache-2.0 */
/** A primary and its partner, with a council that does what the test says: when answers wait, for what, and when they must not be given. */
#include "follower.h"

#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/clock.h"
#include "base/log.h"
#include "backup_peer.h"
#include "storage/segment/internal.h"
#include "server/request/feed.h"
#include "server/replication/primary.h"

#define WRITES (UNDER_TSAN || UNDER_ASAN ? 200u : 5000u) /* between two things that happen, at most */
#define WAIT_S 60u /* for what must happen; a machine may be busy */

struct world {
    struct follower follower;
    struct config config;
    struct config_node node[3];
    struct peer peer;
    struct feed *feed;
    struct primary *primary;
    struct council_row row;
    sem_t news; /* posted when more is confirmed, or another wish is made */
    _Atomic enum council_kind wish;
    _Atomic uint64_t seen; /* entry that the wish is about */
};

static void confirmed_cb(void *arg)
{
    struct world *world = arg;
    sem_post(&world->news);
}

static void wish_cb(void *arg, enum council_kind wish, uint64_t seen)
{
    struct world *world = arg;
    atomic_store(&world->seen, seen);
    atomic_store(&world->wish, wish);
    sem_post(&world->news);
}

/** Wait for news, or look without for what nobody tells. */
static void rest(struct world *world)
{
    struct timespec until;
    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_nsec += 1000000;
    until.tv_sec += until.tv_nsec / 1000000000;
    until.tv_nsec %= 1000000000;
    (void)sem_timedwait(&world->news, &until);
}

/* ---- the council ---- */

static void set_row(struct world *world, bool has_backup)
{
    world->row.entry++;
    world->row.has_backup = has_backup;
    primary_set_row(world->primary, &world->row);
}

#define WAIT_FOR(condition) \
    do { \
        uint64_t until_ns = clock_mono_ns() + WAIT_S * UINT64_C(1000000000); \
        while (!(condition) && clock_mono_ns() < until_ns) \
            rest(world); \
        if (!(condition)) \
            fail_msg("in vain: %s", #condition); \
    } while (0)

static void expect_wish(struct world *world, enum council_kind wish)
{
    WAIT_FOR(atomic_load(&world->wish) == wish && atomic_load(&world->seen) == world->row.entry);
}

/* ---- life ---- */

static int setup(void **state)
{
    struct world *world = calloc(1, sizeof *world);
    struct follower *follower = &world->follower;
    struct err err;
    if (fixture_setup_open((void **)&follower->fixture) != 0)
        return -1;
    follower->options = follower->fixture->options;
    follower->options.second = follower->options.copies = follower->options.follow = true;
    follower->options.redo_bytes = changes_record_max(FIXTURE_REDO_BYTES);
    if (segment_open(&follower->copy, &follower->options, &err) != MCOMP_OK)
        return -1;
    peer_open(&world->peer, follower->copy);
    snprintf(world->config.grid, sizeof world->config.grid, "%s", follower->fixture->grid);
    world->config.nodes = 3;
    world->config.node = world->node;
    world->config.segment_size = FIXTURE_BYTES;
    world->config.server.max_message = FIXTURE_REDO_BYTES;
    world->config.copies = 2;
    struct config_endpoint here = {.host = "127.0.0.1", .port = world->peer.port};
    snprintf(here.text, sizeof here.text, "127.0.0.1:%u", here.port);
    world->node[1].second_address = here;
    world->row = (struct council_row){.entry = 5, .reign = FOLLOWER_REIGN, .side = COUNCIL_HOME};
    sem_init(&world->news, 0, 0);
    *state = world;
    return 0;
}

static void open_partner(struct world *world, const struct council_row *row)
{
    struct err err;
    struct segment *segment = world->follower.fixture->segment;
    const struct feed_options feed = {.config = &world->config, .segment = segment, .confirmed = confirmed_cb, .arg = world};
    assert_int_equal(feed_open(&world->feed, &feed, &err), MCOMP_OK);
    const struct primary_options options = {
        .config = &world->config, .node = 1, .side = COUNCIL_HOME, .row = *row, .segment = segment, .feed = world->feed, .wish = wish_cb, .arg = world};
    assert_int_equal(primary_open(&world->primary, &options, &err), MCOMP_OK);
    assert_int_equal(primary_start(world->primary, &err), MCOMP_OK);
}

static void close_partner(struct world *world)
{
    primary_free(world->primary);
    feed_close(world->feed);
}

static void stop_partner(struct world *world)
{
    feed_begin_stop(world->feed);
    primary_begin_stop(world->primary);
    primary_stop(world->primary);
}

static int teardown(void **state)
{
    struct world *world = *state;
    struct fixture *fixture = world->follower.fixture;
    struct err err;
    peer_go_on(&world->peer);
    stop_partner(world);
    close_partner(world);
    peer_close(&world->peer);
    sem_destroy(&world->news);
    segment_close(world->follower.copy);
    free(world);
    return segment_remove(fixture->grid, fixture->options.node | SEGMENT_SECOND, &err) | fixture_teardown((void **)&fixture);
}

/** With a follower. */
static void pair(struct world *world)
{
    peer_start(&world->peer);
    open_partner(world, &world->row);
    expect_wish(world, COUNCIL_BACKUP);
    set_row(world, true);
    assert_int_equal(primary_mode(world->primary), PARTNER_PAIRED);
}

static struct feed_ticket ask(struct world *world, bool spins)
{
    return feed_ask(world->feed, feed_position(world->feed), spins);
}

static bool is_confirmed(struct world *world)
{
    struct feed_ticket ticket = ask(world, false);
    return feed_has_confirmed(world->feed, &ticket);
}

static void write_word(struct world *world, uint64_t word)
{
    DONE(segment_write(world->follower.fixture->segment, 0, 8 * (word % 1000), sizeof word, &word, true));
}

static void assert_equal(struct world *world)
{
    struct follower *follower = &world->follower;
    uint64_t reign;
    assert_true(feed_wait(world->feed));
    peer_stop(&world->peer);
    follower->applied = segment_applied(follower->copy, &reign);
    follower->was_spoiled = true; /* what nobody uses may differ */
    follower_assert_equal(follower);
    assert_false(segment_is_filling(follower->copy));
}

/* ---- tests ---- */

static void who_is_alone_waits_for_nothing_and_records_nothing(void **state)
{
    struct world *world = *state;
    struct segment *segment = world->follower.fixture->segment;
    open_partner(world, &world->row);
    for (uint64_t i = 0; i < 1000; i++) {
        write_word(world, i);
        assert_true(is_confirmed(world));
        assert_true(feed_wait(world->feed));
    }
    assert_int_equal(segment_changes_end(segment), 0);
    assert_int_equal(primary_mode(world->primary), PARTNER_ALONE);
    assert_int_equal(atomic_load(&world->wish), COUNCIL_NOTHING);
    assert_int_equal(segment->header->needs & LAYOUT_NEEDS_COPY, 0);
}

static void nobody_is_filled_before_the_council_is_heard(void **state)
{
    struct world *world = *state;
    const struct council_row none = {0};
    peer_start(&world->peer);
    open_partner(world, &none);
    assert_true(is_confirmed(world));
    primary_set_row(world->primary, &world->row);
    expect_wish(world, COUNCIL_BACKUP);
    assert_int_equal(atomic_load(&world->peer.connections), 1);
    assert_false(feed_is_over(world->feed));
}

static void partner_becomes_the_backup_when_it_has_all(void **state)
{
    struct world *world = *state;
    for (uint64_t i = 0; i < 1000; i++)
        write_word(world, i * 77);
    pair(world);
    assert_true(world->follower.fixture->segment->header->needs & LAYOUT_NEEDS_COPY);
    assert_int_equal(atomic_load(&world->peer.reign), FOLLOWER_REIGN);
    assert_int_equal(atomic_load(&world->peer.row), 5);
    assert_false(atomic_load(&world->peer.second));
    write_word(world, 5);
    assert_true(feed_wait(world->feed));
    assert_equal(world);
}

/* As an I/O thread does, in place of the partner's. */
static void who_asks_can_look_for_the_answer(void **state)
{
    struct world *world = *state;
    pair(world);
    for (uint64_t i = 0; i < 3000; i++) {
        write_word(world, i);
        struct feed_ticket ticket = ask(world, true);
        while (!feed_has_confirmed(world->feed, &ticket))
            primary_look(world->primary);
    }
    /* He may stop at any time: then the partner's thread looks. */
    for (uint64_t i = 0; i < 300; i++) {
        write_word(world, i);
        struct feed_ticket ticket = ask(world, true);
        for (uint64_t looks = 0; looks < i % 3; looks++)
            primary_look(world->primary);
        primary_look_no_more(world->primary);
        WAIT_FOR(feed_has_confirmed(world->feed, &ticket));
    }
    /* The connection is lost while he looks. */
    atomic_store(&world->peer.silent, true);
    write_word(world, 1);
    struct feed_ticket ticket = ask(world, true);
    WAIT_FOR(atomic_load(&world->peer.kept) > 0);
    atomic_store(&world->peer.cut, true);
    peer_go_on(&world->peer);
    while (atomic_load(&world->peer.connections) < 2 || !feed_has_confirmed(world->feed, &ticket))
        primary_look(world->primary);
    write_word(world, 2);
    ticket = ask(world, true);
    while (!feed_has_confirmed(world->feed, &ticket))
        primary_look(world->primary);
    assert_equal(world);
}

/* His clients may have left: then the follower must not seem to be silent. */
static void answer_is_heard_though_nobody_looks_for_it(void **state)
{
    struct world *world = *state;
    pair(world);
    for (uint64_t i = 0; i < 10; i++) {
        rest(world); /* so that the partner's thread sleeps, as a rule: else it looks by itself */
        write_word(world, i);
        struct feed_ticket ticket = ask(world, true);
        WAIT_FOR(feed_has_confirmed(world->feed, &ticket));
    }
    assert_int_equal(atomic_load(&world->wish), COUNCIL_BACKUP);
    assert_equal(world);
}

/* From the wish on, and as long as nobody has heard of the council's answer. */
static void answers_wait_before_the_row_has_a_backup(void **state)
{
    struct world *world = *state;
    peer_start(&world->peer);
    open_partner(world, &world->row);
    expect_wish(world, COUNCIL_BACKUP);
    atomic_store(&world->peer.silent, true);
    struct feed_ticket ticket = ask(world, false);
    WAIT_FOR(atomic_load(&world->peer.kept) > 0);
    assert_false(feed_has_confirmed(world->feed, &ticket));
    atomic_store(&world->peer.cut, true);
    peer_go_on(&world->peer);
    WAIT_FOR(atomic_load(&world->peer.connections) == 2);
    assert_int_equal(primary_mode(world->primary), PARTNER_HOLDING);
    WAIT_FOR(feed_has_confirmed(world->feed, &ticket));
    assert_int_equal(atomic_load(&world->peer.fillings), 1); /* it went on where it was */
}

static void silent_backup_is_to_be_removed_and_then_nothing_waits(void **state)
{
    struct world *world = *state;
    pair(world);
    atomic_store(&world->peer.silent, true);
    write_word(world, 1);
    struct feed_ticket ticket = ask(world, false);
    assert_false(feed_has_confirmed(world->feed, &ticket));
    expect_wish(world, COUNCIL_OUT);
    assert_false(feed_has_confirmed(world->feed, &ticket));
    set_row(world, false);
    assert_true(feed_has_confirmed(world->feed, &ticket)); /* at once */
    assert_true(feed_wait(world->feed));
    WAIT_FOR(!world->follower.fixture->segment->changes);
    peer_go_on(&world->peer);
    expect_wish(world, COUNCIL_BACKUP); /* it is filled again */
    assert_int_equal(atomic_load(&world->peer.fillings), 2);
    set_row(world, true);
    assert_equal(world);
}

/* Each time that it is reached it greets back, as if all were well. */
static void backup_without_memory_is_to_be_removed(void **state)
{
    struct world *world = *state;
    pair(world);
    atomic_store(&world->peer.full, true);
    write_word(world, 1);
    struct feed_ticket ticket = ask(world, false);
    expect_wish(world, COUNCIL_OUT);
    assert_false(feed_has_confirmed(world->feed, &ticket));
    set_row(world, false);
    assert_true(feed_has_confirmed(world->feed, &ticket));
    WAIT_FOR(!world->follower.fixture->segment->changes);
    atomic_store(&world->peer.full, false);
    expect_wish(world, COUNCIL_BACKUP);
    set_row(world, true);
    assert_equal(world);
}

static void backup_that_comes_back_stays(void **state)
{
    struct world *world = *state;
    pair(world);
    atomic_store(&world->peer.silent, true);
    struct feed_ticket ticket = ask(world, false);
    expect_wish(world, COUNCIL_OUT);
    peer_go_on(&world->peer);
    expect_wish(world, COUNCIL_NOTHING);
    WAIT_FOR(feed_has_confirmed(world->feed, &ticket));
    assert_equal(world);
}

static void *wait_in_vain(void *arg)
{
    struct world *world = arg;
    return feed_wait(world->feed) ? world : NULL;
}

static void replaced_primary_never_says_what_waits(void **state)
{
    struct world *world = *state;
    const struct council_row other = {.entry = 99, .reign = 8, .side = COUNCIL_SECOND}, again = {.entry = 100, .reign = FOLLOWER_REIGN};
    pthread_t thread;
    void *confirmed;
    pair(world);
    atomic_store(&world->peer.silent, true);
    write_word(world, 1);
    struct feed_ticket ticket = ask(world, false);
    assert_int_equal(pthread_create(&thread, NULL, wait_in_vain, world), 0);
    primary_set_row(world->primary, &other);
    pthread_join(thread, &confirmed);
    assert_null(confirmed);
    assert_true(feed_is_over(world->feed));
    peer_go_on(&world->peer); /* its answer comes too late */
    primary_set_row(world->primary, &again);
    WAIT_FOR(atomic_load(&world->peer.ended) == 1);
    assert_false(feed_has_confirmed(world->feed, &ticket));
    assert_false(is_confirmed(world));
}

/* Far more than there is room for. */
static void silent_partner_does_not_hold_up_writers_while_it_is_filled(void **state)
{
    struct world *world = *state;
    static uint8_t bytes[FIXTURE_REDO_BYTES];
    atomic_store(&world->peer.silent, true);
    sem_post(&world->peer.go_on); /* it greets back, and says no more */
    peer_start(&world->peer);
    open_partner(world, &world->row);
    WAIT_FOR(primary_mode(world->primary) == PARTNER_FILLING);
    for (uint32_t i = 0; i < 600; i++)
        DONE(segment_write(world->follower.fixture->segment, 0, 0, sizeof bytes, bytes, true));
    assert_int_equal(primary_mode(world->primary), PARTNER_ALONE);
    assert_int_equal(atomic_load(&world->wish), COUNCIL_NOTHING);
    peer_go_on(&world->peer);
    expect_wish(world, COUNCIL_BACKUP);
    set_row(world, true);
    assert_equal(world);
}

/* After an orderly change of places: both have the same bytes, and records begin at 0. */
static void reign_can_begin_with_a_backup(void **state)
{
    struct world *world = *state;
    pair(world);
    for (uint64_t i = 0; i < 5000; i++)
        write_word(world, i * 3);
    assert_true(feed_wait(world->feed));
    stop_partner(world);
    assert_true(primary_is_equal(world->primary));
    close_partner(world);
    peer_stop(&world->peer);
    fixture_close(world->follower.fixture);
    world->follower.fixture->options.copies = true;
    fixture_open(world->follower.fixture);
    segment_follow_equal(world->follower.copy, FOLLOWER_REIGN);
    peer_start(&world->peer);
    open_partner(world, &world->row);
    assert_int_equal(primary_mode(world->primary), PARTNER_PAIRED);
    for (uint64_t i = 0; i < 5000; i++)
        write_word(world, i * 7);
    assert_true(feed_wait(world->feed));
    assert_int_equal(atomic_load(&world->peer.fillings), 1);
    assert_equal(world);
}

static void change_after_the_last_confirmation_is_noticed(void **state)
{
    struct world *world = *state;
    pair(world);
    write_word(world, 1);
    assert_true(feed_wait(world->feed));
    stop_partner(world);
    assert_true(primary_is_equal(world->primary));
    write_word(world, 2);
    assert_false(primary_is_equal(world->primary));
}

struct writer {
    struct world *world;
    uint32_t number;
    _Atomic bool stop;
    _Atomic uint64_t written;
};

static void *write_on(void *arg)
{
    struct writer *writer = arg;
    uint64_t random = writer->number + 1, word;
    static uint8_t bytes[3000];
    for (; !atomic_load(&writer->stop); writer->written++) {
        word = fixture_random(&random);
        DONE(segment_write(writer->world->follower.fixture->segment, writer->number, word % (FIXTURE_BYTES - sizeof bytes), word % sizeof bytes, bytes, true));
        if (writer->written % 16 == 0)
            MC_ASSERT(feed_wait(writer->world->feed));
    }
    return NULL;
}

static void copy_is_equal_whatever_becomes_of_connections(void **state)
{
    struct world *world = *state;
    struct writer writer[2] = {{.world = world}, {.world = world, .number = 1}};
    pthread_t thread[2];
    uint64_t random = 9;
    peer_start(&world->peer);
    open_partner(world, &world->row);
    for (uint32_t i = 0; i < 2; i++)
        assert_int_equal(pthread_create(&thread[i], NULL, write_on, &writer[i]), 0);
    for (uint32_t round = 0; round < fixture_rounds(40); round++) {
        uint64_t until = atomic_load(&writer[0].written) + fixture_random(&random) % WRITES;
        WAIT_FOR(atomic_load(&writer[0].written) >= until);
        atomic_store(&world->peer.cut, fixture_random(&random) % 2);
        if (atomic_load(&world->wish) == COUNCIL_BACKUP && atomic_load(&world->seen) == world->row.entry && !world->row.has_backup)
            set_row(world, true);
        else if (world->row.has_backup && fixture_random(&random) % 4 == 0)
            set_row(world, false);
    }
    if (!world->row.has_backup) {
        expect_wish(world, COUNCIL_BACKUP);
        set_row(world, true);
    }
    for (uint32_t i = 0; i < 2; i++) {
        atomic_store(&writer[i].stop, true);
        pthread_join(thread[i], NULL);
    }
    print_message("%lu writes, %u connections, filled %u times\n", (unsigned long)(atomic_load(&writer[0].written) + atomic_load(&writer[1].written)),
                  atomic_load(&world->peer.connections), atomic_load(&world->peer.fillings));
    assert_equal(world);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(who_is_alone_waits_for_nothing_and_records_nothing),
        TEST(nobody_is_filled_before_the_council_is_heard),
        TEST(partner_becomes_the_backup_when_it_has_all),
        TEST(who_asks_can_look_for_the_answer),
        TEST(answer_is_heard_though_nobody_looks_for_it),
        TEST(answers_wait_before_the_row_has_a_backup),
        TEST(silent_backup_is_to_be_removed_and_then_nothing_waits),
        TEST(backup_without_memory_is_to_be_removed),
        TEST(backup_that_comes_back_stays),
        TEST(replaced_primary_never_says_what_waits),
        TEST(silent_partner_does_not_hold_up_writers_while_it_is_filled),
        TEST(reign_can_begin_with_a_backup),
        TEST(change_after_the_last_confirmation_is_noticed),
        TEST(copy_is_equal_whatever_becomes_of_connections),
    };
    return cmocka_run_group_tests_name("server-partner", tests, NULL, NULL);
}
