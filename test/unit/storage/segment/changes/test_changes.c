/* SPDX-License-Identifier: Apache-2.0 */
/** The change stream: applying it to another segment yields the same bytes, and a server can take that segment over
 *  after any record. */
#include <pthread.h>
#include <sched.h>
#include <stdlib.h>
#include <string.h>

#include "actor.h"
#include "follower.h"
#include "storage/segment/internal.h"
#include "txn.h"

#define THREADS 3u
#define STEPS (UNDER_TSAN || UNDER_ASAN ? 1500u : 6000u)
#define ROUNDS (UNDER_TSAN || UNDER_ASAN ? 4u : 10u)
#define ADDS (UNDER_TSAN || UNDER_ASAN ? 2000u : 30000u)
#define DRAIN_MS 20u /* a freeze may never drain: a prepared transaction may belong to an actor that has finished */
#define CHECK_INTERVAL 8u /* check takeover after one record in this many, because attaching is slow */
/* the lane record is too long for the units, so it goes to the overflow area */
#define LONG_BYTES (UINT64_C(150) << 10)

static void run_random_workload(struct follower *follower, bool fill)
{
    struct segment *segment = follower->fixture->segment;
    struct actor *actors[THREADS];
    pthread_t threads[THREADS], consumer;
    for (uint32_t i = 0; i < THREADS; i++) {
        actors[i] = actor_create(segment, i, STEPS);
        assert_int_equal(pthread_create(&threads[i], NULL, actor_main, actors[i]), 0);
    }
    assert_int_equal(pthread_create(&consumer, NULL, follower_main, follower), 0);
    if (fill)
        follower_resync(follower);
    for (uint32_t round = 256; round < 276; round++) {
        segment_set_max_round(segment, round);
        segment_freeze(segment);
        if (segment_wait_drained(segment, DRAIN_MS))
            segment_cut(segment, round);
        segment_thaw(segment);
    }
    for (uint32_t i = 0; i < THREADS; i++) {
        pthread_join(threads[i], NULL);
        free(actors[i]);
    }
    atomic_store(&follower->drain, true);
    pthread_join(consumer, NULL);
    atomic_store(&follower->drain, false);
    follower_assert_equal(follower);
    assert_false(segment_is_resyncing(follower->copy));
    print_message("%lu bytes of records\n", (unsigned long)segment_changes_end(segment));
}

static void copy_is_equal_after_a_random_run(void **state)
{
    run_random_workload(*state, false);
}

/* Resyncs the copy while the segment is idle. Asserts that all stripes differed if `differ` is true, and otherwise that
 * none did. */
static void resync_while_idle(struct follower *follower, bool differ)
{
    pthread_t consumer;
    for (uint32_t stripe = 0; stripe < segment_stripe_count(follower->copy); stripe++)
        atomic_store(&follower->differs[stripe], false);
    assert_int_equal(pthread_create(&consumer, NULL, follower_main, follower), 0);
    follower_resync(follower);
    atomic_store(&follower->drain, true);
    pthread_join(consumer, NULL);
    atomic_store(&follower->drain, false);
    for (uint32_t stripe = 0; stripe < segment_stripe_count(follower->copy); stripe++)
        assert_int_equal(atomic_load(&follower->differs[stripe]), differ);
    follower_assert_equal(follower);
    assert_false(segment_is_resyncing(follower->copy));
}

static void resync_repairs_corrupted_copy(void **state)
{
    struct follower *follower = *state;
    run_random_workload(follower, false);
    follower_corrupt(follower, 3);
    segment_follow(follower->copy, FOLLOWER_EPOCH, follower->applied);
    assert_true(segment_is_resyncing(follower->copy));
    follower_assert_takeover_fails(follower);
    run_random_workload(follower, true);
    follower_corrupt(follower, 4);
    resync_while_idle(follower, true);
    resync_while_idle(follower, false);
}

