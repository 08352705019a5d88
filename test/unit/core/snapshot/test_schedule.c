/* SPDX-License-Identifier: Apache-2.0 */
/** When rounds start: ticks, requests, pauses after failures, lines for the log. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "core/snapshot/round.h"
#include "core/snapshot/schedule.h"

#define S 1000000000ull
#define BEGIN (77 * S)
#define LEASE ROUND_LEASE_NS

static struct schedule every(uint64_t interval_ns)
{
    struct schedule schedule;
    schedule_init(&schedule, interval_ns, BEGIN);
    return schedule;
}

/** A round becomes due at exactly this time, and starts. */
static void starts(struct schedule *schedule, bool asked, uint64_t now)
{
    assert_int_equal(schedule_next_ns(schedule, asked), now);
    assert_false(schedule_due(schedule, true, asked, now - 1));
    assert_true(schedule_due(schedule, true, asked, now));
    schedule_on_started(schedule);
    assert_int_equal(schedule_next_ns(schedule, asked), UINT64_MAX);
    assert_false(schedule_due(schedule, true, asked, now));
}

static void starts_at(struct schedule *schedule, uint64_t now)
{
    starts(schedule, false, now);
}

static void done(struct schedule *schedule, uint64_t now)
{
    assert_int_equal(schedule_on_done(schedule, true, now), SCHEDULE_LOG_NOTHING);
}

static void ticks_have_no_jitter(void **state)
{
    (void)state;
    struct schedule schedule = every(10 * S);
    starts_at(&schedule, BEGIN + 10 * S);
    done(&schedule, BEGIN + 13 * S);
    starts_at(&schedule, BEGIN + 20 * S);
    done(&schedule, BEGIN + 29 * S);
    assert_true(schedule_due(&schedule, true, false, BEGIN + 34 * S)); /* a late timer moves this round, and no other */
    schedule_on_started(&schedule);
    done(&schedule, BEGIN + 35 * S);
    starts_at(&schedule, BEGIN + 40 * S);
}

static void missed_ticks_are_skipped(void **state)
{
    (void)state;
    struct schedule schedule = every(10 * S);
    starts_at(&schedule, BEGIN + 10 * S);
    assert_false(schedule_due(&schedule, true, false, BEGIN + 20 * S));
    done(&schedule, BEGIN + 40 * S); /* those at 20, 30 and 40 are gone */
    starts_at(&schedule, BEGIN + 50 * S);
    done(&schedule, BEGIN + 51 * S);
    assert_true(schedule_due(&schedule, true, false, BEGIN + 95 * S)); /* stopped for long: one round, not four */
    schedule_on_started(&schedule);
    done(&schedule, BEGIN + 96 * S);
    starts_at(&schedule, BEGIN + 100 * S);
}

static void without_interval_only_requests_start_rounds(void **state)
{
    (void)state;
    struct schedule schedule = every(0);
    assert_int_equal(schedule_next_ns(&schedule, false), UINT64_MAX);
    assert_false(schedule_due(&schedule, true, false, UINT64_MAX));
    assert_true(schedule_due(&schedule, true, true, BEGIN));
    schedule_on_started(&schedule);
    done(&schedule, BEGIN + S);
    assert_false(schedule_due(&schedule, true, false, UINT64_MAX));
    assert_true(schedule_due(&schedule, true, true, BEGIN + S)); /* somebody asked meanwhile */
}

static void failed_round_is_tried_again_after_one_to_three_leases(void **state)
{
    (void)state;
    const uint64_t randoms[] = {0, 2 * LEASE, 12345, UINT64_MAX};
    for (size_t i = 0; i < sizeof randoms / sizeof *randoms; i++) {
        struct schedule schedule = every(10 * S);
        starts_at(&schedule, BEGIN + 10 * S);
        schedule_on_failed(&schedule, randoms[i], BEGIN + 11 * S);
        uint64_t retry = BEGIN + 11 * S + LEASE + randoms[i] % (2 * LEASE + 1);
        assert_in_range(retry, BEGIN + 11 * S + LEASE, BEGIN + 11 * S + 3 * LEASE);
        starts_at(&schedule, retry);
        assert_int_equal(schedule_on_done(&schedule, true, BEGIN + 13 * S), SCHEDULE_LOG_RECOVERY);
        starts_at(&schedule, BEGIN + 20 * S);
    }
}

