/* SPDX-License-Identifier: Apache-2.0 */
/** The strict limiter, alone and mixed with the token bucket, compared with models of the calls that were allowed. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "region.h"
#include "faults/simulation/rng.h"

#define NOW_US UINT64_C(1700000000000000)
#define SECOND_US UINT64_C(1000000)
#define PERIOD_MS 60000u
#define PERIOD_US (PERIOD_MS * UINT64_C(1000))
#define CALLS 6000u

static struct region region;

static int open_region(void **state)
{
    (void)state;
    region_open(&region, 512u << 10, false);
    return 0;
}

static int close_region(void **state)
{
    (void)state;
    region_close(&region);
    return 0;
}

static enum dict_status do_allow(enum dict_step_kind kind, uint32_t count, uint32_t limit, uint64_t now_us)
{
    struct dict_step step = {.kind = kind,
                             .key = (const uint8_t *)"ana",
                             .key_bytes = 3,
                             .count = count,
                             .limit = limit,
                             .period_ms = PERIOD_MS};
    return region_execute(&region, &step, now_us);
}

static bool allow(enum dict_step_kind kind, uint32_t count, uint32_t limit, uint64_t now_us)
{
    assert_int_equal(do_allow(kind, count, limit, now_us), DICT_DONE);
    return region.answer.allowed;
}

static void counts_leave_the_window_one_period_later(void **state)
{
    (void)state;
    assert_true(allow(DICT_ALLOW_STRICT, 4, 10, NOW_US));
    assert_int_equal(region.answer.remaining, 6);
    assert_true(allow(DICT_ALLOW_STRICT, 6, 10, NOW_US + 20 * SECOND_US));
    assert_false(allow(DICT_ALLOW_STRICT, 4, 10, NOW_US + 50 * SECOND_US + 1));
    assert_int_equal(region.answer.retry_ms, 10000);
    assert_false(allow(DICT_ALLOW_STRICT, 5, 10, NOW_US + 50 * SECOND_US + 1));
    assert_int_equal(region.answer.retry_ms, 30000);
    assert_false(allow(DICT_ALLOW_STRICT, 1, 10, NOW_US + PERIOD_US));
    assert_false(allow(DICT_ALLOW_STRICT, 5, 10, NOW_US + PERIOD_US + 1));
    assert_int_equal(region.answer.remaining, 4);
    assert_true(allow(DICT_ALLOW_STRICT, 4, 10, NOW_US + PERIOD_US + 1));
    struct dict_entry entry;
    assert_int_equal(region_get(&region, "ana", 3, NOW_US + 3 * PERIOD_US, &entry), DICT_REFUSED);
}

static void the_largest_limit_does_not_overflow(void **state)
{
    (void)state;
    assert_true(allow(DICT_ALLOW_STRICT, UINT32_MAX - 1, UINT32_MAX, NOW_US));
    assert_false(allow(DICT_ALLOW_STRICT, 2, UINT32_MAX, NOW_US));
    assert_true(allow(DICT_ALLOW_STRICT, 1, UINT32_MAX, NOW_US));
    assert_false(allow(DICT_ALLOW_STRICT, 1, 5, NOW_US)); /* The limit was lowered. */
    assert_int_equal(region.answer.remaining, 0);
}

static void a_request_with_an_older_time_frees_nothing_early(void **state)
{
    (void)state;
    assert_true(allow(DICT_ALLOW_STRICT, 1, 2, NOW_US));
    assert_true(allow(DICT_ALLOW_STRICT, 1, 2, NOW_US - SECOND_US));
    assert_false(allow(DICT_ALLOW_STRICT, 1, 2, NOW_US + PERIOD_US));
    assert_true(allow(DICT_ALLOW_STRICT, 2, 2, NOW_US + PERIOD_US + 1));
}

static void changing_the_mode_forgets_no_counts(void **state)
{
    (void)state;
    assert_true(allow(DICT_ALLOW, 7, 10, NOW_US));
    assert_false(allow(DICT_ALLOW_STRICT, 4, 10, NOW_US));
    assert_true(allow(DICT_ALLOW_STRICT, 3, 10, NOW_US));
    assert_false(allow(DICT_ALLOW, 1, 10, NOW_US));
    assert_true(allow(DICT_ALLOW, 1, 10, NOW_US + 6 * SECOND_US));
}