static void latest_primary_has_higher_generation(void **state)
{
    struct follower *follower = *state;
    struct segment *copies[] = {follower->fixture->segment, follower->copy};
    segment_bump_generation(copies[0]);
    resync_while_idle(follower, false);
    assert_true(atomic_load(&copies[0]->header->copy.generation) > atomic_load(&copies[1]->header->copy.generation));
    /* the two take over from each other in turn; the old primary keeps its generation */
    for (unsigned i = 1; i < 5; i++) {
        segment_bump_generation(copies[i % 2]);
        assert_true(atomic_load(&copies[i % 2]->header->copy.generation) >
                    atomic_load(&copies[(i + 1) % 2]->header->copy.generation));
    }
}

struct loader {
    struct segment *segment;
    uint32_t writer;
    _Atomic bool *stop;
};

/* Thread that writes all over the segment as fast as the copy consumes records. */
static void *write_continuously(void *arg)
{
    const struct loader *loader = arg;
    for (uint64_t at = 0; !atomic_load(loader->stop); at = (at + STRIPE_BYTES) % (FIXTURE_BYTES - LONG_BYTES))
        DONE(segment_write(loader->segment, loader->writer, at, LONG_BYTES, actor_data, true));
    return NULL;
}

/* Thread that consumes a record only when a writer is blocked, which keeps the ring full. */
static void *consume_only_when_full(void *arg)
{
    struct follower *follower = arg;
    struct segment *segment = follower->fixture->segment;
    while (!atomic_load(&follower->drain) || segment_changes_end(segment) != follower->applied)
        if ((!atomic_load(&follower->drain) && !segment_changes_has_waiters(segment)) || !follower_consume(follower, 1))
            sched_yield();
    return NULL;
}

static void resync_completes_while_ring_is_full(void **state)
{
    struct follower *follower = *state;
    struct loader loaders[THREADS];
    pthread_t threads[THREADS], consumer;
    _Atomic bool stop = false;
    follower_corrupt(follower, 6);
    assert_int_equal(pthread_create(&consumer, NULL, consume_only_when_full, follower), 0);
    for (uint32_t i = 0; i < THREADS; i++) {
        loaders[i] = (struct loader){follower->fixture->segment, i, &stop};
        assert_int_equal(pthread_create(&threads[i], NULL, write_continuously, &loaders[i]), 0);
    }
    while (!segment_changes_has_waiters(follower->fixture->segment))
        sched_yield();
    follower_resync(follower);
    atomic_store(&stop, true);
    for (uint32_t i = 0; i < THREADS; i++)
        pthread_join(threads[i], NULL);
    atomic_store(&follower->drain, true);
    pthread_join(consumer, NULL);
    follower_assert_equal(follower);
}

/* Writes to a stripe that is known to differ are not recorded until the stripe has been sent to the copy. */
static void stripes_are_recorded_once_the_copy_has_them(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    struct err err;
    const uint64_t second = STRIPE_BYTES;
    follower_consume_all(follower);
    follower_corrupt(follower, 8);
    segment_resync_begin(segment);
    uint64_t end = segment_changes_end(segment), found;
    DONE(segment_write(segment, 0, 0, 600, actor_data, true));
    DONE(segment_add(segment, 0, second, 1, &found, true));
    assert_int_equal(segment_changes_end(segment), end);
    assert_int_equal(segment_resync_checksums(segment, 9, 0, segment_stripe_count(segment), &err), MCOMP_OK);
    end = segment_changes_end(segment);
    /* recorded, because the stripe may turn out to be equal */
    DONE(segment_write(segment, 0, 0, 600, actor_data + 1, true));
    assert_true(segment_changes_end(segment) > end);
    follower_consume_all(follower);
    end = segment_changes_end(segment);
    DONE(segment_write(segment, 0, 0, 600, actor_data + 2, true));
    DONE(segment_add(segment, 0, second, 1, &found, true));
    assert_int_equal(segment_changes_end(segment), end);
    segment_resync_stripe(segment, 0);
    end = segment_changes_end(segment);
    DONE(segment_add(segment, 0, second, 1, &found, true));
    assert_int_equal(segment_changes_end(segment), end);
    /* recorded, because it overlaps the first stripe */
    DONE(segment_write(segment, 0, second - 4, 8, actor_data, true));
    assert_true(segment_changes_end(segment) > end);
    for (uint32_t stripe = 1; stripe < segment_stripe_count(segment); stripe++)
        segment_resync_stripe(segment, stripe);
    segment_record_sessions(segment);
    segment_resync_end(segment);
    DONE(segment_add(segment, 0, second, 1, &found, true));
    follower_consume_all(follower);
    follower_assert_equal(follower);
}

