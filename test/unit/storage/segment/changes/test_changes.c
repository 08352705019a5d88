/* SPDX-License-Identifier: Apache-2.0 */
/** The record of changes: applied to another segment it gives the same bytes, and after each record one that a server can take over. */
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
#define EACH 8u /* one record in so many is looked at: an attach takes its time */
#define LONG_BYTES (UINT64_C(150) << 10) /* its record is too long for the units */

static void run_at_random(struct follower *follower, bool fill)
{
    struct segment *segment = follower->fixture->segment;
    struct actor *actors[THREADS];
    pthread_t threads[THREADS], taker;
    for (uint32_t i = 0; i < THREADS; i++) {
        actors[i] = actor_make(segment, i, STEPS);
        assert_int_equal(pthread_create(&threads[i], NULL, actor_main, actors[i]), 0);
    }
    assert_int_equal(pthread_create(&taker, NULL, follower_main, follower), 0);
    if (fill)
        follower_fill(follower);
    for (uint32_t round = 256; round < 276; round++) {
        segment_set_max_round(segment, round);
        segment_freeze(segment);
        for (uint32_t i = 0; i < 1000 && !segment_wait_drained(segment, 0); i++)
            sched_yield(); /* a prepared transaction may wait for an actor that is at its end */
        if (segment_wait_drained(segment, 0))
            segment_cut(segment, round);
        segment_thaw(segment);
    }
    for (uint32_t i = 0; i < THREADS; i++) {
        pthread_join(threads[i], NULL);
        free(actors[i]);
    }
    atomic_store(&follower->all, true);
    pthread_join(taker, NULL);
    atomic_store(&follower->all, false);
    follower_assert_equal(follower);
    assert_false(segment_is_filling(follower->copy));
    print_message("%lu bytes of records\n", (unsigned long)segment_changes_end(segment));
}

static void copy_is_equal_after_a_random_run(void **state)
{
    run_at_random(*state, false);
}

/* Fill the copy while nothing happens, and expect that all stripes differed, or none. */
static void fill_at_rest(struct follower *follower, bool differ)
{
    pthread_t taker;
    for (uint32_t stripe = 0; stripe < segment_stripes(follower->copy); stripe++)
        atomic_store(&follower->differs[stripe], false);
    assert_int_equal(pthread_create(&taker, NULL, follower_main, follower), 0);
    follower_fill(follower);
    atomic_store(&follower->all, true);
    pthread_join(taker, NULL);
    atomic_store(&follower->all, false);
    for (uint32_t stripe = 0; stripe < segment_stripes(follower->copy); stripe++)
        assert_int_equal(atomic_load(&follower->differs[stripe]), differ);
    follower_assert_equal(follower);
    assert_false(segment_is_filling(follower->copy));
}

static void copy_is_filled_whatever_it_has(void **state)
{
    struct follower *follower = *state;
    run_at_random(follower, false);
    follower_spoil(follower, 3);
    segment_follow(follower->copy, FOLLOWER_REIGN, follower->applied);
    assert_true(segment_is_filling(follower->copy));
    follower_assert_refused(follower);
    run_at_random(follower, true);
    follower_spoil(follower, 4);
    fill_at_rest(follower, true);
    fill_at_rest(follower, false);
}

static void what_was_served_last_has_the_higher_number(void **state)
{
    struct follower *follower = *state;
    struct segment *turn[] = {follower->fixture->segment, follower->copy};
    segment_renew(turn[0]);
    fill_at_rest(follower, false);
    assert_true(atomic_load(&turn[0]->header->copy.generation) > atomic_load(&turn[1]->header->copy.generation));
    for (unsigned i = 1; i < 5; i++) { /* each takes over from the other one, whose number stays */
        segment_renew(turn[i % 2]);
        assert_true(atomic_load(&turn[i % 2]->header->copy.generation) > atomic_load(&turn[(i + 1) % 2]->header->copy.generation));
    }
}

struct loader {
    struct segment *segment;
    uint32_t writer;
    _Atomic bool *over;
};

