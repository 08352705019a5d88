/* SPDX-License-Identifier: Apache-2.0 */
/** Records that hold an update instead of its result: when they are written, and that each reader computes the bytes
 *  that the primary has. */
#include <math.h>
#include <stdlib.h>

#include "base/minmax.h"
#include "cpu_clock.h"
#include "follower.h"
#include "storage/segment/changes/apply_data.h"
#include "storage/segment/changes/logged_update.h"
#include "storage/segment/changes/relay.h"
#include "storage/segment/internal.h"
#include "storage/segment/numeric/kernels.h"
#include "tape.h"
#include "txn.h"

#define LENGTH (2 * (uint64_t)STRIPE_BYTES)

static const float one = 1;
static const struct numeric_update add_one = {UPDATE_ADD, NUMBER_FLOAT32, NUMBER_FLOAT32,
                                              .operands = (const uint8_t *)&one, .operand_bytes = sizeof one};

/** Runs an update, and returns the record with its data, which is valid until it is consumed. */
static const struct change_record *run_in(struct segment *segment, const struct numeric_update *update, uint64_t offset,
                                          uint64_t length)
{
    const struct lane_id id = txn_open(segment, 1);
    const struct txn_item row = {.address = offset, .length = length, .repeats = 1, .kind = TXN_ITEM_UPDATE};
    uint8_t answer[UPDATE_ANSWER_BYTES];
    struct segment_items items = {.items = &row, .count = 1, .answer = answer, .update = update};
    struct lane_view view;
    const uint8_t *record = NULL;
    uint64_t at = segment_changes_end(segment);
    DONE(txn_execute(segment, 0, &id, &items, &view));
    while (at < segment_changes_end(segment))
        at += segment_changes_get(segment, at, 1, &record);
    return (const void *)record;
}

static const struct change_record *run(struct follower *follower, const struct numeric_update *update, uint64_t offset,
                                       uint64_t length)
{
    return run_in(follower->fixture->segment, update, offset, length);
}

static bool is_logged(struct follower *follower, const struct numeric_update *update, uint64_t offset, uint64_t length)
{
    bool has_update = change_record_has_update(run(follower, update, offset, length));
    follower_consume_all(follower);
    follower_assert_equal(follower);
    return has_update;
}

/* ---- what is logged ---- */

static void long_update_is_logged_only_if_allowed(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    assert_false(is_logged(follower, &add_one, 0, CHANGES_LOGGED_UPDATE_BYTES_MIN - 4));
    assert_int_equal(segment_changes_updates_end(segment), 0);
    assert_true(is_logged(follower, &add_one, 0, LENGTH));
    assert_int_equal(segment_changes_updates_end(segment), segment_changes_end(segment));
    segment_changes_allow_updates(segment, false);
    assert_false(is_logged(follower, &add_one, 0, LENGTH));
    segment_changes_allow_updates(segment, true);
    segment_resync_begin(segment);
    assert_false(change_record_has_update(run(follower, &add_one, 0, LENGTH)));
}

static void unaligned_update_records_its_result(void **state)
{
    const uint64_t words[] = {1000, 66};
    struct numeric_update strided = add_one;
    struct axes axes;
    assert_false(is_logged(*state, &add_one, 2, LENGTH));
    assert_null(axes_parse(&axes, (const uint8_t *)words, 2, 0, sizeof one));
    strided.axes = &axes;
    assert_false(is_logged(*state, &strided, 0, axes.extent));
}

static void nan_operand_records_the_result(void **state)
{
    const float operands[] = {1, 2, -NAN, 4};
    struct numeric_update update = add_one;
    update.operands = (const uint8_t *)operands;
    update.operand_bytes = sizeof operands;
    assert_false(is_logged(*state, &update, 0, LENGTH));
    assert_true(is_logged(*state, &add_one, 0, LENGTH)); /* a stored NaN keeps its bits everywhere */
}

static void new_nan_records_the_result(void **state)
{
    const float infinity = INFINITY;
    struct numeric_update update = add_one;
    update.op = UPDATE_MULTIPLY;
    update.operands = (const uint8_t *)&infinity;
    assert_false(is_logged(*state, &update, 0, LENGTH));
}

static void other_operations_record_their_results(void **state)
{
    struct numeric_update update = add_one;
    for (update.op = UPDATE_MINIMUM; update.op <= UPDATE_MAXIMUM; update.op++)
        assert_false(is_logged(*state, &update, 0, LENGTH));
    update.type = update.operand_type = NUMBER_INT32;
    for (update.op = UPDATE_POWER; update.op < UPDATE_OP_END; update.op++)
        assert_false(is_logged(*state, &update, 0, LENGTH));
}

static void record_grows_with_the_time_of_its_update(void **state)
{
    cpu_clock_step_ns = 30000;
    assert_in_range(run(*state, &add_one, 0, LENGTH)->bytes, 30000 / LOGGED_UPDATE_NS_PER_BYTE,
                    30000 / LOGGED_UPDATE_NS_PER_BYTE + 100);
    assert_true(is_logged(*state, &add_one, 0, LENGTH));
    cpu_clock_step_ns = (long)LENGTH * LOGGED_UPDATE_NS_PER_BYTE;
    assert_false(is_logged(*state, &add_one, 0, LENGTH));
}

