/* SPDX-License-Identifier: Apache-2.0 */
/** The clock of a dictionary or queue, across steps of the wall clock and reboots. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "core/structures/dict_clock.h"

#define START_US UINT64_C(1700000000000000)
#define SECOND_US UINT64_C(1000000)
#define HOUR_US (3600 * SECOND_US)

static struct system_time machine;
static struct dict_clock region_clock;

static void save(void)
{
    region_clock.saved = dict_clock_save(&region_clock, &machine);
}

static int start(void **state)
{
    (void)state;
    machine = (struct system_time){.boot_id = 100, .uptime_us = 50 * SECOND_US, .wall_us = START_US};
    region_clock = (struct dict_clock){0};
    save();
    return 0;
}

static void advance_time(uint64_t us)
{
    machine.uptime_us += us;
    machine.wall_us += us;
}

static void reboot(uint64_t down_us)
{
    machine = (struct system_time){
        .boot_id = machine.boot_id + 1, .uptime_us = 90 * SECOND_US, .wall_us = machine.wall_us + down_us};
}

static uint64_t elapsed_us(void)
{
    return dict_clock_read(&region_clock, &machine) - START_US;
}

static void steps_within_a_boot_have_no_effect(void **state)
{
    (void)state;
    advance_time(HOUR_US);
    assert_false(dict_clock_is_out_of_sync(&region_clock, &machine));
    for (int hours = -30; hours <= 30; hours += 20) {
        machine.wall_us = START_US + (uint64_t)hours * HOUR_US;
        assert_int_equal(elapsed_us(), HOUR_US);
        assert_true(dict_clock_is_out_of_sync(&region_clock, &machine));
        save();
        assert_int_equal(elapsed_us(), HOUR_US);
        assert_int_equal(dict_clock_wall_offset(&region_clock), (uint64_t)(hours - 1) * HOUR_US);
        assert_false(dict_clock_is_out_of_sync(&region_clock, &machine));
    }
}

static void a_reboot_counts_its_downtime_but_not_an_earlier_step(void **state)
{
    (void)state;
    machine.wall_us += 24 * HOUR_US;
    save();
    advance_time(HOUR_US);
    reboot(HOUR_US);
    assert_int_equal(elapsed_us(), 2 * HOUR_US);
}

static void the_clock_runs_on_after_a_reboot_into_the_past(void **state)
{
    (void)state;
    reboot(0);
    machine.wall_us -= 24 * HOUR_US;
    assert_int_equal(elapsed_us(), 0);
    assert_true(dict_clock_is_stale(&region_clock, &machine, START_US) &&
                dict_clock_is_out_of_sync(&region_clock, &machine));
    save();
    advance_time(SECOND_US / 2);
    assert_int_equal(elapsed_us(), SECOND_US / 2);
    assert_false(dict_clock_is_stale(&region_clock, &machine, START_US + SECOND_US / 2));
    advance_time(SECOND_US / 2);
    assert_true(dict_clock_is_stale(&region_clock, &machine, START_US + SECOND_US));
}

static void a_queue_of_an_earlier_version_runs_on_from_its_own_time(void **state)
{
    (void)state;
    region_clock = (struct dict_clock){.queue_time_us = START_US + 2 * HOUR_US};
    assert_false(dict_clock_is_unused(&region_clock));
    save();
    advance_time(SECOND_US);
    assert_int_equal(elapsed_us(), 2 * HOUR_US + SECOND_US);
}

static void small_differences_leave_the_wall_offset_alone(void **state)
{
    (void)state;
    machine.wall_us += 7;
    save();
    assert_int_equal(dict_clock_wall_offset(&region_clock), 0);
}

static void an_impossible_state_gives_the_wall_clock_time(void **state)
{
    (void)state;
    region_clock.queue_time_us = region_clock.saved.time_us = UINT64_MAX;
    assert_int_equal(elapsed_us(), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(steps_within_a_boot_have_no_effect, start),
        cmocka_unit_test_setup(a_reboot_counts_its_downtime_but_not_an_earlier_step, start),
        cmocka_unit_test_setup(the_clock_runs_on_after_a_reboot_into_the_past, start),
        cmocka_unit_test_setup(a_queue_of_an_earlier_version_runs_on_from_its_own_time, start),
        cmocka_unit_test_setup(small_differences_leave_the_wall_offset_alone, start),
        cmocka_unit_test_setup(an_impossible_state_gives_the_wall_clock_time, start)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
