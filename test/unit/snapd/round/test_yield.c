/* SPDX-License-Identifier: Apache-2.0 */
/* clang-format off: cmocka.h needs these before it */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
/* clang-format on */

#include "snapd/round/yield.h"

#define MS UINT64_C(1000000)
#define SIZE (UINT64_C(1) << 30)

/** Feeds two samples 100 ms apart, with the given server CPU time and number of idle ticks out of 20. */
static struct yield_state sample_load(uint64_t server_ns, uint64_t idle)
{
    struct yield_state yield = {0};
    yield_begin(&yield, 0);
    struct cpu_sample use = {.now_ns = 1000 * MS, .server_ns = 500 * MS, .idle = 70, .total = 1000};
    yield_add_sample(&yield, &use);
    assert_false(yield.busy); /* a single sample gives no rate */
    use = (struct cpu_sample){.now_ns = 1100 * MS, .server_ns = 500 * MS + server_ns, .idle = 70 + idle, .total = 1020};
    yield_add_sample(&yield, &use);
    return yield;
}

static uint64_t rest(struct yield_state *yield, uint64_t elapsed_ns)
{
    const struct yield_progress progress = {
        .elapsed_ns = elapsed_ns, .position = SIZE / 2, .size = SIZE, .preserved = SIZE / 2, .limit = SIZE};
    return yield_pause_ns(yield, &progress);
}

static void backs_off_while_server_needs_cpu(void **state)
{
    (void)state;
    struct yield_state busy = sample_load(60 * MS, 1), quiet = sample_load(2 * MS, 0), roomy = sample_load(60 * MS, 10);
    assert_true(rest(&busy, 40 * MS) > 0);
    assert_int_equal(rest(&quiet, 40 * MS), 0);
    assert_int_equal(rest(&roomy, 40 * MS), 0);
}

static void another_server_is_not_compared(void **state)
{
    (void)state;
    struct yield_state yield = sample_load(60 * MS, 0);
    struct cpu_sample use = {.now_ns = 1200 * MS, .server_ns = 40 * MS, .idle = 70, .total = 1040};
    yield_add_sample(&yield, &use);
    assert_false(yield.busy);
}

/** Simulates work in steps of a millisecond, with back-off pauses. Returns the total elapsed time. */
static uint64_t capture_ns(struct yield_state *yield, uint64_t work_ns)
{
    uint64_t elapsed_ns = 0;
    for (uint64_t done_ns = 0; done_ns < work_ns; done_ns += MS) {
        elapsed_ns += MS;
        uint64_t rest_ns = rest(yield, elapsed_ns);
        assert_true(rest_ns == 0 || (rest_ns >= YIELD_PAUSE_NS_MIN && rest_ns <= YIELD_PAUSE_NS_MAX));
        elapsed_ns += rest_ns;
    }
    return elapsed_ns;
}

static void back_off_is_bounded(void **state)
{
    (void)state;
    struct yield_state yield = sample_load(60 * MS, 0);
    for (int i = 0; i < 2; i++) {
        yield_begin(&yield, 0);
        assert_in_range(capture_ns(&yield, 1000 * MS), 3000 * MS - YIELD_PAUSE_NS_MIN, 3000 * MS);
    }
    yield_begin(&yield, 0);
    assert_in_range(capture_ns(&yield, 60000 * MS), 65000 * MS - YIELD_PAUSE_NS_MIN, 65000 * MS);
    yield_begin(&yield, 2000 * MS);
    assert_in_range(capture_ns(&yield, 1000 * MS), 1500 * MS - YIELD_PAUSE_NS_MIN, 1500 * MS);
}

static void no_back_off_near_preserve_limit(void **state)
{
    (void)state;
    struct yield_state yield = sample_load(60 * MS, 0);
    struct yield_progress progress = {
        .elapsed_ns = 100 * MS, .position = SIZE / 4, .size = SIZE, .preserved = SIZE / 8 + 4096, .limit = SIZE / 2};
    assert_int_equal(yield_pause_ns(&yield, &progress), 0);
    progress.preserved = SIZE / 8;
    assert_true(yield_pause_ns(&yield, &progress) > 0);
    yield_begin(&yield, 0);
    progress.preserved = SIZE;
    progress.limit = SIZE; /* space for all pages */
    assert_true(yield_pause_ns(&yield, &progress) > 0);
}

/** Returns true if a capture speeds up in time when `writes` random pages are written per captured page. `limit` is a
 *  fraction of SIZE. */
static bool speeds_up(double writes, double limit)
{
    uint64_t pages = SIZE / 4096, preserved = 0;
    double whole = 1, untouched = 1; /* fraction of the uncaptured pages that are not preserved either */
    for (uint64_t captured = 64; captured < pages; captured += 64) {
        untouched *= 1 - 64 * writes / (double)pages;
        whole -= 64 / (double)pages;
        preserved += (uint64_t)(64 * writes * whole * untouched);
        const struct yield_progress progress = {.position = captured * 4096,
                                                .size = SIZE,
                                                .preserved = preserved * 4096,
                                                .limit = (uint64_t)(SIZE * limit)};
        if (progress.preserved > progress.limit)
            return false; /* too late */
        if (yield_is_urgent(&progress))
            return true;
    }
    return false;
}

static void speeds_up_before_preserve_limit_runs_out(void **state)
{
    (void)state;
    assert_false(speeds_up(0.01, 0.5));
    assert_false(speeds_up(0.8, 0.5));
    /* from this write rate on, preserving half of the pages is not enough */
    for (unsigned tenths = 16; tenths < 1000; tenths = tenths * 6 / 5)
        assert_true(speeds_up(tenths / 10., 0.5));
    assert_false(speeds_up(100, 1));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(backs_off_while_server_needs_cpu), cmocka_unit_test(another_server_is_not_compared),
        cmocka_unit_test(back_off_is_bounded), cmocka_unit_test(no_back_off_near_preserve_limit),
        cmocka_unit_test(speeds_up_before_preserve_limit_runs_out)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
