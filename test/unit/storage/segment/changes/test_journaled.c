/* SPDX-License-Identifier: Apache-2.0 */
/** A segment can be rebuilt from its journal after any concurrent workload, even if a kill lost unsynced records. */
#include <stdlib.h>
#include <string.h>

#include "actor.h"
#include "storage/segment/internal.h"
#include "tape.h"
#include "txn.h"

#define THREADS 3u
#define STEPS (UNDER_TSAN || UNDER_ASAN ? 300u : 1000u)

/* Runs actors and a consumer thread while the main thread calls `meanwhile`. */
static void run_actors(struct tape *tape, uint64_t seed, void (*meanwhile)(struct tape *tape, uint64_t seed))
{
    struct actor *actors[THREADS];
    pthread_t threads[THREADS];
    tape_start_consumer(tape);
    for (uint32_t i = 0; i < THREADS; i++) {
        actors[i] = actor_create(tape->fixture->segment, i, STEPS);
        actors[i]->random += 100 * seed;
        assert_int_equal(pthread_create(&threads[i], NULL, actor_main, actors[i]), 0);
    }
    meanwhile(tape, seed);
    for (uint32_t i = 0; i < THREADS; i++) {
        pthread_join(threads[i], NULL);
        free(actors[i]);
    }
    tape_stop_consumer(tape);
}

static uint64_t base; /* start position of the latest base */

static void write_bases(struct tape *tape, uint64_t seed)
{
    for (uint64_t i = 0; i < 1 + seed % 3; i++)
        base = tape_write_base(tape);
    segment_changes_prefault(tape->fixture->segment); /* must not change any record */
}

static void fill_gap(struct tape *tape, uint64_t seed)
{
    (void)seed;
    tape_fill_gap(tape);
}

/* Simulates a kill that loses some of the latest records, and reopens the segment. Returns the number of stripes
 * missing from the journal. */
static uint32_t kill_server(struct tape *tape, uint64_t *random)
{
    uint64_t lag = fixture_random(random) % (TAPE_ENDS - 1), count = tape->end_count;
    uint64_t synced = tape->ends[(count - 1 - (lag < count ? lag : 0)) % TAPE_ENDS];
    tape->synced = synced > tape->synced ? synced : tape->synced;
    fixture_close(tape->fixture);
    return tape_open(tape);
}

static void replay_rebuilds_segment_after_random_workload(void **state)
{
    struct tape *tape = *state;
    uint64_t random = 5;
    uint32_t lacked = 0;
    for (uint64_t round = 1; round <= fixture_rounds(12) || lacked == 0; round++) {
        run_actors(tape, round, write_bases);
        tape_assert_replay(tape); /* the replay starts at an old base and passes incomplete ones */
        if (round % 2)
            tape_discard_before(tape, base);
        tape_assert_replay(tape);
        lacked += kill_server(tape, &random);
        run_actors(tape, round, fill_gap); /* clients do not wait for the gap to be filled */
        tape_assert_replay(tape);
        tape_sync(tape);
    }
    print_message("the journal lacked %u stripes in all\n", lacked);
    assert_true(lacked > 0);
}

static void later_write_does_not_hide_journal_gap(void **state)
{
    struct tape *tape = *state;
    struct segment *segment = tape->fixture->segment;
    DONE(segment_write(segment, 0, 100, 20, "this record is lost.", true));
    fixture_close(tape->fixture);
    assert_int_equal(tape_open(tape), 1);
    segment = tape->fixture->segment;
    DONE(segment_write(segment, 0, 3000, 20, "this one comes later", true));
    tape_sync(tape);
    fixture_close(tape->fixture); /* killed before the gap is filled */
    assert_int_equal(tape_open(tape), 1);
    assert_true(segment_journal_record_missing(tape->fixture->segment, 0));
    assert_false(segment_journal_record_missing(tape->fixture->segment, 0));
    tape_fill_gap(tape);
    tape_assert_replay(tape);
    tape_sync(tape);
    fixture_close(tape->fixture);
    assert_int_equal(tape_open(tape), 0);
}

/* A stripe that was never written needs no record. */
static void base_omits_unwritten_stripes(void **state)
{
    struct tape *tape = *state;
    struct segment *segment = tape->fixture->segment;
    assert_false(segment_journal_record_base_stripe(segment, 1));
    DONE(segment_write(segment, 0, STRIPE_BYTES + 5000, 4, "\0\0\0\0", true)); /* changes only the write counters */
    assert_true(segment_journal_record_base_stripe(segment, 1));
    assert_false(segment_journal_record_base_stripe(segment, 2));
    tape_compact(tape);
    assert_true(tape->end - tape->first < 2 * STRIPE_BYTES);
    tape_assert_replay(tape);
}

