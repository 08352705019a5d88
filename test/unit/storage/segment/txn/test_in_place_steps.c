/* SPDX-License-Identifier: Apache-2.0 */
/** SIGKILL at every instruction that changes the shared memory while a range is updated in place, beside a live
 *  capture, and while the next server finishes that update. The server after it must find all old bytes and no commit,
 *  or all new bytes and a commit with the right answer. */
#include "fixture.h"

#include <float.h>
#include <math.h>
#include <string.h>

#include "base/le.h"
#include "stepper.h"
#include "storage/segment/test_defects.h"
#include "txn.h"

#define ROUND 256u
#define OFFSET (STRIPE_BYTES - 512) /* so that the range is in two pages and two stripes */
#define LENGTH 1104u                /* more than one piece */

static uint8_t before[FIXTURE_BYTES], after[FIXTURE_BYTES], image[FIXTURE_BYTES];

struct scenario {
    struct fixture *fixture;
    struct lane_id id;
    struct numeric_update update;
    uint64_t length;
};

static void act_update(void *arg)
{
    struct scenario *scenario = arg;
    const struct txn_item row = {.address = OFFSET, .length = scenario->length, .repeats = 1, .kind = TXN_ITEM_UPDATE};
    uint8_t answer[UPDATE_ANSWER_BYTES];
    struct segment_items items = {.items = &row, .count = 1, .answer = answer, .update = &scenario->update};
    struct lane_view view;
    DONE(txn_execute(scenario->fixture->segment, 1, &scenario->id, &items, &view));
}

static void act_attach(void *arg)
{
    fixture_open(arg);
}

/** Sets the bytes before and after multiplying every `stride` bytes by 2. The first element overflows. */
static void compute_bytes(uint64_t stride, const uint8_t *mask)
{
    memset(before, 'a', FIXTURE_BYTES);
    for (uint64_t at = 0; at < LENGTH; at += sizeof(double))
        memcpy(before + OFFSET + at, &(double){at ? (double)at + 0.1 : DBL_MAX}, sizeof(double));
    memcpy(after, before, FIXTURE_BYTES);
    for (uint64_t i = 0; i * stride < LENGTH; i++)
        if (!mask || mask[i / 8] >> i % 8 & 1)
            memcpy(after + OFFSET + i * stride, &(double){i ? ((double)(i * stride) + 0.1) * 2 : HUGE_VAL},
                   sizeof(double));
}

