/* SPDX-License-Identifier: Apache-2.0 */
/** The budget of a capture, and its shared and reused slots. */
#include "fixture.h"

#include <string.h>

#include "storage/segment/capture/budget.h"

#define WINDOWS 32u
#define WINDOW_BYTES ((uint64_t)CAPTURE_WINDOW_BYTES)
#define SIZE (WINDOWS * WINDOW_BYTES)
#define PAGES (SIZE / PAGE_BYTES)
#define SLOTS 128u
#define ROUND 256u

static uint8_t at_cut[SIZE];

static void write_page(struct fixture *fixture, uint64_t page, uint64_t value)
{
    DONE(segment_write(fixture->segment, 0, page * PAGE_BYTES + PAGE_BYTES - 8, 8, &value, true));
}

/** Opens the segment, in which every `stride`-th page is not zero, and attaches to it. */
static struct capture *open_capture(struct fixture *fixture, uint64_t stride)
{
    fixture->options.size = SIZE;
    fixture->options.preserve_limit = SLOTS * (uint64_t)PAGE_BYTES;
    fixture_open(fixture);
    for (uint64_t page = 0; page < PAGES; page += stride)
        write_page(fixture, page, page + 1);
    return fixture_capture_open(fixture);
}

static void cut(struct fixture *fixture, uint32_t round)
{
    fixture_cut(fixture, round);
    assert_int_equal(budget_begin(fixture->segment), round);
    for (uint64_t offset = 0; offset < SIZE; offset += WINDOW_BYTES)
        DONE(segment_read(fixture->segment, offset, WINDOW_BYTES, at_cut + offset, true));
}