static void pauses_double_up_to_the_interval(void **state)
{
    (void)state;
    struct schedule schedule = every(10 * S);
    uint64_t now = BEGIN + 10 * S;
    starts_at(&schedule, now);
    const uint64_t leases[] = {1, 2, 4, 8, 16, 19, 19, 19}; /* 20 are the interval; less a random pause, here the smallest */
    for (size_t i = 0; i < sizeof leases / sizeof *leases; i++) {
        schedule_on_failed(&schedule, 0, now);
        now += leases[i] * LEASE;
        starts_at(&schedule, now);
    }
    for (int i = 0; i < 100; i++) {
        schedule_on_failed(&schedule, UINT64_MAX, now);
        assert_in_range(schedule_next_ns(&schedule, false), now + LEASE, now + 10 * S);
        now = schedule_next_ns(&schedule, false);
        starts_at(&schedule, now);
    }
    assert_int_equal(schedule_on_done(&schedule, true, now), SCHEDULE_LOG_RECOVERY);
    now = schedule_next_ns(&schedule, false);
    starts_at(&schedule, now);
    schedule_on_failed(&schedule, 0, now);
    starts_at(&schedule, now + LEASE); /* forgotten */
}

static void pauses_have_a_bound_without_interval(void **state)
{
    (void)state;
    struct schedule schedule = every(0);
    uint64_t now = BEGIN;
    for (int i = 0; i < 100; i++) {
        assert_true(schedule_due(&schedule, true, true, now));
        schedule_on_started(&schedule);
        schedule_on_failed(&schedule, (uint64_t)i * 7777777, now);
        assert_in_range(schedule_next_ns(&schedule, true), now + LEASE, now + SCHEDULE_BACKOFF_NS);
        now = schedule_next_ns(&schedule, true);
    }
}

static void shortest_interval_still_leaves_a_pause(void **state)
{
    (void)state;
    struct schedule schedule = every(S / 100);
    uint64_t now = BEGIN + S / 100;
    for (int i = 0; i < 10; i++) {
        starts_at(&schedule, now);
        schedule_on_failed(&schedule, 0, now);
        now += LEASE;
    }
}

static void request_does_not_wait_for_back_off(void **state)
{
    (void)state;
    struct schedule schedule = every(100 * S);
    uint64_t now = BEGIN + 100 * S;
    starts_at(&schedule, now);
    for (int i = 0; i < 5; i++) {
        schedule_on_failed(&schedule, 0, now);
        now = schedule_next_ns(&schedule, false);
        starts_at(&schedule, now);
    }
    schedule_on_failed(&schedule, 0, now);
    assert_int_equal(schedule_next_ns(&schedule, false), now + 32 * LEASE);
    now += LEASE; /* but it does leave writers their time */
    starts(&schedule, true, now);
    schedule_on_failed(&schedule, 0, now);
    assert_int_equal(schedule_next_ns(&schedule, false), now + 64 * LEASE); /* who asked was answered, or has left: back to the clock */
    starts(&schedule, true, now + LEASE); /* or waits for another try */
}

static void cancelled_request_is_not_tried_again(void **state)
{
    (void)state;
    struct schedule schedule = every(0);
    assert_true(schedule_due(&schedule, true, true, BEGIN));
    schedule_on_started(&schedule);
    schedule_on_failed(&schedule, 0, BEGIN);
    assert_false(schedule_due(&schedule, true, false, UINT64_MAX));

    schedule = every(10 * S); /* but what the clock wants stays wanted */
    assert_true(schedule_due(&schedule, true, true, BEGIN));
    schedule_on_started(&schedule);
    schedule_on_failed(&schedule, 0, BEGIN);
    starts_at(&schedule, BEGIN + 10 * S);
}