/* A restore at server startup produces no change records. */
static void unrecorded_restore_is_detected(void **state)
{
    struct tape *tape = *state;
    fixture_close(tape->fixture);
    tape->fixture->options.restore = true;
    fixture_open(tape->fixture);
    tape->fixture->options.restore = false;
    assert_true(segment_restore_write(tape->fixture->segment, 10, 3, "abc", STRIPE_BYTES, false));
    segment_restored(tape->fixture->segment);
    fixture_close(tape->fixture);
    assert_int_equal(tape_open(tape), 2);
    tape_fill_gap(tape);
    tape_assert_replay(tape);
}

/* ---- power loss while a base is being written ---- */

#define SLOTS 8u
#define SLOT_BYTES 7000u /* each write fills a slot with one byte value */
#define FILLS (UNDER_TSAN || UNDER_ASAN ? 300u : 6000u)

struct slot_writer {
    struct segment *segment;
    uint32_t writer;
    _Atomic uint32_t *left;
};

static void *write_slots(void *arg)
{
    struct slot_writer *slot_writer = arg;
    uint64_t random = slot_writer->writer + 1;
    uint8_t bytes[SLOT_BYTES];
    for (uint32_t i = 0; i < FILLS; i++) {
        memset(bytes, (int)i, sizeof bytes);
        DONE(segment_write(slot_writer->segment, slot_writer->writer, fixture_random(&random) % SLOTS * SLOT_BYTES,
                           sizeof bytes, bytes, true));
    }
    atomic_fetch_sub(slot_writer->left, 1);
    return NULL;
}

/* Replays the journal and asserts after each record that no slot is torn, since any record could be the last one
 * synced. */
static void assert_no_torn_slots(struct tape *tape)
{
    struct fixture *fixture = tape->fixture;
    struct err err;
    uint64_t at = tape->first;
    fixture_close(fixture);
    assert_int_equal(segment_remove(fixture->grid, fixture->options.node, &err), MCOMP_OK);
    fixture->options.follow = fixture->options.replay = true;
    fixture_open(fixture);
    segment_replay_begin(fixture->segment, at);
    while (at < tape->end) {
        const uint8_t *record = tape->records + (at - tape->first);
        uint32_t bytes;
        memcpy(&bytes, record, sizeof bytes);
        assert_int_equal(segment_apply(fixture->segment, SEGMENT_REPLAY_REIGN, at, record, bytes, &err), MCOMP_OK);
        at += bytes;
        for (const uint8_t *slot = fixture->segment->bytes; slot < fixture->segment->bytes + SLOTS * SLOT_BYTES;
             slot += SLOT_BYTES)
            assert_memory_equal(slot, slot + 1, SLOT_BYTES - 1);
    }
}

static void base_contains_no_torn_writes(void **state)
{
    struct tape *tape = *state;
    pthread_t threads[2];
    _Atomic uint32_t left = 2;
    struct slot_writer slot_writers[2] = {{tape->fixture->segment, 0, &left}, {tape->fixture->segment, 1, &left}};
    DONE(segment_write(tape->fixture->segment, 0, 0, 1, "", true));
    tape_start_consumer(tape);
    for (uint32_t i = 0; i < 2; i++)
        assert_int_equal(pthread_create(&threads[i], NULL, write_slots, &slot_writers[i]), 0);
    uint32_t times = 0;
    for (; atomic_load(&left) > 0 && times < FILLS / 2; times++)
        assert_true(segment_journal_record_base_stripe(tape->fixture->segment, 0));
    for (uint32_t i = 0; i < 2; i++)
        pthread_join(threads[i], NULL);
    tape_stop_consumer(tape);
    print_message("recorded %u times\n", times);
    assert_no_torn_slots(tape);
}

/* ---- opening a journaled segment ---- */

static void journaled_segment_requires_journal_to_open(void **state)
{
    struct tape *tape = *state;
    struct fixture *fixture = tape->fixture;
    struct segment_found found;
    struct err err;
    fixture_close(fixture);
    assert_int_equal(segment_find(fixture->grid, fixture->options.node, &found, &err), MCOMP_OK);
    assert_int_equal(found.journal, TAPE_ID);
    assert_false(found.replaying);
    fixture->options.journal = false;
    fixture_open_fails(fixture, MCOMP_FAILED_PRECONDITION, "journal = \"off\"", NULL);
    capture_close(fixture_capture_open(fixture));
    fixture->options.journal = true;
    (void)tape_open(tape);
    segment_journal_detach(fixture->segment);
    fixture_close(fixture);
    fixture->options.journal = false;
    fixture_open(fixture);
    assert_int_equal(segment_journal_get(fixture->segment).id, 0);
}