/* Restarts recording, and starts a thread that applies the records to the copy. */
static pthread_t restart_recording(struct follower *follower)
{
    pthread_t consumer;
    follower->applied = segment_changes_start(follower->fixture->segment, false);
    segment_follow(follower->copy, FOLLOWER_EPOCH, follower->applied);
    for (uint32_t stripe = 0; stripe <= FIXTURE_STRIPES; stripe++)
        atomic_store(&follower->differs[stripe], false);
    atomic_store(&follower->stop, false);
    assert_int_equal(pthread_create(&consumer, NULL, follower_main, follower), 0);
    return consumer;
}

static void stop_recording(struct follower *follower, pthread_t consumer)
{
    atomic_store(&follower->stop, true);
    pthread_join(consumer, NULL);
    segment_changes_stop(follower->fixture->segment);
}

/* Toggles recording while threads are writing. Each resync is interrupted, except the last of a round. */
static void recording_can_be_toggled_under_load(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    struct err err;
    uint32_t times = 0;
    segment_changes_stop(segment);
    follower->was_corrupted = true;
    for (uint32_t round = 0; round < ROUNDS; round++) {
        struct actor *actors[THREADS];
        pthread_t threads[THREADS], consumer;
        for (uint32_t i = 0; i < THREADS; i++) {
            actors[i] = actor_create(segment, i, STEPS);
            actors[i]->random += round * 1000;
            assert_int_equal(pthread_create(&threads[i], NULL, actor_main, actors[i]), 0);
        }
        for (uint64_t i = 0, random = round + 1; i < 20; i++, times++) {
            consumer = restart_recording(follower);
            if (i % 2 == 0) {
                segment_resync_begin(segment);
                assert_int_equal(
                    segment_resync_checksums(segment, 5, 0,
                                             (uint32_t)(fixture_random(&random) % segment_stripe_count(segment)), &err),
                    MCOMP_OK);
            }
            stop_recording(follower, consumer);
        }
        consumer = restart_recording(follower);
        follower_resync(follower);
        for (uint32_t i = 0; i < THREADS; i++) {
            pthread_join(threads[i], NULL);
            free(actors[i]);
        }
        atomic_store(&follower->drain, true);
        pthread_join(consumer, NULL);
        atomic_store(&follower->drain, false);
        follower_assert_equal(follower);
        assert_false(segment_is_resyncing(follower->copy));
        segment_changes_stop(segment);
    }
    print_message("recording began %u times\n", times + ROUNDS);
}

/* After recording stops, no writer blocks and no record is added. */
static void stopping_recording_unblocks_writers(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    struct actor *actor = actor_create(segment, 1, STEPS);
    pthread_t thread;
    while (segment_write(segment, 0, 0, FIXTURE_REDO_BYTES, actor_data, false) == SEGMENT_DONE)
        continue;
    assert_false(segment_changes_has_waiters(segment));
    assert_int_equal(pthread_create(&thread, NULL, actor_main, actor), 0);
    while (!segment_changes_has_waiters(segment))
        sched_yield();
    segment_changes_stop(segment);
    pthread_join(thread, NULL);
    if (actor->prepared)
        actor_decide(actor);
    assert_false(segment_changes_has_waiters(segment));
    uint64_t end = segment_changes_end(segment);
    DONE(segment_write(segment, 0, 0, FIXTURE_REDO_BYTES, actor_data, false));
    assert_int_equal(segment_changes_end(segment), end);
    assert_int_equal(segment_changes_start(segment, true), end);
    DONE(segment_write(segment, 0, 0, FIXTURE_REDO_BYTES, actor_data, false)); /* the ring has space again */
    assert_true(segment_changes_end(segment) > end + FIXTURE_REDO_BYTES);
    free(actor);
}