static void who_does_not_lead_starts_nothing(void **state)
{
    (void)state;
    struct schedule schedule = every(10 * S);
    starts_at(&schedule, BEGIN + 10 * S);
    for (int i = 0; i < 3; i++) {
        schedule_on_failed(&schedule, 0, BEGIN + 11 * S);
        schedule_due(&schedule, true, false, BEGIN + 19 * S);
        schedule_on_started(&schedule);
    }
    schedule_on_failed(&schedule, 0, BEGIN + 19 * S); /* the running round was finished; now another leads */
    assert_false(schedule_due(&schedule, false, true, BEGIN + 25 * S));
    assert_false(schedule_due(&schedule, true, false, BEGIN + 26 * S));
    starts_at(&schedule, BEGIN + 30 * S);
    schedule_on_failed(&schedule, 0, BEGIN + 30 * S);
    starts_at(&schedule, BEGIN + 30 * S + LEASE);
}

static void failures_are_told_of_once_a_minute(void **state)
{
    (void)state;
    struct schedule schedule = every(S);
    uint64_t now = BEGIN + S, told = 0;
    unsigned lines = 0;
    for (unsigned i = 0; i < 1000; i++) {
        assert_true(schedule_due(&schedule, true, false, now));
        schedule_on_started(&schedule);
        enum schedule_log log = schedule_on_failed(&schedule, i, now);
        if (i == 0)
            assert_int_equal(log, SCHEDULE_LOG_FAILURE);
        if (log == SCHEDULE_LOG_FAILURE) {
            assert_true(i == 0 || now >= told + 60 * S);
            told = now;
            lines++;
        }
        assert_true(now < told + 62 * S);
        now = schedule_next_ns(&schedule, false);
    }
    assert_int_equal(schedule.failures, 1000);
    assert_in_range(lines, 5, 20);
    schedule_due(&schedule, true, false, now);
    schedule_on_started(&schedule);
    assert_int_equal(schedule_on_done(&schedule, true, now), SCHEDULE_LOG_RECOVERY);
    now = schedule_next_ns(&schedule, false);
    starts_at(&schedule, now);
    done(&schedule, now);
    now = schedule_next_ns(&schedule, false);
    starts_at(&schedule, now);
    assert_int_equal(schedule_on_failed(&schedule, 0, now), SCHEDULE_LOG_FAILURE); /* the first one, at once */
}

/* A user who takes one snapshot after the other must not keep the schedule from its own. */
static void ticks_outlive_rounds_for_users(void **state)
{
    (void)state;
    struct schedule schedule = every(10 * S);
    assert_true(schedule_due(&schedule, true, true, BEGIN + 1));
    schedule_on_started(&schedule);
    assert_int_equal(schedule_on_done(&schedule, false, BEGIN + 9 * S), SCHEDULE_LOG_NOTHING);
    assert_false(schedule.owed);
    assert_true(schedule_due(&schedule, true, true, BEGIN + 9 * S));
    schedule_on_started(&schedule);
    assert_int_equal(schedule_on_done(&schedule, false, BEGIN + 11 * S), SCHEDULE_LOG_NOTHING);
    assert_true(schedule.owed); /* the tick passed while a round ran that was not for it */
    assert_true(schedule_due(&schedule, true, false, BEGIN + 11 * S));
    schedule_on_started(&schedule);
    done(&schedule, BEGIN + 12 * S);
    starts_at(&schedule, BEGIN + 20 * S);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(ticks_have_no_jitter),
        cmocka_unit_test(missed_ticks_are_skipped),
        cmocka_unit_test(without_interval_only_requests_start_rounds),
        cmocka_unit_test(failed_round_is_tried_again_after_one_to_three_leases),
        cmocka_unit_test(pauses_double_up_to_the_interval),
        cmocka_unit_test(pauses_have_a_bound_without_interval),
        cmocka_unit_test(shortest_interval_still_leaves_a_pause),
        cmocka_unit_test(request_does_not_wait_for_back_off),
        cmocka_unit_test(cancelled_request_is_not_tried_again),
        cmocka_unit_test(who_does_not_lead_starts_nothing),
        cmocka_unit_test(failures_are_told_of_once_a_minute),
        cmocka_unit_test(ticks_outlive_rounds_for_users),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