static void unfinished_replay_can_only_be_removed(void **state)
{
    struct tape *tape = *state;
    struct fixture *fixture = tape->fixture;
    struct segment_found found;
    struct err err;
    DONE(segment_write(fixture->segment, 0, 100, 3, "abc", true));
    tape_sync(tape);
    fixture_close(fixture);
    assert_int_equal(segment_remove(fixture->grid, fixture->options.node, &err), MCOMP_OK);
    fixture->options.follow = fixture->options.replay = true;
    fixture_open(fixture);
    segment_replay_begin(fixture->segment, tape->first);
    assert_int_equal(segment_apply(fixture->segment, SEGMENT_REPLAY_REIGN, tape->first, tape->records,
                                   tape->end - tape->first, &err),
                     MCOMP_OK);
    fixture_close(fixture);
    fixture->options.follow = fixture->options.replay = false;
    /* opening fails even though the header shows that all records were applied */
    fixture_open_fails(fixture, MCOMP_FAILED_PRECONDITION, "not whole", NULL);
    assert_int_equal(segment_find(fixture->grid, fixture->options.node, &found, &err), MCOMP_OK);
    assert_true(found.replaying);
}

/* When the grid rolls back to a mark, the journal is ahead of the segment until the gap is filled. */
static void segment_rolls_back_to_mark(void **state)
{
    struct tape *tape = *state;
    struct fixture *fixture = tape->fixture;
    struct segment_restore restore;
    struct err err;
    segment_set_max_round(fixture->segment, 600);
    run_actors(tape, 3, write_bases);
    uint64_t marked = tape->end, size = segment_size(fixture->segment);
    uint8_t *bytes = malloc(size);
    assert_non_null(bytes);
    memcpy(bytes, fixture->segment->bytes, size);
    run_actors(tape, 4, write_bases);
    assert_memory_not_equal(bytes, fixture->segment->bytes, size);
    segment_set_max_round(fixture->segment, 700);
    tape_sync(tape);
    uint64_t generation = atomic_load(&fixture->segment->header->transaction_generation);
    fixture_close(fixture);
    assert_int_equal(segment_remove(fixture->grid, fixture->options.node, &err), MCOMP_OK);
    fixture->options.follow = fixture->options.replay = true;
    fixture_open(fixture);
    segment_replay_begin(fixture->segment, tape->first);
    assert_int_equal(
        segment_apply(fixture->segment, SEGMENT_REPLAY_REIGN, tape->first, tape->records, marked - tape->first, &err),
        MCOMP_OK);
    assert_int_equal(
        segment_replay_skip(fixture->segment, tape->records + (marked - tape->first), tape->end - marked, &err),
        MCOMP_OK);
    segment_replay_await_grid(fixture->segment, 12345);
    segment_replay_mark_loss(fixture->segment);
    segment_replay_end(fixture->segment, &(struct segment_journal){.id = TAPE_ID});
    fixture_close(fixture);
    fixture->options.follow = fixture->options.replay = false;
    assert_true(tape_open(tape) > 0);
    assert_memory_equal(bytes, fixture->segment->bytes, size);
    free(bytes);
    assert_int_equal(segment_restore_get(fixture->segment, &restore), SEGMENT_RESTORE_COMPLETE);
    assert_int_equal(restore.id, 12345);
    assert_int_equal(restore.round, 600);
    assert_int_equal(segment_max_round(fixture->segment), 700); /* round numbers are never reused */
    assert_true(atomic_load(&fixture->segment->header->transaction_generation) > generation);
    assert_int_equal(txn_prepared(fixture->segment), 0);
    tape_fill_gap(tape);
    tape_assert_replay(tape);
}

static void last_block_offset_survives_restart(void **state)
{
    struct tape *tape = *state;
    segment_journal_set_last(tape->fixture->segment, 8192);
    fixture_close(tape->fixture);
    (void)tape_open(tape);
    assert_int_equal(segment_journal_get(tape->fixture->segment).last, 8192);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, tape_setup, tape_teardown)
    const struct CMUnitTest tests[] = {
        TEST(replay_rebuilds_segment_after_random_workload),
        TEST(base_contains_no_torn_writes),
        TEST(later_write_does_not_hide_journal_gap),
        TEST(base_omits_unwritten_stripes),
        TEST(unrecorded_restore_is_detected),
        TEST(journaled_segment_requires_journal_to_open),
        TEST(unfinished_replay_can_only_be_removed),
        TEST(segment_rolls_back_to_mark),
        TEST(last_block_offset_survives_restart),
    };
    actor_init_data();
    return cmocka_run_group_tests_name("segment-journaled", tests, NULL, NULL);
}