static void a_shorter_period_applies_at_once(void **state)
{
    (void)state;
    for (uint8_t modes = 0; modes < 4; modes++) {
        struct dict_step step = {.kind = modes & 1 ? DICT_ALLOW_STRICT : DICT_ALLOW,
                                 .key = &modes,
                                 .key_bytes = 1,
                                 .count = 10,
                                 .limit = 10,
                                 .period_ms = PERIOD_MS};
        assert_int_equal(region_execute(&region, &step, NOW_US), DICT_DONE);
        step.kind = modes & 2 ? DICT_ALLOW_STRICT : DICT_ALLOW;
        step.period_ms = 1000;
        assert_int_equal(region_execute(&region, &step, NOW_US + 1), DICT_DONE);
        assert_false(region.answer.allowed);
        assert_int_equal(region.answer.retry_ms, 1000);
        assert_int_equal(region_execute(&region, &step, NOW_US + 1 + SECOND_US), DICT_DONE);
        assert_true(region.answer.allowed);
    }
}

/** The guard outlasts further calls with a period that is not much shorter, or that is a third one. */
static void later_calls_keep_the_guard(void **state UNUSED)
{
    static const struct {
        uint32_t period_ms, at_ms;
    } calls[][3] = {{{40000, 1000}, {40000, 2000}, {40000, 45000}}, {{30000, 80}, {50, 160}, {50, 240}}};
    for (uint8_t key = 0; key < 2; key++) {
        struct dict_step slow = {
            .kind = DICT_ALLOW_STRICT, .key = &key, .key_bytes = 1, .count = 3, .limit = 3, .period_ms = 60000};
        struct dict_step fast = slow;
        uint64_t start_us = NOW_US + key * 1000 * SECOND_US;
        fast.limit = 100;
        assert_int_equal(region_execute(&region, &slow, start_us), DICT_DONE);
        for (size_t i = 0; i < 3; i++) {
            fast.period_ms = calls[key][i].period_ms;
            assert_int_equal(region_execute(&region, &fast, start_us + calls[key][i].at_ms * UINT64_C(1000)),
                             DICT_DONE);
        }
        assert_int_equal(region_execute(&region, &slow, start_us + 50 * SECOND_US), DICT_MIXED_PERIODS);
    }
}

/** Two limiters share a key. The longer one may fail, but must not allow more than its limit. */
static void two_periods_on_one_key_are_refused(void **state UNUSED)
{
    for (uint8_t modes = 0; modes < 8; modes++) {
        struct dict_step fast = {.kind = modes & 1 ? DICT_ALLOW_STRICT : DICT_ALLOW,
                                 .key = &modes,
                                 .key_bytes = 1,
                                 .count = 1,
                                 .limit = 5,
                                 .period_ms = modes & 4 ? 1000 : PERIOD_MS / 4};
        struct dict_step slow = fast;
        slow.kind = modes & 2 ? DICT_ALLOW_STRICT : DICT_ALLOW;
        slow.limit = 3;
        slow.period_ms = PERIOD_MS;
        uint64_t now_us = NOW_US + modes * 10 * PERIOD_US;
        assert_int_equal(region_execute(&region, &slow, now_us), DICT_DONE);
        for (int i = 0; i < 3; i++) { /* The shorter period never fails. */
            now_us += 3 * SECOND_US;
            assert_int_equal(region_execute(&region, &fast, now_us), DICT_DONE);
            assert_true(region.answer.allowed);
            assert_int_equal(region_execute(&region, &slow, now_us + 1), DICT_MIXED_PERIODS);
            if (!(modes & 4))
                break;
        }
        assert_int_equal(region_execute(&region, &slow, now_us + 2 * PERIOD_US), DICT_DONE);
        assert_true(region.answer.allowed);
    }
}