/* ---- readers ---- */

struct random_update {
    struct numeric_update update;
    struct axes axes;
    uint64_t offset, length;
    uint8_t operands[4096], mask[LENGTH / 8];
};

/** Chooses two axes, of which at most the inner one has operands. */
static void draw_axes(struct random_update *drawn, uint64_t *random)
{
    const uint64_t size = number_bytes(drawn->update.type), count = 1 + fixture_random(random) % 40;
    const uint64_t stride = size * (1 + fixture_random(random) % 3);
    const uint64_t outer = count * stride + size * (fixture_random(random) % 100);
    const uint64_t words[] = {LENGTH / outer, outer, count, stride};
    assert_null(axes_parse(&drawn->axes, (const uint8_t *)words, 4, fixture_random(random) & 2, (uint32_t)size));
    drawn->update.axes = &drawn->axes;
    drawn->update.operand_bytes = drawn->axes.marked_elements * number_bytes(drawn->update.operand_type);
    drawn->update.mask = fixture_random(random) % 2 ? drawn->mask : NULL;
    drawn->length = drawn->axes.extent;
}

static void draw_update(struct random_update *drawn, uint64_t *random)
{
    struct numeric_update *update = &drawn->update;
    do
        *update = (struct numeric_update){.op = (uint32_t)(fixture_random(random) % UPDATE_POWER),
                                          .type = (uint32_t)(fixture_random(random) % NUMBER_TYPE_END),
                                          .operand_type = (uint32_t)(fixture_random(random) % NUMBER_TYPE_END),
                                          .operands = drawn->operands};
    while (!kernels_can_update(update));
    for (size_t i = 0; i < sizeof drawn->operands; i++)
        drawn->operands[i] = (uint8_t)(fixture_random(random) % 64); /* small and finite in each type */
    for (size_t i = 0; i < sizeof drawn->mask; i++)
        drawn->mask[i] = (uint8_t)fixture_random(random);
    update->operand_bytes = (1 + fixture_random(random) % 300) * number_bytes(update->operand_type);
    drawn->length = LENGTH;
    if (fixture_random(random) % 3)
        draw_axes(drawn, random);
    /* often across the boundary of the past's two parts */
    drawn->offset = (FIXTURE_BYTES - drawn->length - fixture_random(random) % (2 * PAGE_BYTES)) / 8 * 8;
}

/** The parts of the past are apart, so that an update cannot run on from one into the next. */
static uint8_t past_parts[2][PAST_SEGMENT_PART_BYTES + 64];

static uint8_t *get_part_cb(void *arg UNUSED, uint64_t index)
{
    return past_parts[index];
}

static void consume_with_past(struct follower *follower, struct past_segment *past)
{
    const uint8_t *records;
    struct err err;
    size_t bytes = segment_changes_get(follower->fixture->segment, follower->applied, SIZE_MAX, &records);
    assert_int_equal(past_segment_apply(past, records, bytes, &err), MCOMP_OK);
    follower_consume_all(follower);
}

static void backup_and_past_compute_the_same_bytes(void **state)
{
    static struct random_update drawn;
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    uint8_t shape[SEGMENT_SHAPE_BYTES];
    struct past_segment past;
    struct err err;
    uint32_t logged = 0, rounds = 300;
    segment_get_shape(segment, shape);
    assert_int_equal(past_segment_init(&past, shape, &err), MCOMP_OK);
    past.get_part = get_part_cb;
    for (uint64_t round = 0, random = 1; round < rounds; round++) {
        draw_update(&drawn, &random);
        DONE(segment_write(segment, 0, drawn.offset + round * 256, sizeof drawn.operands, drawn.operands, true));
        logged += change_record_has_update(run(follower, &drawn.update, drawn.offset, drawn.length));
        consume_with_past(follower, &past);
        assert_true(memcmp(follower->copy->bytes, segment->bytes, FIXTURE_BYTES) == 0);
        for (uint64_t at = 0; at < FIXTURE_BYTES; at += PAST_SEGMENT_PART_BYTES)
            assert_true(memcmp(past_parts[at / PAST_SEGMENT_PART_BYTES], segment->bytes + at,
                               MIN(FIXTURE_BYTES - at, PAST_SEGMENT_PART_BYTES)) == 0);
    }
    follower_assert_equal(follower);
    assert_in_range(logged, rounds / 2, rounds);
}