/** Captures a window, and checks that it shows the cut. */
static void assert_window(struct capture *capture, uint32_t round, uint64_t window)
{
    static uint8_t data[CAPTURE_WINDOW_BYTES], zeros[PAGE_BYTES];
    struct capture_window captured;
    struct err err;
    if (capture_window(capture, round, window * WINDOW_BYTES, data, &captured, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
    const uint8_t *next = data;
    for (uint64_t i = 0; i < CAPTURE_WINDOW_PAGES; i++) {
        bool is_stored = captured.pages >> i & 1;
        assert_memory_equal(is_stored ? next : zeros, at_cut + window * WINDOW_BYTES + i * PAGE_BYTES, PAGE_BYTES);
        next += is_stored ? PAGE_BYTES : 0;
    }
}

static void budget_grows_with_the_capture(void **state)
{
    struct fixture *fixture = *state;
    struct capture *capture = open_capture(fixture, 1);
    const struct segment *segment = fixture->segment;
    cut(fixture, ROUND);
    assert_int_equal(budget_slots_left(segment, ROUND), SLOTS / 4);
    assert_int_equal(budget_count_slots(segment, ROUND, PAGE_BYTES - 1, PAGE_BYTES + 2), 3);
    write_page(fixture, 1, 0);
    assert_int_equal(budget_count_slots(segment, ROUND, PAGE_BYTES - 1, PAGE_BYTES + 2), 2);
    int64_t left = SLOTS / 4 - 1;
    assert_int_equal(budget_slots_left(segment, ROUND), left);
    for (uint64_t window = 0; window < WINDOWS - 1; window++) {
        assert_window(capture, ROUND, window);
        assert_true(budget_slots_left(segment, ROUND) > left);
        left = budget_slots_left(segment, ROUND);
    }
    assert_int_equal(left, BUDGET_UNLIMITED);
    assert_int_equal(budget_count_slots(segment, ROUND, 0, SIZE), CAPTURE_WINDOW_PAGES);
    cut(fixture, ROUND + 1);
    assert_int_equal(budget_slots_left(segment, ROUND + 1), SLOTS / 4);
    assert_int_equal(budget_slots_left(segment, ROUND), BUDGET_UNLIMITED);
    capture_close(capture);
}

static void pages_of_zeros_share_a_slot(void **state)
{
    struct fixture *fixture = *state;
    struct capture *capture = open_capture(fixture, PAGES);
    cut(fixture, ROUND);
    assert_int_equal(budget_count_slots(fixture->segment, ROUND, 0, SIZE), 1);
    for (uint64_t page = 0; page < PAGES; page++)
        write_page(fixture, page, 7);
    assert_int_equal(capture_preserved(capture), 2);
    assert_int_equal(capture_slots_saved(capture, ROUND), PAGES - 2);
    for (uint64_t window = 0; window < WINDOWS; window++)
        assert_window(capture, ROUND, window);
    capture_close(capture);
}

/* The capture advances from both ends, and a writer uses up the budget next to them. A third of the pages is zero at
 * first, so the shared slot is among those that might be freed. */
static void slots_of_captured_pages_are_reused(void **state)
{
    struct fixture *fixture = *state;
    struct capture *capture = open_capture(fixture, 1);
    struct budget_cursor cursor = {0};
    uint64_t seed = 1;
    for (uint32_t round = ROUND; round < ROUND + 8; round++) {
        for (uint64_t page = round % 3; page < PAGES; page += 3)
            write_page(fixture, page, 0);
        cut(fixture, round);
        for (uint64_t low = 0, high = WINDOWS; low < high;) {
            for (int i = 0; i < 200 && budget_slots_left(fixture->segment, round) > 0; i++) {
                uint64_t random = fixture_random(&seed), window = random & 1 ? low : high - 1;
                uint64_t page =
                    i % 16 ? window * CAPTURE_WINDOW_PAGES + random / 2 % CAPTURE_WINDOW_PAGES : random / 2 % PAGES;
                write_page(fixture, page, random);
            }
            assert_window(capture, round, fixture_random(&seed) & 1 ? low++ : --high);
            capture_report_remainder(capture, round, low * WINDOW_BYTES, high * WINDOW_BYTES);
            budget_reclaim_slots(fixture->segment, round, &cursor);
            budget_reclaim_slots(fixture->segment, round, &cursor);
        }
        assert_true(capture_slots_saved(capture, round) > 2 * SLOTS);
        capture_end(capture, round);
    }
    capture_close(capture);
}

static void reports_of_other_rounds_free_nothing(void **state)
{
    struct fixture *fixture = *state;
    struct capture *capture = open_capture(fixture, 1);
    struct budget_cursor cursor = {0};
    cut(fixture, ROUND);
    write_page(fixture, 0, 7);
    cut(fixture, ROUND + 1);
    write_page(fixture, 1, 7);
    capture_report_remainder(capture, ROUND, SIZE, SIZE);
    assert_false(budget_is_captured(fixture->segment, ROUND + 1, 0, 1));
    budget_reclaim_slots(fixture->segment, ROUND, &cursor);
    budget_reclaim_slots(fixture->segment, ROUND + 1, &cursor);
    write_page(fixture, 2, 7);
    assert_int_equal(capture_slots_saved(capture, ROUND + 1), 0);
    assert_window(capture, ROUND + 1, 0);
    capture_close(capture);
}

static void restarted_server_keeps_shared_and_reused_slots(void **state)
{
    struct fixture *fixture = *state;
    struct capture *capture = open_capture(fixture, 2);
    struct budget_cursor cursor = {0};
    cut(fixture, ROUND);
    for (uint64_t page = 0; page < 3 * CAPTURE_WINDOW_PAGES; page++) {
        if (page == CAPTURE_WINDOW_PAGES) {
            assert_window(capture, ROUND, 0);
            capture_report_remainder(capture, ROUND, WINDOW_BYTES, SIZE);
            budget_reclaim_slots(fixture->segment, ROUND, &cursor);
        } else if (page == 2 * CAPTURE_WINDOW_PAGES - 8) {
            fixture_close(fixture);
            fixture_open(fixture);
        }
        write_page(fixture, page, 7);
    }
    for (uint64_t window = 1; window < WINDOWS; window++)
        assert_window(capture, ROUND, window);
    capture_close(capture);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(budget_grows_with_the_capture, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(pages_of_zeros_share_a_slot, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(slots_of_captured_pages_are_reused, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(reports_of_other_rounds_free_nothing, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(restarted_server_keeps_shared_and_reused_slots, fixture_setup,
                                        fixture_teardown),
    };
    return cmocka_run_group_tests_name("segment-budget", tests, NULL, NULL);
}