static void *add_repeatedly(void *arg)
{
    struct actor *actor = arg;
    uint64_t before;
    for (uint32_t i = 0; i < actor->steps; i++)
        DONE(segment_add(actor->segment, actor->writer, 8 * actor_random(actor, 4), 1, &before, true));
    return NULL;
}

/* Each write increments its page's write counter, which reveals the order of the records. */
static void records_are_in_the_order_of_the_writes(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    struct actor *actors[THREADS];
    pthread_t threads[THREADS];
    const uint64_t counter = (uint64_t)((uint8_t *)segment->preserve.writes - segment->object.base);
    uint64_t last = 0, ended = THREADS * ADDS;
    for (uint32_t i = 0; i < THREADS; i++) {
        actors[i] = actor_create(segment, i, ADDS);
        assert_int_equal(pthread_create(&threads[i], NULL, add_repeatedly, actors[i]), 0);
    }
    while (last < ended) {
        const struct change_record *record;
        if (segment_changes_get(segment, follower->applied, 1, (const uint8_t **)&record) == 0) {
            sched_yield();
            continue;
        }
        if (record->range_count == 2 && record->range[1].offset == counter) {
            struct layout_writes writes;
            memcpy(&writes, (const uint8_t *)(record->range + 2) + record->range[0].length, sizeof writes);
            assert_int_equal(writes.count, last + 1);
            last = writes.count;
        }
        assert_true(follower_consume(follower, 1));
    }
    for (uint32_t i = 0; i < THREADS; i++) {
        pthread_join(threads[i], NULL);
        free(actors[i]);
    }
    follower_assert_equal(follower);
}

static void copy_can_be_taken_over_after_any_record(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    struct actor *actor = actor_create(segment, 0, 300);
    follower_consume_all(follower); /* the copy is in sync from here on */
    actor_main(actor);
    uint32_t checks = 0, prepared = 0;
    while (follower_consume(follower, 1)) {
        if (actor_random(actor, CHECK_INTERVAL) != 0)
            continue;
        prepared += follower_check_takeover(follower);
        checks++;
    }
    follower_assert_equal(follower);
    assert_true(checks > 20 && prepared > 5);
    free(actor);
}

/* Once released, the storage of a lane's last transaction may be reused by other lanes. */
static void lane_is_cleared_before_its_storage_is_freed(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    static uint8_t answer[LONG_BYTES];
    struct lane_id id = txn_open(segment, 1);
    const struct layout_lane *copied = &follower->copy->sessions.table[id.session].lane[id.lane];
    /* 600 bytes fit in the units; LONG_BYTES needs the overflow area */
    const uint64_t lengths[] = {600, LONG_BYTES, 1};
    for (size_t i = 0; i < sizeof lengths / sizeof lengths[0]; i++, id.sequence++) {
        struct txn_item read[] = {READ(0, lengths[i])};
        struct segment_items items = ITEMS(read, answer);
        struct lane_view view;
        follower_consume_all(follower);
        DONE(txn_execute(segment, 0, &id, &items, &view));
        assert_true(follower_consume(follower, 1));
        assert_true(i == 0 || lane_get(copied) == lane_word(id.sequence, LANE_ABORTED, LANE_REASON_NONE));
    }
    follower_consume_all(follower);
    follower_assert_equal(follower);
}

static void restore_is_recorded(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    const struct segment_restore restore = {.id = 5, .file = 6, .round = 7};
    struct segment_restore found;
    struct actor *actor = actor_create(segment, 0, 200);
    actor_main(actor);
    segment_restore_begin(segment, &restore);
    assert_true(segment_restore_write(segment, 100, 5000, actor_data, FIXTURE_BYTES - 5100, false));
    follower_consume_all(follower);
    assert_int_equal(segment_restore_get(follower->copy, &found), SEGMENT_RESTORE_PART);
    assert_true(found.id == 5 && found.file == 6 && found.round == 7);
    segment_restore_complete(segment);
    segment_restored(segment);
    follower_consume_all(follower);
    assert_int_equal(segment_restore_get(follower->copy, &found), SEGMENT_RESTORE_NONE);
    follower_assert_equal(follower);
    free(actor);
}

