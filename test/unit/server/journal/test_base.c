/* SPDX-License-Identifier: Apache-2.0 */
/** A paced base waits for the receivers after each slice, unless that could cost space or durability. */
#include "fixture.h"

#include <semaphore.h>

#include "config/config.h"
#include "server/journal/base.h"
#include "server/request/feed.h"
#include "storage/segment/changes/changes.h"

#define SLICE_BYTES (UINT64_C(256) << 10)
#define SLICES 8u

static struct env {
    struct fixture *fixture;
    struct config config;
    struct receiver journal;
    struct feed *feed;
    struct journal_base *base;
    sem_t recorded;
    uint32_t waits;         /* confirmations that the base has requested */
    uint64_t largest_slice; /* most bytes that were pending at such a request */
    uint64_t growth;        /* reported at each request */
    bool is_stalled;        /* the journal confirms nothing */
    bool expedites;         /* journal_base_expedite() is called at each request */
    uint32_t small_writes;  /* writes of clients, each with its own request, that follow the next request of the base */
    bool is_writing;
} env;

static void write_as_clients(void)
{
    env.is_writing = true;
    for (; env.small_writes > 0; env.small_writes--) {
        DONE(segment_write(env.fixture->segment, 0, 0, 16, "sixteen bytes ..", true));
        (void)feed_request(env.feed, feed_position(env.feed), false);
    }
    env.is_writing = false;
}

/** Runs on the base's thread. */
static void wake_cb(struct receiver *receiver, bool spins UNUSED)
{
    uint64_t end = feed_position(env.feed), pending = end - atomic_load(&receiver->stored);
    if (env.is_writing)
        return;
    env.waits++;
    env.largest_slice = pending > env.largest_slice ? pending : env.largest_slice;
    journal_base_report_growth(env.base, env.growth);
    if (env.expedites)
        journal_base_expedite(env.base);
    write_as_clients();
    if (!env.is_stalled)
        atomic_store(&receiver->stored, end);
}

static void confirmed_cb(void *arg UNUSED)
{
}

static void recorded_cb(void *arg UNUSED)
{
    sem_post(&env.recorded);
}

static int setup(void **state UNUSED)
{
    struct err err;
    env = (struct env){.journal = {.wake = wake_cb, .needs_all = true, .answered = UINT64_MAX}};
    sem_init(&env.recorded, 0, 0);
    if (fixture_setup((void **)&env.fixture) != 0)
        return -1;
    env.config.segment_size = env.fixture->options.size = SLICES * SLICE_BYTES;
    env.config.server.max_message = FIXTURE_REDO_BYTES;
    fixture_open(env.fixture);
    struct segment *segment = env.fixture->segment;
    for (uint64_t offset = 0; offset < SLICES * SLICE_BYTES; offset += STRIPE_BYTES)
        DONE(segment_write(segment, 0, offset, 4, "data", true));
    if (feed_open(&env.feed,
                  &(struct feed_options){.config = &env.config, .segment = segment, .confirmed = confirmed_cb},
                  &err) != MCOMP_OK)
        return -1;
    feed_add_receiver(env.feed, &env.journal);
    (void)feed_subscribe(env.feed, &env.journal, true);
    (void)feed_start_awaiting(env.feed, &env.journal);
    return journal_base_start(&env.base, segment, env.feed, recorded_cb, NULL, &err) == MCOMP_OK ? 0 : -1;
}

static int teardown(void **state UNUSED)
{
    journal_base_stop(env.base);
    feed_close(env.feed);
    sem_destroy(&env.recorded);
    return fixture_teardown((void **)&env.fixture);
}

/** Returns how often the base has waited. */
static uint32_t record_base(bool is_paced)
{
    uint64_t end;
    if (is_paced)
        journal_base_begin_paced(env.base);
    else
        journal_base_begin(env.base, JOURNAL_JOB_BASE, 0);
    while (sem_wait(&env.recorded) != 0)
        continue;
    assert_true(journal_base_is_recorded(env.base, &end));
    assert_true(end > SLICES * SLICE_BYTES);
    return env.waits;
}

static void waits_after_each_slice(void **state UNUSED)
{
    assert_int_equal(record_base(true), SLICES);
    assert_in_range(env.largest_slice, SLICE_BYTES, 2 * SLICE_BYTES);
}

static void an_urgent_base_never_waits(void **state UNUSED)
{
    assert_int_equal(record_base(false), 0);
}

static void stops_pausing_if_the_journal_fills_up(void **state UNUSED)
{
    env.growth = UINT64_C(1) << 30;
    assert_int_equal(record_base(true), 1);
}

static void stops_pausing_on_request(void **state UNUSED)
{
    env.expedites = true;
    assert_int_equal(record_base(true), 1);
}

static void stops_pausing_if_small_writes_could_fill_the_backup(void **state UNUSED)
{
    env.small_writes = 20000;
    assert_int_equal(record_base(true), 1);
}

static void does_not_wait_for_ever(void **state UNUSED)
{
    env.is_stalled = true;
    assert_int_equal(record_base(true), SLICES);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(waits_after_each_slice, setup, teardown),
        cmocka_unit_test_setup_teardown(an_urgent_base_never_waits, setup, teardown),
        cmocka_unit_test_setup_teardown(stops_pausing_if_the_journal_fills_up, setup, teardown),
        cmocka_unit_test_setup_teardown(stops_pausing_on_request, setup, teardown),
        cmocka_unit_test_setup_teardown(stops_pausing_if_small_writes_could_fill_the_backup, setup, teardown),
        cmocka_unit_test_setup_teardown(does_not_wait_for_ever, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