/** A daily limiter has used the key, before or after the first calls of a limiter of 5 per minute. */
static void a_third_period_does_not_hide_a_conflict(void **state UNUSED)
{
    for (uint8_t modes = 0; modes < 16; modes++) {
        struct dict_step burst = {.kind = modes & 1 ? DICT_ALLOW_STRICT : DICT_ALLOW,
                                  .key = &modes,
                                  .key_bytes = 1,
                                  .count = 1,
                                  .limit = 100,
                                  .period_ms = 20};
        struct dict_step minutely = burst, daily = burst;
        minutely.kind = modes & 2 ? DICT_ALLOW_STRICT : DICT_ALLOW;
        minutely.limit = 5;
        minutely.period_ms = 60000;
        daily.kind = modes & 4 ? DICT_ALLOW_STRICT : DICT_ALLOW;
        daily.period_ms = 86400000;
        uint64_t now_us = NOW_US + modes * 100 * SECOND_US;
        uint32_t allowed = 0, failed = 0;
        for (int i = 0; i < (modes & 8 ? 5 : 0); i++)
            allowed += region_execute(&region, &minutely, now_us) == DICT_DONE && region.answer.allowed;
        assert_int_equal(region_execute(&region, &daily, now_us), DICT_DONE);
        for (int i = 0; i < 30; i++) {
            now_us += 50000;
            failed += region_execute(&region, &burst, now_us) == DICT_MIXED_PERIODS;
            enum dict_status status = region_execute(&region, &minutely, now_us + 1);
            allowed += status == DICT_DONE && region.answer.allowed;
            failed += status == DICT_MIXED_PERIODS;
        }
        /* With a token bucket among the callers, only its guarantee holds. */
        assert_in_range(allowed, 0, (modes & 8) && (modes & 3) != 3 ? 10 : 5);
        assert_true(failed > 0);
    }
}

static void other_values_are_refused(void **state)
{
    (void)state;
    struct dict_step put = {.kind = DICT_PUT,
                            .key = (const uint8_t *)"ana",
                            .key_bytes = 3,
                            .value = {DICT_DATA, 20, (const uint8_t[20]){0}}};
    assert_int_equal(region_execute(&region, &put, NOW_US), DICT_DONE);
    assert_int_equal(do_allow(DICT_ALLOW_STRICT, 1, 10, NOW_US), DICT_REFUSED);
    assert_int_equal(region.change.refusal, DICT_TYPE);
}

static struct {
    uint64_t time_us;
    uint32_t count;
} allowed[CALLS];
static uint32_t allowed_calls;

static uint64_t allowed_since(uint64_t start_us)
{
    uint64_t total = 0;
    for (uint32_t i = allowed_calls; i > 0 && allowed[i - 1].time_us >= start_us; i--)
        total += allowed[i - 1].count;
    return total;
}

/** late_us is how long a count may stay in the window after its period. */
static void check_random_calls(struct rng *rng, uint32_t limit, uint32_t count_max, uint64_t late_us, uint64_t *now_us)
{
    uint32_t denied = 0, count = 1;
    bool is_retry = false;
    allowed_calls = 0;
    for (uint32_t i = 0; i < CALLS; i++) {
        bool is_allowed = allow(DICT_ALLOW_STRICT, count, limit, *now_us);
        if (is_allowed) {
            allowed[allowed_calls].time_us = *now_us;
            allowed[allowed_calls++].count = count;
        } else {
            assert_false(is_retry);
            assert_true(allowed_since(*now_us + (region.answer.retry_ms - 1) * 1000 - PERIOD_US - late_us) + count >
                        limit);
            denied++;
        }
        assert_true(allowed_since(*now_us - PERIOD_US) + region.answer.remaining <= limit);
        assert_true(allowed_since(*now_us - PERIOD_US - late_us) + region.answer.remaining >= limit);
        is_retry = !is_allowed && rng_below(rng, 4) == 0;
        *now_us +=
            is_retry ? region.answer.retry_ms * 1000 : rng_below(rng, (uint32_t)(PERIOD_US * count_max / limit / 2));
        count = is_retry ? count : 1 + rng_below(rng, count_max);
    }
    assert_true(denied > 0 && allowed_calls > limit / count_max);
    *now_us += 2 * PERIOD_US;
}

static void no_period_has_more_than_the_limit(void **state)
{
    (void)state;
    struct rng rng = {38};
    uint64_t now_us = NOW_US;
    check_random_calls(&rng, 1, 1, 0, &now_us);
    check_random_calls(&rng, 10, 10, 0, &now_us);
    check_random_calls(&rng, DICT_WINDOW_RECORDS_MAX, 1, 0, &now_us);
    check_random_calls(&rng, 1000000, 100000, 0, &now_us);
    check_random_calls(&rng, 1000, 1, PERIOD_US / 250, &now_us);
    check_random_calls(&rng, 5000, 9, PERIOD_US / 250, &now_us);
}

