/* SPDX-License-Identifier: Apache-2.0 */
/** Transactions whose lane records spill into the overflow area: their contents, restarts, and compatibility with older
 *  servers. */
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "storage/segment/changes/changes.h"
#include "storage/segment/internal.h"
#include "txn.h"

#define LONG_BYTES (UINT64_C(200) << 10)

static uint8_t data[FIXTURE_BYTES], answer[FIXTURE_BYTES];

static void fill(uint8_t seed)
{
    for (uint64_t i = 0; i < sizeof data; i++)
        data[i] = (uint8_t)(i * 7 + i / 251 + seed);
}

static bool overflow_file_exists(const struct fixture *fixture)
{
    char path[128];
    snprintf(path, sizeof path, "/dev/shm/mcomp.%s.1" OBJECT_RECORDS, fixture->grid);
    return access(path, F_OK) == 0;
}

static void assert_bytes(struct fixture *fixture, uint64_t length)
{
    static uint8_t found[FIXTURE_BYTES];
    DONE(segment_read(fixture->segment, 0, length, found, true));
    assert_memory_equal(found, data, length);
}

/** Prepares a transaction that reads and overwrites LONG_BYTES bytes. */
static struct lane_id prepare_long(struct fixture *fixture, uint8_t client)
{
    struct lane_id id = txn_open(fixture->segment, client);
    struct txn_item list[] = {READ(0, LONG_BYTES), WRITE(0, LONG_BYTES, data)};
    struct segment_items items = ITEMS(list, answer);
    struct lane_view view;
    DONE(txn_prepare(fixture->segment, 0, &id, &items, &view));
    assert_int_equal(view.state, LANE_PREPARED);
    return id;
}

static void long_writes_survive_restarts(void **state)
{
    struct fixture *fixture = *state;
    for (uint8_t round = 0; round < 4; round++) {
        fill(round);
        struct lane_id id = prepare_long(fixture, 1);
        assert_int_equal(segment_write(fixture->segment, 0, 0, 1, "x", true), SEGMENT_LOCKED);
        if (round & 1) {
            fixture_close(fixture);
            fixture_open(fixture);
            assert_int_equal(txn_view(fixture->segment, &id).state, LANE_PREPARED);
            assert_int_equal(segment_write(fixture->segment, 0, 0, 1, "x", true), SEGMENT_LOCKED);
        }
        if (round & 2)
            txn_decide(fixture->segment, 0, &id, false);
        else
            txn_decide(fixture->segment, 0, &id, true);
        fill(round & 2 ? 1 : round);
        assert_bytes(fixture, LONG_BYTES);
    }
}

static void result_is_retained_until_lane_is_reused(void **state)
{
    struct fixture *fixture = *state;
    uint64_t bytes;
    fill(1);
    DONE(segment_write(fixture->segment, 0, 0, LONG_BYTES, data, true));
    fill(2);
    struct lane_id id = prepare_long(fixture, 1);
    txn_decide(fixture->segment, 0, &id, true);
    fixture_close(fixture);
    fixture_open(fixture);
    fill(1);
    segment_session_lock(fixture->segment, id.session);
    const uint8_t *found = segment_lane_answer(fixture->segment, id.session, id.lane, &bytes);
    assert_int_equal(bytes, LONG_BYTES);
    assert_memory_equal(found, data, LONG_BYTES);
    segment_session_unlock(fixture->segment, id.session);
    assert_true(overflow_file_exists(fixture));
    id.sequence++;
    txn_prepare_write(fixture->segment, &id, 0, 1, "x", LANE_REASON_NONE);
    txn_decide(fixture->segment, 0, &id, true);
    fixture_close(fixture);
    assert_false(overflow_file_exists(fixture)); /* the overflow area was empty, so it was deleted */
    fixture_open(fixture);
}

static void interrupted_commit_is_completed(void **state)
{
    struct fixture *fixture = *state;
    fill(3);
    struct lane_id id = prepare_long(fixture, 1);
    struct layout_lane *lane = lane_at(&fixture->segment->sessions, (uint64_t)id.session * LANES + id.lane);
    atomic_store(&lane->word, lane_word(id.sequence, LANE_COMMITTING, LANE_REASON_NONE) | LANE_IN_ANNEX);
    fixture_close(fixture);
    fixture_open(fixture);
    assert_int_equal(txn_view(fixture->segment, &id).state, LANE_COMMITTED);
    assert_bytes(fixture, LONG_BYTES);
}

/* Simulates a kill after the commit completes but before its redo pages are freed. */
static void committed_pages_are_freed_once(void **state)
{
    struct fixture *fixture = *state;
    struct lane_id id = prepare_long(fixture, 1);
    struct layout_lane *lane = lane_at(&fixture->segment->sessions, (uint64_t)id.session * LANES + id.lane);
    atomic_store(&lane->word, lane_word(id.sequence, LANE_COMMITTED, LANE_REASON_NONE));
    fixture_close(fixture);
    fixture_open(fixture);
    struct sessions *sessions = &fixture->segment->sessions;
    uint32_t kept = sessions->overflow.pages_used;
    assert_in_range(kept, LONG_BYTES / PAGE_BYTES, LONG_BYTES / PAGE_BYTES + 1); /* only the result is retained */
    sessions->prepared_ns[(uint64_t)id.session * LANES + id.lane] = 0;           /* make the record look old */
    assert_true(sessions_make_room(sessions, UINT32_MAX));
    fill(4);
    struct lane_id other = prepare_long(fixture, 2); /* reuses the freed pages */
    id.sequence++;
    /* releases the lane's previous record */
    txn_prepare_write(fixture->segment, &id, LONG_BYTES, 1, "x", LANE_REASON_NONE);
    txn_decide(fixture->segment, 0, &other, true);
    assert_bytes(fixture, LONG_BYTES);
}

