/* SPDX-License-Identifier: Apache-2.0 */
/* When a disk is given up, and when it may be used again. */
/* clang-format off: cmocka.h needs these before it */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
/* clang-format on */

#include "server/replication/disk_watch.h"

#define S UINT64_C(1000000000)
#define NEVER 1000u

/** Repeats the sample, in which a sync in progress ages, until there is a verdict. Returns the number of checks, or
 *  NEVER. */
static uint32_t checks_until(struct disk_watch *watch, struct disk_sample sample, enum disk_verdict expected)
{
    for (uint32_t checks = 1; checks < NEVER; checks++) {
        enum disk_verdict verdict = disk_watch_check(watch, &sample);
        if (verdict != DISKS_USABLE) {
            assert_int_equal(verdict, expected);
            return checks;
        }
        sample.own_busy_ns += sample.own_busy_ns ? DISK_WATCH_CHECK_NS : 0;
        sample.own_fails |= sample.own_busy_ns > 10 * S; /* as the writer reports a long sync */
    }
    return NEVER;
}

static void test_one_bad_disk_is_given_up(void **state)
{
    (void)state;
    assert_int_equal(
        checks_until(&(struct disk_watch){0}, (struct disk_sample){.partner_is_behind = true}, DISK_OF_PARTNER_HANGS),
        20);
    assert_int_equal(
        checks_until(&(struct disk_watch){0}, (struct disk_sample){.own_busy_ns = 1}, DISK_OF_PRIMARY_HANGS), 30);
    assert_int_equal(
        checks_until(&(struct disk_watch){0}, (struct disk_sample){.own_fails = true}, DISK_OF_PRIMARY_FAILS), 1);
    assert_int_equal(checks_until(&(struct disk_watch){0},
                                  (struct disk_sample){.partner_is_behind = true, .partner_has_moved = true},
                                  DISKS_USABLE),
                     NEVER);
}

static void test_stall_of_both_disks_removes_neither(void **state)
{
    (void)state;
    struct disk_watch watch = {0};
    assert_int_equal(
        checks_until(&watch, (struct disk_sample){.own_busy_ns = 1, .partner_is_behind = true}, DISKS_USABLE), NEVER);
    /* Whichever disk returns first, the other one gets the full time. */
    struct disk_watch other = watch;
    assert_int_equal(checks_until(&watch, (struct disk_sample){.partner_is_behind = true}, DISK_OF_PARTNER_HANGS), 20);
    assert_int_equal(
        checks_until(&other, (struct disk_sample){.own_busy_ns = 100 * S, .own_fails = true}, DISK_OF_PRIMARY_HANGS),
        20);
}

static void test_partner_may_be_as_slow_as_the_primary(void **state)
{
    (void)state;
    struct disk_sample sample = {.own_sync_ns = 3 * S / 2, .partner_is_behind = true};
    assert_int_equal(checks_until(&(struct disk_watch){0}, sample, DISK_OF_PARTNER_HANGS), 50);
    sample.own_sync_ns = 3600 * S;
    assert_int_equal(checks_until(&(struct disk_watch){0}, sample, DISK_OF_PARTNER_HANGS), 120);
}

static void test_primary_may_be_as_slow_as_the_partner(void **state)
{
    (void)state;
    struct disk_watch watch = {0};
    const struct disk_sample moved = {.partner_has_moved = true}, hung = {.own_busy_ns = 1};
    for (uint32_t i = 0; i < 15; i++)
        disk_watch_check(&watch, &(struct disk_sample){.partner_is_behind = true});
    disk_watch_check(&watch, &moved);
    struct disk_watch recovered = watch;
    assert_int_equal(checks_until(&watch, hung, DISK_OF_PRIMARY_HANGS), 60);
    disk_watch_check(&recovered, &moved);
    assert_int_equal(checks_until(&recovered, hung, DISK_OF_PRIMARY_HANGS), 30);
}

static void test_probation_doubles_with_each_failure(void **state)
{
    (void)state;
    static const uint64_t expected_s[] = {10, 20, 40, 80, 160, 320, 600, 600};
    struct disk_probation probation = {0};
    uint64_t now_ns = S;
    assert_int_equal(disk_probation_remaining_ns(&probation, now_ns), 0);
    for (size_t i = 0; i < sizeof expected_s / sizeof *expected_s; i++) {
        disk_probation_report_failure(&probation, now_ns);
        disk_probation_report_failure(&probation, now_ns += S); /* the same failure goes on */
        assert_int_equal(disk_probation_remaining_ns(&probation, now_ns), expected_s[i] * S);
        assert_int_equal(disk_probation_remaining_ns(&probation, now_ns += expected_s[i] * S), 0);
    }
    disk_probation_report_failure(&probation, now_ns += 3600 * S);
    assert_int_equal(disk_probation_remaining_ns(&probation, now_ns), 10 * S);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_one_bad_disk_is_given_up),
        cmocka_unit_test(test_stall_of_both_disks_removes_neither),
        cmocka_unit_test(test_partner_may_be_as_slow_as_the_primary),
        cmocka_unit_test(test_primary_may_be_as_slow_as_the_partner),
        cmocka_unit_test(test_probation_doubles_with_each_failure),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