/* As much as the copy takes, everywhere. */
static void *load(void *arg)
{
    const struct loader *loader = arg;
    for (uint64_t at = 0; !atomic_load(loader->over); at = (at + STRIPE_BYTES) % (FIXTURE_BYTES - LONG_BYTES))
        DONE(segment_write(loader->segment, loader->writer, at, LONG_BYTES, actor_noise, true));
    return NULL;
}

/* There is never more room than for the next one who waits. */
static void *take_reluctantly(void *arg)
{
    struct follower *follower = arg;
    struct segment *segment = follower->fixture->segment;
    while (!atomic_load(&follower->all) || segment_changes_end(segment) != follower->applied)
        if ((!atomic_load(&follower->all) && !segment_changes_hold_up(segment)) || !follower_take(follower, 1))
            sched_yield();
    return NULL;
}

static void filling_ends_though_writers_use_up_all_room(void **state)
{
    struct follower *follower = *state;
    struct loader loaders[THREADS];
    pthread_t threads[THREADS], taker;
    _Atomic bool over = false;
    follower_spoil(follower, 6);
    assert_int_equal(pthread_create(&taker, NULL, take_reluctantly, follower), 0);
    for (uint32_t i = 0; i < THREADS; i++) {
        loaders[i] = (struct loader){follower->fixture->segment, i, &over};
        assert_int_equal(pthread_create(&threads[i], NULL, load, &loaders[i]), 0);
    }
    while (!segment_changes_hold_up(follower->fixture->segment))
        sched_yield();
    follower_fill(follower);
    atomic_store(&over, true);
    for (uint32_t i = 0; i < THREADS; i++)
        pthread_join(threads[i], NULL);
    atomic_store(&follower->all, true);
    pthread_join(taker, NULL);
    follower_assert_equal(follower);
}

/* What is written to a stripe before the copy has it, and that is found different, costs no record; afterwards all does. */
static void stripes_are_recorded_once_the_copy_has_them(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    struct err err;
    const uint64_t second = STRIPE_BYTES;
    follower_take_all(follower);
    follower_spoil(follower, 8);
    segment_fill_begin(segment);
    uint64_t end = segment_changes_end(segment), found;
    DONE(segment_write(segment, 0, 0, 600, actor_noise, true));
    DONE(segment_add(segment, 0, second, 1, &found, true));
    assert_int_equal(segment_changes_end(segment), end);
    assert_int_equal(segment_fill_compare(segment, 9, 0, segment_stripes(segment), &err), MCOMP_OK);
    end = segment_changes_end(segment);
    DONE(segment_write(segment, 0, 0, 600, actor_noise + 1, true)); /* it may be equal */
    assert_true(segment_changes_end(segment) > end);
    follower_take_all(follower);
    end = segment_changes_end(segment);
    DONE(segment_write(segment, 0, 0, 600, actor_noise + 2, true));
    DONE(segment_add(segment, 0, second, 1, &found, true));
    assert_int_equal(segment_changes_end(segment), end);
    segment_fill_stripe(segment, 0);
    end = segment_changes_end(segment);
    DONE(segment_add(segment, 0, second, 1, &found, true));
    assert_int_equal(segment_changes_end(segment), end);
    DONE(segment_write(segment, 0, second - 4, 8, actor_noise, true)); /* the first stripe needs it */
    assert_true(segment_changes_end(segment) > end);
    for (uint32_t stripe = 1; stripe < segment_stripes(segment); stripe++)
        segment_fill_stripe(segment, stripe);
    segment_fill_sessions(segment);
    segment_fill_end(segment);
    DONE(segment_add(segment, 0, second, 1, &found, true));
    follower_take_all(follower);
    follower_assert_equal(follower);
}

/* Record from now on, and let the copy follow. */
static pthread_t record_again(struct follower *follower)
{
    pthread_t taker;
    follower->applied = segment_changes_start(follower->fixture->segment, false);
    segment_follow(follower->copy, FOLLOWER_REIGN, follower->applied);
    for (uint32_t stripe = 0; stripe <= FIXTURE_STRIPES; stripe++)
        atomic_store(&follower->differs[stripe], false);
    atomic_store(&follower->leaves, false);
    assert_int_equal(pthread_create(&taker, NULL, follower_main, follower), 0);
    return taker;
}

