/* SPDX-License-Identifier: Apache-2.0 */
/** Steps (storage/segment/txn/step.h): their stores, results and refusals are recorded like those of a transaction. */
#include "fixture.h"

#include "txn.h"

/** Asserts the values of the two bytes that add_one() increments. */
static void expect_bytes(struct segment *segment, char low, char high)
{
    char found[2];
    DONE(segment_read(segment, 10, 1, found, true));
    DONE(segment_read(segment, 2 * STRIPE_BYTES + 10, 1, found + 1, true));
    assert_true(found[0] == low && found[1] == high);
}

/* Increments one byte in each of two spans and returns the old values. Refuses if the first byte is 'z', and does
 * nothing if it is '?'. */
static enum step_result add_one(struct segment_step *step, const uint8_t *bytes)
{
    static uint8_t next[2];
    uint8_t *answer = step->arg;
    for (uint32_t i = 0; i < 2; i++) {
        uint64_t offset = step->span[i].offset + 10;
        next[i] = (uint8_t)(bytes[offset] + 1);
        answer[i] = bytes[offset];
        step->store[i] = (struct step_store){offset, 1, &next[i]};
    }
    step->store_count = 2;
    step->refusal = 77;
    return answer[0] == '?' ? STEP_NOTHING : answer[0] == 'z' ? STEP_REFUSED : STEP_DONE;
}

static void step_is_recorded_with_its_stores(void **state)
{
    struct fixture *fixture = *state;
    struct segment *segment = fixture->segment;
    struct lane_id id = txn_open(segment, 1);
    uint8_t answer[2] = {0};
    struct segment_step step = {.span = {{2 * STRIPE_BYTES, 20, true}, {0, 20, true}, {20, 5, false}},
                                .span_count = 3,
                                .answer_bytes = 2,
                                .store_bytes = 2,
                                .run = add_one,
                                .arg = answer};
    struct segment_items items = {.answer = answer, .step = &step};
    struct lane_view view;
    uint64_t bytes;
    DONE(segment_write(segment, 0, 10, 1, "k", true));
    DONE(segment_write(segment, 0, 2 * STRIPE_BYTES + 10, 1, "y", true));
    DONE(txn_execute(segment, 0, &id, &items, &view));
    expect_bytes(segment, 'l', 'z');
    assert_int_equal(txn_view(segment, &id).state, LANE_COMMITTED);
    segment_session_lock(segment, id.session);
    assert_memory_equal(segment_lane_answer(segment, id.session, id.lane, &bytes), "yk", 2);
    segment_session_unlock(segment, id.session);
    id.sequence++;
    DONE(txn_execute(segment, 0, &id, &items, &view));
    assert_int_equal(txn_view(segment, &id).reason, LANE_COMPARE);
    assert_int_equal(txn_view(segment, &id).failed_compare, 77 | STEP_REFUSAL);
    expect_bytes(segment, 'l', 'z');
    DONE(segment_write(segment, 0, 2 * STRIPE_BYTES + 10, 1, "?", true));
    assert_int_equal(segment_execute(segment, 1, NULL, &items, &view, true), SEGMENT_UNDONE);
    expect_bytes(segment, 'l', '?');
    step.span[0] = (struct step_span){0, 20, true}; /* ascending order, which is the common case */
    step.span[1] = (struct step_span){2 * STRIPE_BYTES, 20, true};
    step.span_count = 2;
    DONE(segment_execute(segment, 1, NULL, &items, &view, false));
    expect_bytes(segment, 'm', '@');
    DONE(segment_write(segment, 0, 10, 1, "a", false)); /* all permits were released */
    DONE(segment_write(segment, 0, 2 * STRIPE_BYTES + 10, 1, "b", false));
}

#define LOCKED_BYTES 100u /* bytes that stay locked, from the start of each span */

/** Like add_one(), but increments one byte, for a prepared step. The first span's lines stay read-locked, and the
 *  second's write-locked. */
static enum step_result add_one_prepared(struct segment_step *step, const uint8_t *bytes)
{
    uint8_t *answer = step->arg;
    static uint8_t next;
    struct step_store *store = (struct step_store *)(void *)(answer + 8);
    next = (uint8_t)(bytes[2 * STRIPE_BYTES + 10] + 1);
    *answer = next;
    *store = (struct step_store){2 * STRIPE_BYTES + 10, 1, &next};
    step->store_count = next == 'k' ? 0 : 1; /* 'j' makes the step read-only */
    step->kept_count = 2;
    step->refusal = 5;
    return next == '?' + 1 ? STEP_NOTHING : next == 'z' + 1 ? STEP_REFUSED : STEP_DONE;
}

