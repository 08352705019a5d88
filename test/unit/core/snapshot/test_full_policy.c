/* SPDX-License-Identifier: Apache-2.0 */
/** The choice between full files and differentials, over simulated days. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/time_units.h"
#include "core/snapshot/full_policy.h"

#define MINUTE_NS (NS_PER_HOUR / 60)
#define DAY_ROUNDS 1440u
#define PAGES 100000u

struct simulation {
    struct full_policy policy;
    struct round_time now;
    uint64_t changed_pages; /* since the base */
    uint32_t differentials;
};

static struct simulation start(uint64_t interval_ns, uint64_t full_interval_ns, uint64_t period_ns)
{
    struct simulation sim = {
        .policy = {.interval_ns = interval_ns, .full_interval_ns = full_interval_ns, .period_ns = period_ns}};
    full_policy_on_full(&sim.policy, &sim.now, PAGES, false);
    return sim;
}

/** Runs rounds, with `pages` more changed pages before each. Returns the number of full files. */
static uint32_t run(struct simulation *sim, uint32_t rounds, uint64_t pages)
{
    uint32_t full_files = 0;
    while (rounds-- > 0) {
        sim->now.round += 256;
        sim->now.mono_ns += sim->policy.interval_ns;
        sim->now.utc_ns += sim->policy.interval_ns;
        sim->changed_pages += pages;
        if (!full_policy_is_due(&sim->policy, &sim->now)) {
            sim->differentials++;
            if (!full_policy_on_differential(&sim->policy, &sim->now, sim->changed_pages, sim->changed_pages > 0))
                continue;
            assert_true(full_policy_is_due(&sim->policy, &sim->now));
        }
        full_policy_on_full(&sim->policy, &sim->now, PAGES, sim->changed_pages > 0);
        sim->changed_pages = 0;
        full_files++;
    }
    return full_files;
}

static void idle_grid_writes_one_full_file_a_day(void **state UNUSED)
{
    struct simulation sim = start(MINUTE_NS, NS_PER_HOUR, NS_PER_HOUR);
    assert_int_equal(run(&sim, DAY_ROUNDS - 1, 0), 0);
    assert_int_equal(run(&sim, 1, 0), 1);
}

static void changes_reach_a_full_file_within_full_interval(void **state UNUSED)
{
    struct simulation sim = start(MINUTE_NS, NS_PER_HOUR, 0);
    assert_int_equal(run(&sim, DAY_ROUNDS, 1), 24);
    assert_int_equal(run(&sim, 100, 0), 0);
    assert_int_equal(run(&sim, 1, 1), 1);
}

static void differentials_together_stay_near_the_size_of_the_base(void **state UNUSED)
{
    struct simulation sim = start(MINUTE_NS, NS_PER_HOUR, 0);
    assert_int_equal(run(&sim, 4, PAGES / 10), 0);
    assert_int_equal(run(&sim, 1, PAGES / 10), 1);
}

static void retention_periods_get_a_full_file_each(void **state UNUSED)
{
    struct simulation sim = start(MINUTE_NS, NS_PER_DAY, NS_PER_HOUR);
    assert_int_equal(run(&sim, DAY_ROUNDS, 1), 24);
}

static void equal_intervals_skip_only_idle_rounds(void **state UNUSED)
{
    struct simulation sim = start(MINUTE_NS, MINUTE_NS, 0);
    assert_int_equal(run(&sim, 100, 1), 100);
    assert_int_equal(sim.differentials, 1);
    assert_int_equal(run(&sim, 100, 0), 1);
}

static void failing_full_rounds_alternate_with_differentials(void **state UNUSED)
{
    struct simulation sim = start(MINUTE_NS, NS_PER_HOUR, 0);
    assert_int_equal(run(&sim, 59, 1), 0);
    full_policy_on_failure(&sim.policy, true);
    assert_int_equal(run(&sim, 1, 1), 0);
    assert_true(sim.policy.is_overdue);
    assert_int_equal(run(&sim, 1, 1), 1);
    assert_false(sim.policy.is_overdue);
}

static void no_differential_reaches_the_round_gap(void **state UNUSED)
{
    struct simulation sim = start(MINUTE_NS / 60, NS_PER_DAY, 0);
    assert_int_equal(run(&sim, FULL_POLICY_ROUNDS_MAX - 1, 0), 0);
    assert_true(sim.now.round < round_number_behind_gap(sim.policy.base.round));
    full_policy_on_failure(&sim.policy, true);
    assert_int_equal(run(&sim, 1, 0), 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(idle_grid_writes_one_full_file_a_day),
        cmocka_unit_test(changes_reach_a_full_file_within_full_interval),
        cmocka_unit_test(differentials_together_stay_near_the_size_of_the_base),
        cmocka_unit_test(retention_periods_get_a_full_file_each),
        cmocka_unit_test(equal_intervals_skip_only_idle_rounds),
        cmocka_unit_test(failing_full_rounds_alternate_with_differentials),
        cmocka_unit_test(no_differential_reaches_the_round_gap),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