static void prepare_segment(struct scenario *scenario)
{
    struct fixture *fixture = scenario->fixture;
    struct err err;
    fixture_close(fixture);
    assert_int_equal(segment_remove(fixture->grid, fixture->options.node, &err), MCOMP_OK);
    fixture_open(fixture);
    for (uint64_t at = 0; at < FIXTURE_BYTES; at += FIXTURE_BYTES / 4)
        DONE(segment_write(fixture->segment, 0, at, FIXTURE_BYTES / 4, before + at, true));
    scenario->id = txn_open(fixture->segment, 1);
    fixture_cut(fixture, ROUND);
    fixture_map(fixture);
    const struct layout_header *header = (void *)fixture->map;
    stepper_forget();
    stepper_watch(fixture_stripes(fixture), 128);
    stepper_watch(fixture_record(fixture, 1), 512); /* includes the window, and the first saved elements */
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

static bool is_half_done(struct fixture *fixture)
{
    const uint8_t *row = fixture_data(fixture) + OFFSET;
    return memcmp(row, before + OFFSET, LENGTH) != 0 && memcmp(row, after + OFFSET, LENGTH) != 0;
}

/** Returns the number of these states from which the next server gets neither all nor nothing. */
static size_t count_torn_states(struct scenario *scenario, size_t states)
{
    struct fixture *fixture = scenario->fixture;
    size_t torn = 0, half_done = 0, stored = 0;
    for (size_t state = 0; state < states; state++) {
        fixture_close(fixture);
        stepper_put_back(state);
        half_done += is_half_done(fixture);
        fixture_open(fixture);
        struct lane_view view = txn_view(fixture->segment, &scenario->id);
        bool is_committed = view.sequence == scenario->id.sequence && view.state == LANE_COMMITTED;
        torn += memcmp(fixture_data(fixture), is_committed ? after : before, FIXTURE_BYTES) != 0;
        assert_true(is_committed || stored == 0);
        if (is_committed) {
            uint64_t bytes;
            const uint8_t *answer =
                segment_lane_answer(fixture->segment, scenario->id.session, scenario->id.lane, &bytes);
            assert_int_equal(bytes, UPDATE_ANSWER_BYTES);
            assert_int_equal(le64_get(answer), NUMERIC_OVERFLOW);
        }
        stored += is_committed;
        check_capture(fixture);
    }
    print_message("%zu states, of which %zu are half done, and %zu committed\n", states, half_done, stored);
    assert_true(half_done > 5 && stored > half_done);
    return torn;
}

/** Puts back the first state in which the update is half done. The segment is closed afterwards. */
static void put_back_half_done(struct fixture *fixture)
{
    fixture_close(fixture);
    for (size_t state = 0; state == 0 || !is_half_done(fixture); state++)
        stepper_put_back(state);
}

static size_t kill_update(struct scenario *scenario, uint64_t stride)
{
    compute_bytes(stride, scenario->update.mask);
    prepare_segment(scenario);
    return count_torn_states(scenario, stepper_collect(scenario->fixture, act_update, scenario));
}

static const double factor = 2;
static const struct numeric_update doubling = {UPDATE_MULTIPLY, NUMBER_FLOAT64, NUMBER_FLOAT64,
                                               .operands = (const uint8_t *)&factor, .operand_bytes = sizeof factor};

static void update_is_atomic_wherever_it_is_killed(void **state)
{
    const uint64_t column[] = {35, 32}, all[] = {LENGTH / sizeof factor, sizeof factor};
    uint8_t mask[LENGTH / sizeof factor / 8 + 1];
    struct axes axes;
    struct scenario scenario = {.fixture = *state, .update = doubling, .length = LENGTH};
    size_t torn = kill_update(&scenario, sizeof factor);
    put_back_half_done(scenario.fixture);
    torn += count_torn_states(&scenario, stepper_collect(scenario.fixture, act_attach, scenario.fixture));

    assert_null(axes_parse(&axes, (const uint8_t *)all, 2, 0, sizeof factor));
    scenario.update.axes = &axes;
    scenario.update.mask = memset(mask, 0xb7, sizeof mask);
    torn += kill_update(&scenario, sizeof factor);

    assert_null(axes_parse(&axes, (const uint8_t *)column, 2, 0, sizeof factor));
    scenario.update.mask = NULL;
    scenario.length = axes.extent;
    torn += kill_update(&scenario, 32);
    assert_int_equal(torn > 0, SEGMENT_BROKEN_STALE_WINDOW);
}

static void damaged_record_is_refused(void **state)
{
    enum { OFFSET_AT = 16, LENGTH_AT = 24, OP_AT = 32, AXIS_COUNT_AT = 44, OPERAND_BYTES_AT = 48, MASK_BYTES_AT = 56 };
    enum { WINDOW_AT = 192, WINDOW_COUNT_AT = 196 };
    struct scenario scenario = {.fixture = *state, .update = doubling, .length = LENGTH};
    struct fixture *fixture = scenario.fixture;
    const size_t fields[] = {OFFSET_AT,        LENGTH_AT,     OP_AT,     AXIS_COUNT_AT,
                             OPERAND_BYTES_AT, MASK_BYTES_AT, WINDOW_AT, WINDOW_COUNT_AT};
    compute_bytes(sizeof factor, NULL);
    prepare_segment(&scenario);
    stepper_collect(fixture, act_update, &scenario);
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++) {
        put_back_half_done(fixture);
        memset((uint8_t *)fixture_record(fixture, 1) + fields[i], 0x7f, sizeof(uint32_t));
        memcpy(image, fixture_data(fixture), FIXTURE_BYTES);
        fixture_open_fails(fixture, MCOMP_DATA_LOSS, "redo record", NULL);
        assert_memory_equal(image, fixture_data(fixture), FIXTURE_BYTES);
    }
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
        cmocka_unit_test_setup_teardown(damaged_record_is_refused, setup, teardown),
    };
    return cmocka_run_group_tests_name("segment-in-place-steps", tests, NULL, NULL);
}