static void full_ring_blocks_only_writers(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    uint64_t word;
    while (segment_write(segment, 0, 0, FIXTURE_REDO_BYTES, actor_data, false) == SEGMENT_DONE)
        assert_true(segment_changes_end(segment) <= FOLLOWER_RING_BYTES);
    assert_int_equal(segment_write(segment, 0, 0, FIXTURE_REDO_BYTES, actor_data, false), SEGMENT_BUSY);
    DONE(segment_read(segment, 0, sizeof word, &word, false));
    (void)txn_open(segment, 9); /* a short record never waits for long ones */
    assert_true(follower_consume(follower, 1));
    assert_true(follower_consume(follower, FOLLOWER_RING_BYTES));
    DONE(segment_write(segment, 0, 0, FIXTURE_REDO_BYTES, actor_data, false));
    follower_consume_all(follower);
    follower_assert_equal(follower);
}

static void abandoned_ring_blocks_no_writer(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    pthread_t thread;
    struct actor *actor = actor_create(segment, 1, STEPS); /* writes far more than the ring holds */
    while (segment_write(segment, 0, 0, FIXTURE_REDO_BYTES, actor_data, false) == SEGMENT_DONE)
        continue;
    assert_int_equal(pthread_create(&thread, NULL, actor_main, actor), 0);
    segment_changes_abandon(segment);
    pthread_join(thread, NULL);
    free(actor);
}

/* A process reuses its ring each time it becomes primary, so unsent records must not be left in it. */
static void borrowed_ring_is_zeroed_on_close(void **state)
{
    struct fixture *fixture = *state;
    struct changes_ring ring = {0};
    struct err err;
    uint64_t capacity = changes_min_capacity(FIXTURE_REDO_BYTES);
    assert_int_equal(changes_ring_open(&ring, capacity, &err), MCOMP_OK);
    for (uint32_t round = 0; round < 4; round++) {
        assert_int_equal(segment_changes_open(fixture->segment, capacity, &ring, &err), MCOMP_OK);
        (void)segment_changes_start(fixture->segment, true);
        for (uint32_t i = 0; i < 100; i++) {
            if (i == 90 && round % 2)
                segment_changes_abandon(fixture->segment);
            DONE(segment_write(fixture->segment, 0, 7 * i, 5000, actor_data, true));
        }
        fixture_close(fixture);
        for (uint64_t i = 0; i < ring.bytes; i += 8)
            assert_int_equal(*(const uint64_t *)(const void *)(ring.memory + i), 0);
        fixture_open(fixture);
    }
    changes_ring_close(&ring);
}