static enum segment_outcome prepare(struct segment *segment, const struct lane_id *id, uint8_t *answer,
                                    struct lane_view *view)
{
    static const struct step_span spans[] = {{0, STRIPE_BYTES, false}, {2 * STRIPE_BYTES, STRIPE_BYTES, true}},
                                  kept[] = {{0, LOCKED_BYTES, false}, {2 * STRIPE_BYTES, LOCKED_BYTES, true}};
    struct segment_step step = {
        .span_count = 2, .answer_bytes = 1, .store_bytes = 1, .run = add_one_prepared, .arg = answer};
    const struct step_arrays wide = {spans, (struct step_store *)(void *)(answer + 8), kept};
    struct segment_items items = {.answer = answer, .step = &step, .wide = &wide};
    return txn_prepare(segment, 0, id, &items, view);
}

static char byte_at(struct segment *segment, uint64_t offset)
{
    char found;
    DONE(segment_read(segment, offset, 1, &found, true));
    return found;
}

static void prepared_step_holds_locks_until_decided(void **state)
{
    struct fixture *fixture = *state;
    _Alignas(8) uint8_t answer[8 + sizeof(struct step_store)];
    struct lane_id id = txn_open(fixture->segment, 1), other = txn_open(fixture->segment, 2);
    struct lane_view view;
    bool write;
    uint64_t bytes, line, seen = 2 * STRIPE_BYTES + 10;
    char found;
    DONE(segment_write(fixture->segment, 0, seen, 1, "a", true));
    DONE(prepare(fixture->segment, &id, answer, &view));
    assert_int_equal(view.state, LANE_PREPARED);
    for (int round = 0; round < 2; round++) { /* the second round runs after a restart */
        struct segment *segment = fixture->segment;
        assert_int_equal(segment_read(segment, seen, 1, &found, true), SEGMENT_LOCKED);
        assert_true(segment_last_conflict(segment, &line, &write) && line == 2 * STRIPE_BYTES / 64 && !write);
        assert_int_equal(segment_write(segment, 0, LOCKED_BYTES - 1, 1, "x", true), SEGMENT_LOCKED);
        assert_true(segment_last_conflict(segment, &line, &write) && line == 1 && write);
        assert_int_equal(byte_at(segment, 0), 0);
        /* this line was inspected but not kept locked */
        DONE(segment_write(segment, 0, 2 * STRIPE_BYTES + 128, 1, "x", true));
        DONE(prepare(segment, &other, answer, &view));
        assert_int_equal(view.reason, LANE_BUSY);
        other.sequence++;
        fixture_close(fixture);
        fixture_open(fixture);
    }
    txn_decide(fixture->segment, 0, &id, true);
    assert_false(segment_last_conflict(fixture->segment, &line, &write));
    assert_int_equal(byte_at(fixture->segment, seen), 'b');
    segment_session_lock(fixture->segment, id.session);
    assert_memory_equal(segment_lane_answer(fixture->segment, id.session, id.lane, &bytes), "b", 1);
    segment_session_unlock(fixture->segment, id.session);
    DONE(prepare(fixture->segment, &other, answer, &view));
    txn_decide(fixture->segment, 0, &other, false);
    assert_int_equal(byte_at(fixture->segment, seen), 'b');
}

static void failed_prepare_takes_no_locks(void **state)
{
    struct segment *segment = ((struct fixture *)*state)->segment;
    _Alignas(8) uint8_t answer[8 + sizeof(struct step_store)];
    struct lane_id id = txn_open(segment, 1);
    struct lane_view view;
    uint64_t offset = 2 * STRIPE_BYTES + 10;
    DONE(segment_write(segment, 0, offset, 1, "?", true));
    assert_int_equal(prepare(segment, &id, answer, &view), SEGMENT_UNDONE);
    assert_true(txn_view(segment, &id).sequence < id.sequence);
    DONE(segment_write(segment, 0, offset, 1, "z", true));
    DONE(prepare(segment, &id, answer, &view));
    assert_int_equal(view.failed_compare, 5 | STEP_REFUSAL);
    DONE(segment_write(segment, 0, offset, 1, "j", true));
    id.sequence++;
    DONE(prepare(segment, &id, answer, &view)); /* stores nothing */
    assert_int_equal(view.state, LANE_PREPARED);
    assert_int_equal(segment_write(segment, 0, offset, 1, "x", true), SEGMENT_LOCKED);
    txn_decide(segment, 0, &id, true);
    assert_int_equal(byte_at(segment, offset), 'j');
    DONE(segment_write(segment, 0, offset, 1, "x", true));
    assert_int_equal(txn_prepared(segment), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(step_is_recorded_with_its_stores, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(prepared_step_holds_locks_until_decided, fixture_setup_open, fixture_teardown),
        cmocka_unit_test_setup_teardown(failed_prepare_takes_no_locks, fixture_setup_open, fixture_teardown)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