/** A replay applies updates to stripes whose old bytes it lacks, until the checkpoint has reached them. */
static void replay_is_exact_if_updates_overlap_its_checkpoint(void **state)
{
    struct tape *tape = *state;
    struct segment *segment = tape->fixture->segment;
    segment_changes_allow_updates(segment, true);
    (void)run_in(segment, &add_one, 0, 3 * (uint64_t)STRIPE_BYTES); /* the last stripes stay unwritten */
    tape_sync(tape);
    const uint64_t base = tape->end;
    for (uint32_t stripe = 0; stripe < segment_stripe_count(segment); stripe++) {
        assert_true(change_record_has_update(run_in(segment, &add_one, stripe % 3 * (STRIPE_BYTES - 4), LENGTH)));
        (void)segment_journal_record_base_stripe(segment, stripe);
    }
    segment_record_sessions(segment);
    segment_journal_record_header(segment);
    assert_true(change_record_has_update(run_in(segment, &add_one, FIXTURE_BYTES - LENGTH, LENGTH)));
    tape_discard_before(tape, base);
    tape_assert_replay(tape);
}

static bool is_missing(const struct segment *segment, uint32_t stripe)
{
    return atomic_load(&segment->stripes[stripe].recorded) == LAYOUT_LACKING;
}

static void update_leaves_a_stripe_dirty(void **state)
{
    struct follower *follower = *state;
    struct err err;
    assert_true(is_logged(follower, &add_one, 0, LENGTH));
    assert_int_equal(segment_changes_open(follower->copy, 2 * FOLLOWER_RING_BYTES, NULL, &err), MCOMP_OK);
    segment_relay_enable(follower->copy, true);
    segment_relay_mark_dirty(follower->copy);
    assert_true(is_logged(follower, &add_one, 0, LENGTH));
    assert_true(is_missing(follower->copy, 0) && is_missing(follower->copy, 1));
    assert_int_equal(segment_changes_updates_end(follower->copy), segment_changes_end(follower->copy));
}

static void rollback_marks_the_stripes_of_an_update(void **state)
{
    struct follower *follower = *state;
    struct err err;
    const struct change_record *record = run(follower, &add_one, STRIPE_BYTES, LENGTH);
    assert_true(change_record_has_update(record));
    assert_int_equal(segment_replay_skip(follower->copy, (const uint8_t *)record, record->bytes, &err), MCOMP_OK);
    for (uint32_t stripe = 0; stripe < FIXTURE_STRIPES; stripe++)
        assert_int_equal(is_missing(follower->copy, stripe), stripe == 1 || stripe == 2);
}

/** Changes random bytes of a valid record. The readers must apply or refuse it, and stay inside their memory. */
static void damaged_update_is_refused_or_harmless(void **state)
{
    static struct random_update drawn;
    static uint64_t copy[LENGTH / 8];
    struct follower *follower = *state;
    uint8_t shape[SEGMENT_SHAPE_BYTES], *bytes = (uint8_t *)copy;
    struct past_segment past;
    struct err err;
    uint32_t refused = 0, applied = 0;
    segment_get_shape(follower->copy, shape);
    assert_int_equal(past_segment_init(&past, shape, &err), MCOMP_OK);
    past.get_part = get_part_cb;
    for (uint64_t round = 0, random = 2; round < 2000; round++) {
        draw_update(&drawn, &random);
        const struct change_record *record = run(follower, &drawn.update, drawn.offset, drawn.length);
        const uint32_t length = record->bytes;
        if (change_record_has_update(record)) {
            memcpy(bytes, record, length);
            for (uint64_t changes = 1 + fixture_random(&random) % 3; changes > 0; changes--)
                bytes[8 + fixture_random(&random) % 160] ^= (uint8_t)(1u << fixture_random(&random) % 8);
            segment_follow_in_sync(follower->copy, FOLLOWER_EPOCH);
            enum mcomp_status code = segment_apply(follower->copy, FOLLOWER_EPOCH, 0, bytes, length, &err);
            applied += code == MCOMP_OK;
            refused += code == MCOMP_DATA_LOSS;
            code = past_segment_apply(&past, bytes, length, &err);
            assert_true(code == MCOMP_OK || code == MCOMP_DATA_LOSS);
        }
        segment_changes_drop(follower->fixture->segment, segment_changes_end(follower->fixture->segment));
    }
    assert_true(refused > 100 && applied > 100);
}

static int setup(void **state)
{
    cpu_clock_step_ns = 0;
    memset(past_parts, 0, sizeof past_parts);
    if (follower_setup(state) != 0)
        return -1;
    segment_changes_allow_updates(((struct follower *)*state)->fixture->segment, true);
    return 0;
}

#define TEST(function) cmocka_unit_test_setup_teardown(function, setup, follower_teardown)

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        TEST(long_update_is_logged_only_if_allowed),
        TEST(unaligned_update_records_its_result),
        TEST(nan_operand_records_the_result),
        TEST(new_nan_records_the_result),
        TEST(other_operations_record_their_results),
        TEST(record_grows_with_the_time_of_its_update),
        TEST(backup_and_past_compute_the_same_bytes),
        cmocka_unit_test_setup_teardown(replay_is_exact_if_updates_overlap_its_checkpoint, tape_setup, tape_teardown),
        TEST(update_leaves_a_stripe_dirty),
        TEST(rollback_marks_the_stripes_of_an_update),
        TEST(damaged_update_is_refused_or_harmless)};
    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests_name("segment-logged-updates", tests, NULL, NULL);
}