static void bad_records_are_refused(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment, *copy = follower->copy;
    _Alignas(8) uint8_t bytes[256] = {0};
    struct change_record *record = (void *)bytes;
    struct err err;
    const uint8_t *records;
    DONE(segment_write(segment, 0, 0, 5, "hello", true));
    size_t size = segment_changes_get(segment, 0, 1 << 20, &records);
    /* not the next position */
    assert_int_equal(segment_apply(copy, 7, 8, records, size, &err), MCOMP_FAILED_PRECONDITION);
    assert_int_equal(segment_apply(copy, 7, 0, records, size - 8, &err), MCOMP_DATA_LOSS);
    assert_int_equal(segment_apply(copy, 7, 0, records, size, &err), MCOMP_OK);
    /* wrong primary epoch */
    assert_int_equal(segment_apply(copy, 8, 0, records, size, &err), MCOMP_FAILED_PRECONDITION);
    assert_int_equal(segment_apply(copy, 7, 0, records, size, &err), MCOMP_OK); /* already applied, so skipped */
    const struct change_range bad[] = {
        {0, 8}, /* the header's magic */
        {offsetof(struct layout_header, ready), 4},
        {(uint64_t)(copy->redo - copy->object.base), 8},
        {(uint64_t)(copy->bytes + copy->size - copy->object.base) - 4, 8}, /* past the end of the data */
        {UINT64_MAX >> 2, 8},
        {offsetof(struct layout_header, max_round), UINT64_MAX},
        {(uint64_t)(copy->bytes - copy->object.base) | CHANGE_ZEROS, 8},
        {UINT64_MAX >> 2 | CHANGE_OVERFLOW, 8},
    };
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        atomic_store(&record->bytes, 32);
        record->range_count = 1;
        record->range[0] = bad[i];
        if (segment_apply(copy, 7, size, bytes, 32, &err) == MCOMP_OK)
            fail_msg("bad range %zu was applied", i);
    }
    record->range[0] = (struct change_range){offsetof(struct layout_header, max_round), 4};
    const uint32_t lengths[] = {0, 4, 16, 30, 264, UINT32_MAX};
    for (size_t i = 0; i < sizeof lengths / sizeof lengths[0]; i++) {
        atomic_store(&record->bytes, lengths[i]);
        assert_int_equal(segment_apply(copy, 7, size, bytes, sizeof bytes, &err), MCOMP_DATA_LOSS);
    }
    record->range_count = UINT32_MAX;
    atomic_store(&record->bytes, 32);
    assert_int_equal(segment_apply(copy, 7, size, bytes, 32, &err), MCOMP_DATA_LOSS);
    follower->applied = size;
    follower_assert_equal(follower);
}

/* Applies real records with a few flipped bits. The fixed header and the stripe table must never change. */
static void corrupt_records_cannot_change_protected_sections(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment, *copy = follower->copy;
    struct actor *actor = actor_create(segment, 0, 300);
    const struct layout_section *stripes =
        layout_section(copy->header->fixed.section, copy->header->fixed.section_count, LAYOUT_STRIPES);
    static uint8_t fixed[1088], bytes[20000];
    struct err err;
    const uint8_t *records;
    uint32_t applied = 0, refused = 0;
    actor_main(actor);
    memcpy(fixed, copy->header, sizeof fixed);
    for (uint64_t at = 0, size; (size = segment_changes_get(segment, at, 3000, &records)) > 0; at += size) {
        for (uint32_t round = 0; round < 30 && size <= sizeof bytes; round++) {
            uint64_t reign, first = segment_applied_position(copy, &reign);
            memcpy(bytes, records, size);
            for (uint64_t i = 0; i <= round % 4; i++)
                bytes[actor_random(actor, i % 2        ? size
                                          : size < 100 ? size
                                                       : 100)] ^= (uint8_t)(1u << actor_random(actor, 8));
            *(segment_apply(copy, FOLLOWER_EPOCH, first, bytes, size, &err) == MCOMP_OK ? &applied : &refused) += 1;
        }
        assert_memory_equal(copy->header, fixed, sizeof fixed);
        for (uint64_t i = 0; i < stripes->bytes; i++)
            assert_int_equal(copy->object.base[stripes->offset + i], 0);
    }
    print_message("%u applied, %u refused\n", applied, refused);
    assert_true(applied > 100 && refused > 100);
    free(actor);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(copy_is_equal_after_a_random_run, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(resync_repairs_corrupted_copy, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(latest_primary_has_higher_generation, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(resync_completes_while_ring_is_full, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(stripes_are_recorded_once_the_copy_has_them, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(recording_can_be_toggled_under_load, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(stopping_recording_unblocks_writers, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(records_are_in_the_order_of_the_writes, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(copy_can_be_taken_over_after_any_record, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(lane_is_cleared_before_its_storage_is_freed, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(restore_is_recorded, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(full_ring_blocks_only_writers, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(abandoned_ring_blocks_no_writer, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(borrowed_ring_is_zeroed_on_close, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(bad_records_are_refused, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(corrupt_records_cannot_change_protected_sections, follower_setup,
                                        follower_teardown),
    };
    actor_init_data();
    return cmocka_run_group_tests_name("segment-changes", tests, NULL, NULL);
}