static void alternating_modes_share_the_whole_limit(void **state)
{
    (void)state;
    for (uint32_t i = 0; i < 10; i++) {
        assert_true(allow(i % 2 ? DICT_ALLOW : DICT_ALLOW_STRICT, 1, 10, NOW_US + i));
        assert_int_equal(region.answer.remaining, 9 - i);
    }
    assert_false(allow(DICT_ALLOW, 1, 10, NOW_US + 10));
    assert_false(allow(DICT_ALLOW_STRICT, 1, 10, NOW_US + 10));
    assert_int_equal(region.answer.retry_ms, 6000);
    assert_true(allow(DICT_ALLOW_STRICT, 1, 10, NOW_US + 6 * SECOND_US));
}

/** Makes random calls, and changes the mode once in `run` calls. The model is a token bucket that gets all calls that
 *  were allowed. `limit` must divide the period. */
static void check_mixed_calls(struct rng *rng, uint32_t limit, uint32_t count_max, uint32_t run, uint64_t *now_us)
{
    const uint64_t token_us = PERIOD_US / limit;
    const uint64_t late_us = limit > DICT_WINDOW_RECORDS_MAX ? PERIOD_US / 250 : 0;
    uint64_t full_us = 0;
    uint32_t count = 1, denied = 0, pace = 1;
    bool is_strict = false, was_strict = false, is_retry = false;
    allowed_calls = 0;
    for (uint32_t i = 0; i < CALLS; i++) {
        uint64_t needed_us = (full_us > *now_us ? full_us - *now_us : 0) + count * token_us;
        bool is_allowed = allow(is_strict ? DICT_ALLOW_STRICT : DICT_ALLOW, count, limit, *now_us);
        if (is_allowed) {
            assert_true(needed_us <= PERIOD_US);
            full_us = *now_us + needed_us;
            allowed[allowed_calls].time_us = *now_us;
            allowed[allowed_calls++].count = count;
            was_strict = is_strict;
        } else {
            assert_false(is_retry);
            assert_true(region.answer.retry_ms <= PERIOD_MS + 1);
            if (is_strict && was_strict) /* The window may start with what the bucket lacked. */
                assert_true(allowed_since(*now_us - 2 * (PERIOD_US + late_us)) + count + 1 > limit);
            else
                assert_true(needed_us + late_us > PERIOD_US);
            denied++;
        }
        is_retry = !is_allowed && rng_below(rng, 8) == 0;
        if (is_retry) {
            *now_us += region.answer.retry_ms * 1000;
            continue;
        }
        pace = i % 1000 == 0 ? 1 + rng_below(rng, 3) : pace;
        *now_us += rng_below(rng, (uint32_t)(token_us * count_max * pace / 2));
        count = 1 + rng_below(rng, count_max);
        is_strict ^= rng_below(rng, run) == 0;
    }
    assert_true(denied > 0);
    *now_us += 2 * PERIOD_US;
}

static void mixed_callers_get_what_a_bucket_allows(void **state)
{
    (void)state;
    struct rng rng = {39};
    uint64_t now_us = NOW_US;
    for (uint32_t run = 1; run <= 256; run *= 4) {
        check_mixed_calls(&rng, 1, 1, run, &now_us);
        check_mixed_calls(&rng, 10, 1, run, &now_us);
        check_mixed_calls(&rng, 10, 10, run, &now_us);
        check_mixed_calls(&rng, 200, 7, run, &now_us);
        check_mixed_calls(&rng, 300, 1, run, &now_us);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(counts_leave_the_window_one_period_later, open_region, close_region),
        cmocka_unit_test_setup_teardown(the_largest_limit_does_not_overflow, open_region, close_region),
        cmocka_unit_test_setup_teardown(a_request_with_an_older_time_frees_nothing_early, open_region, close_region),
        cmocka_unit_test_setup_teardown(changing_the_mode_forgets_no_counts, open_region, close_region),
        cmocka_unit_test_setup_teardown(a_shorter_period_applies_at_once, open_region, close_region),
        cmocka_unit_test_setup_teardown(later_calls_keep_the_guard, open_region, close_region),
        cmocka_unit_test_setup_teardown(two_periods_on_one_key_are_refused, open_region, close_region),
        cmocka_unit_test_setup_teardown(alternating_modes_share_the_whole_limit, open_region, close_region),
        cmocka_unit_test_setup_teardown(mixed_callers_get_what_a_bucket_allows, open_region, close_region),
        cmocka_unit_test_setup_teardown(a_third_period_does_not_hide_a_conflict, open_region, close_region),
        cmocka_unit_test_setup_teardown(other_values_are_refused, open_region, close_region),
        cmocka_unit_test_setup_teardown(no_period_has_more_than_the_limit, open_region, close_region)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