static void record_no_more(struct follower *follower, pthread_t taker)
{
    atomic_store(&follower->leaves, true);
    pthread_join(taker, NULL);
    segment_changes_stop(follower->fixture->segment);
}

/* Switch recording off and on, while threads work, and fill the copy, each time in part, and the last time to the end. */
static void recording_begins_and_ends_while_all_work(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    struct err err;
    uint32_t times = 0;
    segment_changes_stop(segment);
    follower->was_spoiled = true;
    for (uint32_t round = 0; round < ROUNDS; round++) {
        struct actor *actors[THREADS];
        pthread_t threads[THREADS], taker;
        for (uint32_t i = 0; i < THREADS; i++) {
            actors[i] = actor_make(segment, i, STEPS);
            actors[i]->random += round * 1000;
            assert_int_equal(pthread_create(&threads[i], NULL, actor_main, actors[i]), 0);
        }
        for (uint64_t i = 0, random = round + 1; i < 20; i++, times++) {
            taker = record_again(follower);
            if (i % 2 == 0) {
                segment_fill_begin(segment);
                assert_int_equal(segment_fill_compare(segment, 5, 0, (uint32_t)(fixture_random(&random) % segment_stripes(segment)), &err), MCOMP_OK);
            }
            record_no_more(follower, taker);
        }
        taker = record_again(follower);
        follower_fill(follower);
        for (uint32_t i = 0; i < THREADS; i++) {
            pthread_join(threads[i], NULL);
            free(actors[i]);
        }
        atomic_store(&follower->all, true);
        pthread_join(taker, NULL);
        atomic_store(&follower->all, false);
        follower_assert_equal(follower);
        assert_false(segment_is_filling(follower->copy));
        segment_changes_stop(segment);
    }
    print_message("recording began %u times\n", times + ROUNDS);
}

/* All works as if nobody had ever recorded, and nobody waits. */
static void stopped_recording_leaves_nothing_behind(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    struct actor *actor = actor_make(segment, 1, STEPS);
    pthread_t thread;
    while (segment_write(segment, 0, 0, FIXTURE_REDO_BYTES, actor_noise, false) == SEGMENT_DONE)
        continue;
    assert_false(segment_changes_hold_up(segment));
    assert_int_equal(pthread_create(&thread, NULL, actor_main, actor), 0);
    while (!segment_changes_hold_up(segment))
        sched_yield();
    segment_changes_stop(segment);
    pthread_join(thread, NULL);
    if (actor->prepared)
        actor_decide(actor);
    assert_false(segment_changes_hold_up(segment));
    uint64_t end = segment_changes_end(segment);
    DONE(segment_write(segment, 0, 0, FIXTURE_REDO_BYTES, actor_noise, false));
    assert_int_equal(segment_changes_end(segment), end);
    assert_int_equal(segment_changes_start(segment, true), end);
    DONE(segment_write(segment, 0, 0, FIXTURE_REDO_BYTES, actor_noise, false)); /* there is room again */
    assert_true(segment_changes_end(segment) > end + FIXTURE_REDO_BYTES);
    free(actor);
}

static void *add_often(void *arg)
{
    struct actor *actor = arg;
    uint64_t before;
    for (uint32_t i = 0; i < actor->steps; i++)
        DONE(segment_add(actor->segment, actor->writer, 8 * actor_pick(actor, 4), 1, &before, true));
    return NULL;
}

