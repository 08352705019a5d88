/* SPDX-License-Identifier: Apache-2.0 */
/** SIGKILL at every instruction that changes the shared memory while a range is updated in place, beside a live
 *  capture. The next server must find all old bytes and no commit, or all new bytes and a commit. */
#include "fixture.h"

#include <string.h>

#include "base/le.h"
#include "stepper.h"
#include "storage/segment/test_defects.h"
#include "storage/segment/undo.h"
#include "txn.h"

#define ROUND 256u
#define OFFSET (STRIPE_BYTES - 512) /* so that the range is in two pages and two stripes */
#define LENGTH 1104u                /* more than one piece */

static uint8_t before[FIXTURE_BYTES], after[FIXTURE_BYTES], image[FIXTURE_BYTES];

struct scenario {
    struct fixture *fixture;
    struct lane_id id;
    bool has_id;
    struct numeric_update update;
};

static void act_update(void *arg)
{
    struct scenario *scenario = arg;
    const struct txn_item row = {.address = OFFSET, .length = LENGTH, .repeats = 1, .kind = TXN_ITEM_UPDATE};
    uint8_t answer[UPDATE_ANSWER_BYTES];
    struct segment_items items = {.items = &row, .count = 1, .answer = answer, .update = &scenario->update};
    struct segment *segment = scenario->fixture->segment;
    struct lane_view view;
    DONE(scenario->has_id ? txn_execute(segment, 1, &scenario->id, &items, &view)
                          : segment_execute(segment, 1, NULL, &items, &view, true));
}

static void prepare_segment(struct scenario *scenario)
{
    struct fixture *fixture = scenario->fixture;
    struct err err;
    fixture_close(fixture);
    assert_int_equal(segment_remove(fixture->grid, fixture->options.node, &err), MCOMP_OK);
    fixture_open(fixture);
    memset(before, 'a', FIXTURE_BYTES);
    for (uint64_t at = 0; at < FIXTURE_BYTES; at += FIXTURE_BYTES / 4)
        DONE(segment_write(fixture->segment, 0, at, FIXTURE_BYTES / 4, before + at, true));
    scenario->id = txn_open(fixture->segment, 1);
    fixture_cut(fixture, ROUND);
    fixture_map(fixture);
    const struct layout_header *header = (void *)fixture->map;
    stepper_forget();
    stepper_watch(fixture_stripes(fixture), 128);
    stepper_watch(fixture_record(fixture, 1), 64);
    stepper_watch((uint8_t *)fixture_record(fixture, 2) - sizeof(struct redo_lane), sizeof(struct redo_lane));
    stepper_watch(fixture->map +
                      layout_section(header->fixed.section, header->fixed.section_count, LAYOUT_TRANSACTIONS)->offset,
                  576);
    stepper_watch(fixture_data(fixture) + OFFSET, LENGTH / 2);
    stepper_watch(fixture_data(fixture) + OFFSET + LENGTH / 2, LENGTH / 2);
}

static void check_capture(struct fixture *fixture)
{
    struct err err;
    struct capture *capture = fixture_capture_open(fixture);
    assert_int_equal(fixture_capture(capture, ROUND, FIXTURE_BYTES, image, &err), MCOMP_OK);
    capture_close(capture);
    assert_memory_equal(image, before, FIXTURE_BYTES);
}

/** Returns the number of states that a kill may leave, from which the next server gets neither all nor nothing. */
static size_t count_torn_states(struct scenario *scenario, uint64_t stride)
{
    struct fixture *fixture = scenario->fixture;
    prepare_segment(scenario);
    memcpy(after, before, FIXTURE_BYTES);
    for (uint64_t at = 0; at < LENGTH; at += stride)
        memset(after + OFFSET + at, 'b', sizeof(uint64_t));
    size_t states = stepper_collect(fixture, act_update, scenario), torn = 0, half_done = 0, stored = 0;
    for (size_t state = 0; state < states; state++) {
        fixture_close(fixture);
        stepper_put_back(state);
        const uint8_t *row = fixture_data(fixture) + OFFSET;
        half_done += row[0] == 'b' && row[LENGTH - 1] == 'a';
        fixture_open(fixture);
        struct lane_view view = txn_view(fixture->segment, &scenario->id);
        bool is_new = memcmp(fixture_data(fixture), after, FIXTURE_BYTES) == 0;
        bool is_committed = view.sequence == scenario->id.sequence && view.state == LANE_COMMITTED;
        torn += !is_new && memcmp(fixture_data(fixture), before, FIXTURE_BYTES) != 0;
        assert_true(is_new || stored == 0);
        assert_int_equal(is_committed, scenario->has_id && is_new);
        stored += is_new;
        check_capture(fixture);
    }
    print_message("%zu states, of which %zu are half done, and %zu committed\n", states, half_done, stored);
    assert_true(half_done > 5 && stored > 0);
    return torn;
}

static void update_is_atomic_wherever_it_is_killed(void **state)
{
    if (!undo_is_possible(LENGTH))
        skip();
    const uint64_t operand = UINT64_C(0x0101010101010101), column[] = {9, (LENGTH - sizeof operand) / 8};
    struct axes axes;
    struct scenario scenario = {.fixture = *state,
                                .has_id = true,
                                .update = {UPDATE_ADD, NUMBER_UINT64, NUMBER_UINT64,
                                           .operands = (const uint8_t *)&operand, .operand_bytes = sizeof operand}};
    size_t torn = count_torn_states(&scenario, sizeof operand);
    assert_null(axes_parse(&axes, (const uint8_t *)column, 2, 0, sizeof operand));
    scenario.update.axes = &axes;
    scenario.has_id = false;
    torn += count_torn_states(&scenario, column[1]);
    assert_int_equal(torn > 0, SEGMENT_BROKEN_LATE_UNDO);
}

static int setup(void **state)
{
    return stepper_setup() == 0 ? fixture_setup_open(state) : -1;
}

static int teardown(void **state)
{
    stepper_teardown();
    return fixture_teardown(state);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(update_is_atomic_wherever_it_is_killed, setup, teardown),
    };
    return cmocka_run_group_tests_name("segment-undo-steps", tests, NULL, NULL);
}
