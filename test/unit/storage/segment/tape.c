/* SPDX-License-Identifier: Apache-2.0 */
#include "tape.h"

#include <inttypes.h>
#include <sched.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#include "follower.h"
#include "storage/segment/internal.h"
#include "storage/segment/changes/apply_data.h"
#include "storage/segment/changes/relay.h"
#include "txn.h"

#define TAPE_BYTES (256u << 20)

static void start_recording(struct tape *tape)
{
    assert_int_equal(segment_changes_start(tape->fixture->segment, true), tape->synced);
    tape->end = tape->synced;
}

static void open_changes(const struct tape *tape)
{
    struct err err;
    fixture_open(tape->fixture);
    assert_int_equal(segment_changes_open(tape->fixture->segment, FOLLOWER_RING_BYTES, NULL, &err), MCOMP_OK);
}

int tape_setup(void **state)
{
    struct tape *tape = calloc(1, sizeof *tape);
    *state = tape;
    tape->records = aligned_alloc(8, TAPE_BYTES);
    if (!tape->records || fixture_setup((void **)&tape->fixture) != 0)
        return -1;
    tape->fixture->options.journal = true;
    open_changes(tape);
    segment_journal_attach(tape->fixture->segment, TAPE_ID);
    start_recording(tape);
    tape_compact(tape);
    return 0;
}

int tape_teardown(void **state)
{
    struct tape *tape = *state;
    struct fixture *fixture = tape->fixture;
    static const char *const ends[] = {"", OBJECT_PRESERVED, OBJECT_RECORDS, OBJECT_LOCK};
    char name[OBJECT_NAME_BYTES];
    for (size_t i = 0; i < sizeof ends / sizeof *ends; i++) { /* A failed comparison leaves the replayed segment. */
        object_name(name, fixture->grid, fixture->options.node | SEGMENT_SECOND, ends[i]);
        shm_unlink(name);
    }
    free(tape->records);
    free(tape);
    return fixture_teardown((void **)&fixture);
}

static bool consume(struct tape *tape, size_t max_bytes)
{
    struct segment *segment = tape->fixture->segment;
    const uint8_t *records;
    size_t bytes = segment_changes_get(segment, tape->end, max_bytes, &records);
    MC_ASSERT(tape->end + bytes - tape->first <= TAPE_BYTES);
    memcpy(tape->records + (tape->end - tape->first), records, bytes);
    tape->end += bytes;
    segment_changes_drop(segment, tape->end);
    tape->ends[tape->end_count % TAPE_ENDS] = tape->end;
    tape->end_count += bytes > 0;
    return bytes > 0;
}

void tape_consume(struct tape *tape)
{
    while (consume(tape, 1 << 20))
        continue;
}

static void *consumer_main(void *arg)
{
    struct tape *tape = arg;
    while (!atomic_load(&tape->stop))
        if (!consume(tape, 20000))
            sched_yield();
    return NULL;
}

void tape_start_consumer(struct tape *tape)
{
    atomic_store(&tape->stop, false);
    assert_int_equal(pthread_create(&tape->consumer, NULL, consumer_main, tape), 0);
    tape->running = true;
}

void tape_stop_consumer(struct tape *tape)
{
    atomic_store(&tape->stop, true);
    pthread_join(tape->consumer, NULL);
    tape->running = false;
    tape_consume(tape);
}

void tape_sync(struct tape *tape)
{
    tape_consume(tape);
    tape->synced = tape->end;
}

uint64_t tape_write_base(struct tape *tape)
{
    struct segment *segment = tape->fixture->segment;
    uint64_t begin = segment_changes_end(segment);
    for (uint32_t stripe = 0; stripe < segment_stripe_count(segment); stripe++) {
        (void)segment_journal_record_base_stripe(segment, stripe);
        if (!tape->running)
            tape_consume(tape);
    }
    segment_record_sessions(segment);
    segment_journal_record_header(segment);
    return begin;
}

void tape_discard_before(struct tape *tape, uint64_t base)
{
    tape_sync(tape);
    memmove(tape->records, tape->records + (base - tape->first), tape->end - base);
    tape->first = base;
}

uint32_t tape_open(struct tape *tape)
{
    open_changes(tape);
    assert_int_equal(segment_journal_get(tape->fixture->segment).id, TAPE_ID);
    uint32_t lacking = segment_journal_resume(tape->fixture->segment, tape->synced);
    segment_relay_enable(tape->fixture->segment, tape->fixture->options.follow);
    start_recording(tape);
    return lacking;
}

void tape_fill_gap(struct tape *tape)
{
    struct segment *segment = tape->fixture->segment;
    for (uint32_t stripe = 0; stripe < segment_stripe_count(segment); stripe++) {
        (void)segment_journal_record_missing(segment, stripe);
        if (!tape->running)
            tape_consume(tape);
    }
    segment_record_sessions(segment);
    segment_journal_record_header(segment);
}

static uint8_t *get_part(void *bytes, uint64_t index)
{
    return (uint8_t *)bytes + index * PAST_SEGMENT_PART_BYTES;
}

/** Asserts that point-in-time replay, which rebuilds only the data, matches the segment. */
static void assert_past(const struct tape *tape)
{
    const struct segment *segment = tape->fixture->segment;
    uint8_t shape[SEGMENT_SHAPE_BYTES];
    struct past_segment past;
    struct err err;
    segment_get_shape(segment, shape);
    assert_int_equal(past_segment_init(&past, shape, &err), MCOMP_OK);
    assert_int_equal(past.size, segment->size);
    past.get_part = get_part;
    past.arg = calloc(past.size, 1);
    assert_non_null(past.arg);
    if (past_segment_apply(&past, tape->records, tape->end - tape->first, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
    assert_memory_equal(past.arg, segment->bytes, past.size);
    bool is_at_mark = atomic_load(&segment->header->restore_file) == SEGMENT_RESTORE_JOURNAL;
    assert_int_equal(past_segment_is_consistent(&past),
                     atomic_load(&segment->header->restoring) == SEGMENT_RESTORE_NONE || is_at_mark);
    free(past.arg);
}

void tape_assert_replay(struct tape *tape)
{
    struct follower follower = {
        .fixture = tape->fixture, .options = tape->fixture->options, .applied = tape->end, .was_corrupted = true};
    struct err err;
    tape_consume(tape);
    atomic_store(&follower.applied, tape->end);
    follower.options.second = follower.options.follow = follower.options.replay = true;
    follower.options.redo_bytes = changes_record_max(FIXTURE_REDO_BYTES);
    assert_int_equal(segment_open(&follower.copy, &follower.options, &err), MCOMP_OK);
    segment_follow(follower.copy, FOLLOWER_EPOCH, tape->first);
    if (segment_apply(follower.copy, FOLLOWER_EPOCH, tape->first, tape->records, tape->end - tape->first, &err) !=
        MCOMP_OK)
        fail_msg("%s", err.text);
    follower_assert_equal(&follower);
    assert_past(tape);
    segment_replay_end(follower.copy, &(struct segment_journal){.id = TAPE_ID});
    segment_close(follower.copy);
    follower.options.follow = follower.options.replay = false;
    follower.options.redo_bytes = FIXTURE_REDO_BYTES;
    assert_int_equal(segment_open(&follower.copy, &follower.options, &err), MCOMP_OK);
    assert_int_equal(txn_prepared(follower.copy), txn_prepared(tape->fixture->segment));
    segment_close(follower.copy);
    assert_int_equal(segment_remove(tape->fixture->grid, tape->fixture->options.node | SEGMENT_SECOND, &err), MCOMP_OK);
}