/* Each write counts itself in its page, so that the records of a page tell its order. */
static void records_are_in_the_order_of_the_writes(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    struct actor *actors[THREADS];
    pthread_t threads[THREADS];
    const uint64_t counter = (uint64_t)((uint8_t *)segment->preserve.writes - segment->object.base);
    uint64_t last = 0, ended = THREADS * ADDS;
    for (uint32_t i = 0; i < THREADS; i++) {
        actors[i] = actor_make(segment, i, ADDS);
        assert_int_equal(pthread_create(&threads[i], NULL, add_often, actors[i]), 0);
    }
    while (last < ended) {
        const struct change_record *record;
        if (segment_changes_get(segment, follower->applied, 1, (const uint8_t **)&record) == 0) {
            sched_yield();
            continue;
        }
        if (record->range_count == 2 && record->range[1].place == counter) {
            struct layout_writes writes;
            memcpy(&writes, (const uint8_t *)(record->range + 2) + record->range[0].length, sizeof writes);
            assert_int_equal(writes.count, last + 1);
            last = writes.count;
        }
        assert_true(follower_take(follower, 1));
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
    struct actor *actor = actor_make(segment, 0, 300);
    follower_take_all(follower); /* from here on it is whole */
    actor_main(actor);
    uint32_t looks = 0, prepared = 0;
    while (follower_take(follower, 1)) {
        if (actor_pick(actor, EACH) != 0)
            continue;
        prepared += follower_check_takeover(follower);
        looks++;
    }
    follower_assert_equal(follower);
    assert_true(looks > 20 && prepared > 5);
    free(actor);
}

/* Others may use the room of its last transaction from then on. */
static void lane_is_empty_before_its_room_is_given_back(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    static uint8_t answer[LONG_BYTES];
    struct lane_id id = txn_open(segment, 1);
    const struct layout_lane *copied = &follower->copy->sessions.table[id.session].lane[id.lane];
    const uint64_t lengths[] = {600, LONG_BYTES, 1}; /* in units, in the annex */
    for (size_t i = 0; i < sizeof lengths / sizeof lengths[0]; i++, id.sequence++) {
        struct txn_item read[] = {READ(0, lengths[i])};
        struct segment_items items = ITEMS(read, answer);
        struct lane_view view;
        follower_take_all(follower);
        DONE(txn_execute(segment, 0, &id, &items, &view));
        assert_true(follower_take(follower, 1));
        assert_true(i == 0 || lane_get(copied) == lane_word(id.sequence, LANE_ABORTED, LANE_REASON_NONE));
    }
    follower_take_all(follower);
    follower_assert_equal(follower);
}

static void restore_is_recorded(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    const struct segment_restore restore = {.id = 5, .file = 6, .round = 7};
    struct segment_restore found;
    struct actor *actor = actor_make(segment, 0, 200);
    actor_main(actor);
    segment_restore_begin(segment, &restore);
    assert_true(segment_restore_write(segment, 100, 5000, actor_noise, FIXTURE_BYTES - 5100, false));
    follower_take_all(follower);
    assert_int_equal(segment_restore_get(follower->copy, &found), SEGMENT_RESTORE_PART);
    assert_true(found.id == 5 && found.file == 6 && found.round == 7);
    segment_restore_complete(segment);
    segment_restored(segment);
    follower_take_all(follower);
    assert_int_equal(segment_restore_get(follower->copy, &found), SEGMENT_RESTORE_NONE);
    follower_assert_equal(follower);
    free(actor);
}

static void full_ring_lets_writers_wait_and_others_go_on(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    uint64_t word;
    while (segment_write(segment, 0, 0, FIXTURE_REDO_BYTES, actor_noise, false) == SEGMENT_DONE)
        assert_true(segment_changes_end(segment) <= FOLLOWER_ROOM);
    assert_int_equal(segment_write(segment, 0, 0, FIXTURE_REDO_BYTES, actor_noise, false), SEGMENT_BUSY);
    DONE(segment_read(segment, 0, sizeof word, &word, false));
    (void)txn_open(segment, 9); /* which never waits for long ones */
    assert_true(follower_take(follower, 1));
    assert_true(follower_take(follower, FOLLOWER_ROOM));
    DONE(segment_write(segment, 0, 0, FIXTURE_REDO_BYTES, actor_noise, false));
    follower_take_all(follower);
    follower_assert_equal(follower);
}

static void abandoned_ring_stops_nobody(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    pthread_t thread;
    struct actor *actor = actor_make(segment, 1, STEPS); /* far more than there is room for */
    while (segment_write(segment, 0, 0, FIXTURE_REDO_BYTES, actor_noise, false) == SEGMENT_DONE)
        continue;
    assert_int_equal(pthread_create(&thread, NULL, actor_main, actor), 0);
    segment_changes_abandon(segment);
    pthread_join(thread, NULL);
    free(actor);
}

/* A process has the same ring each time that it serves the node: what it did not send must not be taken for records of the next time. */
static void lent_ring_is_given_back_empty(void **state)
{
    struct fixture *fixture = *state;
    struct changes_ring ring = {0};
    struct err err;
    uint64_t room = changes_room_min(FIXTURE_REDO_BYTES);
    assert_int_equal(changes_ring_open(&ring, room, &err), MCOMP_OK);
    for (uint32_t round = 0; round < 4; round++) {
        assert_int_equal(segment_changes_open(fixture->segment, room, &ring, &err), MCOMP_OK);
        (void)segment_changes_start(fixture->segment, true);
        for (uint32_t i = 0; i < 100; i++) {
            if (i == 90 && round % 2)
                segment_changes_abandon(fixture->segment);
            DONE(segment_write(fixture->segment, 0, 7 * i, 5000, actor_noise, true));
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
    assert_int_equal(segment_apply(copy, 7, 8, records, size, &err), MCOMP_FAILED_PRECONDITION); /* not the first */
    assert_int_equal(segment_apply(copy, 7, 0, records, size - 8, &err), MCOMP_DATA_LOSS);
    assert_int_equal(segment_apply(copy, 7, 0, records, size, &err), MCOMP_OK);
    assert_int_equal(segment_apply(copy, 8, 0, records, size, &err), MCOMP_FAILED_PRECONDITION); /* of another reign */
    assert_int_equal(segment_apply(copy, 7, 0, records, size, &err), MCOMP_OK); /* skipped */
    const struct change_range bad[] = {
        {0, 8},                                              /* the header's magic */
        {offsetof(struct layout_header, ready), 4},
        {(uint64_t)(copy->redo - copy->object.base), 8},
        {(uint64_t)(copy->bytes + copy->size - copy->object.base) - 4, 8}, /* beyond the data */
        {UINT64_MAX >> 2, 8},
        {offsetof(struct layout_header, max_round), UINT64_MAX},
        {(uint64_t)(copy->bytes - copy->object.base) | CHANGE_ZEROS, 8},
        {UINT64_MAX >> 2 | CHANGE_IN_ANNEX, 8},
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

/* Real records with a few wrong bytes. What they may not change stays as it was, whatever else comes of them. */
static void spoiled_records_do_no_harm(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment, *copy = follower->copy;
    struct actor *actor = actor_make(segment, 0, 300);
    const struct layout_section *stripes = layout_section(copy->header->fixed.section, copy->header->fixed.section_count, LAYOUT_STRIPES);
    static uint8_t fixed[1088], bytes[20000];
    struct err err;
    const uint8_t *records;
    uint32_t applied = 0, refused = 0;
    actor_main(actor);
    memcpy(fixed, copy->header, sizeof fixed);
    for (uint64_t at = 0, size; (size = segment_changes_get(segment, at, 3000, &records)) > 0; at += size) {
        for (uint32_t round = 0; round < 30 && size <= sizeof bytes; round++) {
            uint64_t reign, first = segment_applied(copy, &reign);
            memcpy(bytes, records, size);
            for (uint64_t i = 0; i <= round % 4; i++)
                bytes[actor_pick(actor, i % 2 ? size : size < 100 ? size : 100)] ^= (uint8_t)(1u << actor_pick(actor, 8));
            *(segment_apply(copy, FOLLOWER_REIGN, first, bytes, size, &err) == MCOMP_OK ? &applied : &refused) += 1;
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
        cmocka_unit_test_setup_teardown(copy_is_filled_whatever_it_has, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(what_was_served_last_has_the_higher_number, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(filling_ends_though_writers_use_up_all_room, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(stripes_are_recorded_once_the_copy_has_them, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(recording_begins_and_ends_while_all_work, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(stopped_recording_leaves_nothing_behind, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(records_are_in_the_order_of_the_writes, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(copy_can_be_taken_over_after_any_record, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(lane_is_empty_before_its_room_is_given_back, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(restore_is_recorded, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(full_ring_lets_writers_wait_and_others_go_on, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(abandoned_ring_stops_nobody, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(lent_ring_is_given_back_empty, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(bad_records_are_refused, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(spoiled_records_do_no_harm, follower_setup, follower_teardown),
    };
    actor_make_noise();
    return cmocka_run_group_tests_name("segment-changes", tests, NULL, NULL);
}
