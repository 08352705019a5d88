/* SPDX-License-Identifier: Apache-2.0 */
/* clang-format off: cmocka.h needs these before it */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
/* clang-format on */

#include "server/monitor/scheduling_delay.h"

#define MS UINT64_C(1000000)
#define SECOND (1000 * MS)
#define BEGIN (77 * SECOND + 123 * MS)

static void punctual_timer_has_no_delay(void **state)
{
    struct delay delay = {0};
    uint64_t due_ns = 0;
    (void)state;
    assert_int_equal(delay_worst_ns(&delay, 0), 0);
    assert_int_equal(delay_worst_ns(&delay, BEGIN), 0);
    for (uint64_t now = BEGIN; now < BEGIN + 30 * SECOND; now += 100 * MS) {
        delay_record(&delay, &due_ns, now, 100 * MS);
        assert_int_equal(delay_worst_ns(&delay, now), 0);
    }
}

static void worst_delay_is_reported_for_ten_seconds(void **state)
{
    struct delay delay = {0};
    uint64_t due_ns = 0;
    (void)state;
    delay_record(&delay, &due_ns, BEGIN, SECOND);
    delay_record(&delay, &due_ns, BEGIN + SECOND + 80 * MS, SECOND);
    for (uint64_t now = BEGIN + 2 * SECOND + 85 * MS, i = 0; i < 8; i++, now += SECOND + 5 * MS) {
        delay_record(&delay, &due_ns, now, SECOND);
        assert_int_equal(delay_worst_ns(&delay, now), 80 * MS);
    }
    assert_int_equal(delay_worst_ns(&delay, BEGIN + 12 * SECOND), 5 * MS);
    assert_int_equal(delay_worst_ns(&delay, BEGIN + 60 * SECOND), 0);
}

static void timers_are_tracked_independently(void **state)
{
    struct delay delay = {0};
    uint64_t slow = 0, quick = 0;
    (void)state;
    delay_record(&delay, &slow, BEGIN, SECOND);
    for (uint64_t at = 0; at < SECOND; at += 100 * MS)
        delay_record(&delay, &quick, BEGIN + at, 100 * MS);
    delay_record(&delay, &slow, BEGIN + SECOND, SECOND);
    assert_int_equal(delay_worst_ns(&delay, BEGIN + SECOND), 0);
    delay_record(&delay, &quick, BEGIN + SECOND + 40 * MS, 100 * MS);
    assert_int_equal(delay_worst_ns(&delay, BEGIN + SECOND), 40 * MS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(punctual_timer_has_no_delay),
                                       cmocka_unit_test(worst_delay_is_reported_for_ten_seconds),
                                       cmocka_unit_test(timers_are_tracked_independently)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