static void committed_lane_is_readable_by_old_servers(void **state)
{
    struct fixture *fixture = *state;
    struct lane_id id = prepare_long(fixture, 1);
    const struct layout_lane *lane = lane_at(&fixture->segment->sessions, (uint64_t)id.session * LANES + id.lane);
    /* while prepared, old servers must reject the lane, or they would commit without its writes */
    assert_true((atomic_load(&lane->word) & 15) > LANE_ABORTED);
    txn_decide(fixture->segment, 0, &id, true);
    assert_int_equal(atomic_load(&lane->word), lane_word(id.sequence, LANE_COMMITTED, LANE_REASON_NONE));
    assert_int_equal(lane->participant_count, 2);
    assert_int_equal(lane->lock_count, 0);
    assert_int_equal(lane->redo_bytes, 0);
    assert_int_equal(lane->answer_bytes, 0);
    assert_int_equal(lane->first_unit, LAYOUT_INLINE);
}

static void missing_overflow_file_is_data_loss(void **state)
{
    struct fixture *fixture = *state;
    char path[128];
    (void)prepare_long(fixture, 1);
    fixture_close(fixture);
    snprintf(path, sizeof path, "/dev/shm/mcomp.%s.1" OBJECT_RECORDS, fixture->grid);
    assert_int_equal(unlink(path), 0);
    fixture_open_fails(fixture, MCOMP_DATA_LOSS, "lane 0", "missing", NULL);
}

static void files_deleted_while_open_are_rescued(void **state)
{
    struct fixture *fixture = *state;
    char path[128];
    fill(1);
    struct lane_id id = prepare_long(fixture, 1);
    assert_false(segment_has_deleted_file(fixture->segment));
    snprintf(path, sizeof path, "/dev/shm/mcomp.%s.1" OBJECT_RECORDS, fixture->grid);
    assert_int_equal(unlink(path), 0);
    assert_true(segment_has_deleted_file(fixture->segment));
    assert_int_equal(unlink(fixture_path(fixture, 1, path)), 0);
    fixture_close(fixture);
    fixture_open(fixture);
    assert_false(segment_has_deleted_file(fixture->segment));
    txn_decide(fixture->segment, 0, &id, true);
    assert_bytes(fixture, LONG_BYTES);
}

static void old_results_are_evicted_when_full(void **state)
{
    struct fixture *fixture = *state;
    struct segment *segment = fixture->segment;
    struct txn_item list[] = {READ(0, LONG_BYTES), WRITE(0, 1, "x")};
    struct segment_items items = ITEMS(list, answer);
    struct lane_id id, first = txn_open(segment, 0);
    struct lane_view view;
    uint64_t bytes;
    uint32_t done = 0;
    for (;; done++) {
        id = txn_open(segment, (uint8_t)(done / LANES));
        id.lane = done % LANES;
        id.sequence = 1;
        DONE(txn_execute(segment, 0, &id, &items, &view));
        if (view.state != LANE_COMMITTED)
            break;
        /* keep the record from aging during the test */
        segment->sessions.prepared_ns[(uint64_t)id.session * LANES + id.lane] = UINT64_MAX / 2;
    }
    assert_int_equal(view.reason, LANE_MEMORY);
    for (uint32_t i = 0; i < segment->sessions.count * LANES; i++)
        segment->sessions.prepared_ns[i] = 0; /* make the record look old */
    id.sequence++;
    DONE(txn_execute(segment, 0, &id, &items, &view));
    assert_int_equal(view.state, LANE_COMMITTED);
    segment_session_lock(segment, first.session);
    assert_null(segment_lane_answer(segment, first.session, 0, &bytes));
    segment_session_unlock(segment, first.session);
    assert_int_equal(txn_view(segment, &first).state, LANE_COMMITTED); /* the outcome is still known */
    fixture_close(fixture);
    fixture_open(fixture);
    segment_session_lock(fixture->segment, first.session);
    assert_null(segment_lane_answer(fixture->segment, first.session, 0, &bytes));
    segment_session_unlock(fixture->segment, first.session);
}

/* The previous server had a larger max_message, so this transaction's change record exceeds the ring size that is now
 * requested. */
static void long_record_of_an_earlier_server_is_recorded(void **state)
{
    static const uint8_t bytes[8 * FIXTURE_BYTES];
    struct fixture *fixture = *state;
    struct err err;
    fixture->options.size = fixture->options.redo_bytes = sizeof bytes;
    fixture_open(fixture);
    struct lane_id id = txn_open(fixture->segment, 1);
    txn_prepare_write(fixture->segment, &id, 0, sizeof bytes, bytes, LANE_REASON_NONE);
    fixture_close(fixture);
    fixture->options.redo_bytes = PAGE_BYTES;
    fixture_open(fixture);
    assert_int_equal(segment_changes_open(fixture->segment, changes_min_capacity(PAGE_BYTES), NULL, &err), MCOMP_OK);
    (void)segment_changes_start(fixture->segment, true);
    uint64_t before = segment_changes_end(fixture->segment);
    txn_decide(fixture->segment, 0, &id, true);
    assert_true(segment_changes_end(fixture->segment) - before > sizeof bytes);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(long_writes_survive_restarts, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(result_is_retained_until_lane_is_reused, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(interrupted_commit_is_completed, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(committed_pages_are_freed_once, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(committed_lane_is_readable_by_old_servers, fixture_setup_open,
                                        fixture_teardown),
        cmocka_unit_test_setup_teardown(missing_overflow_file_is_data_loss, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(files_deleted_while_open_are_rescued, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(old_results_are_evicted_when_full, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(long_record_of_an_earlier_server_is_recorded, fixture_setup, fixture_teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
