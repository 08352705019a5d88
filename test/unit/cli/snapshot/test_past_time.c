/* SPDX-License-Identifier: Apache-2.0 */
/** Tests parsing of the timestamp that follows an @. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <cmocka.h>

#include "cli/snapshot/past_time.h"

#define S UINT64_C(1000000000)
#define NOON (UINT64_C(1798027200) * S) /* 2026-12-23 12:00:00 UTC */

/* A POSIX rule, so that no zoneinfo files are needed. Clocks change at 1:00 UTC on the last Sunday of March and
 * October. */
#define BERLIN "CET-1CEST,M3.5.0,M10.5.0/3"

static void set_time_zone(const char *zone)
{
    assert_int_equal(setenv("TZ", zone, 1), 0);
    tzset();
}

static uint64_t parse(const char *text, uint64_t now_ns)
{
    struct err err;
    uint64_t utc_ns;
    if (past_time_parse(text, now_ns, &utc_ns, &err) != MCOMP_OK)
        fail_msg("%s: %s", text, err.text);
    return utc_ns;
}

static void assert_rejected(const char *text, const char *reason)
{
    struct err err;
    uint64_t utc_ns;
    assert_int_equal(past_time_parse(text, NOON, &utc_ns, &err), MCOMP_INVALID_ARGUMENT);
    if (!strstr(err.text, reason))
        fail_msg("%s: %s", text, err.text);
}

static void times_default_to_the_local_zone(void **state)
{
    (void)state;
    set_time_zone(BERLIN);
    assert_int_equal(parse("13:00", NOON), NOON);
    assert_int_equal(parse("12:59:59.25", NOON), NOON - S + S / 4);
    assert_int_equal(parse("2026-12-23 13:00:00", NOON), NOON);
    assert_int_equal(parse("2026-12-23T12:30", NOON), NOON - 1800 * S);
    assert_int_equal(parse("2026-07-01T14:00", NOON), UINT64_C(1782907200) * S); /* summer time */
    assert_int_equal(parse("12:00Z", NOON), NOON);
    assert_int_equal(parse("2026-12-23T12:00:00Z", NOON), NOON);
    assert_int_equal(parse("2026-12-23 12:00:00 UTC", NOON), NOON); /* the format in which other commands print times */
    assert_int_equal(parse("1798027199.5", NOON), NOON - S / 2);
    assert_int_equal(parse("-5min", NOON), NOON - 300 * S);
    assert_int_equal(parse("-1h 30s", NOON), NOON - 3630 * S);
    assert_int_equal(parse("-0s", NOON), NOON);
}

static void relative_times_count_back_from_now(void **state)
{
    (void)state;
    assert_int_equal(parse("now", NOON), NOON);
    assert_int_equal(parse("-0", NOON), NOON);
    assert_int_equal(parse("-1d", NOON), NOON - 86400 * S);
    assert_int_equal(parse("-1.5d", NOON), NOON - 129600 * S);
    assert_int_equal(parse("-1w2d3h", NOON), NOON - (9 * 86400 + 3 * 3600) * S);
    assert_int_equal(parse("-0.5ms", NOON), NOON - 500000);
    assert_int_equal(parse("now-5m", NOON), NOON - 300 * S);
    assert_int_equal(parse("2.5 min ago", NOON), NOON - 150 * S);
    assert_int_equal(parse("-99999999999999999999999 days", NOON), 1);
    assert_true(past_time_is_relative("now"));
    assert_true(past_time_is_relative("-1d"));
    assert_false(past_time_is_relative("9:05"));
}

static void output_of_other_programs_is_accepted(void **state)
{
    const char *const noon[] = {
        "2026-12-23T13:00:00+01:00",           /* date -Is */
        "2026-12-23T13:00:00,000000000+01:00", /* date -Ins */
        "2026-12-23T13:00+01:00",              /* date -Im */
        "2026-12-23T13+01:00",                 /* date -Ih */
        "2026-12-23 06:30:00.000000000-05:30", /* date --rfc-3339=ns */
        "2026-12-24T01:00:00+1300",
        "2026-12-23 04:00:00-08",
        "2026-12-23 13:00:00 +0100",
        "2026-12-23t12:00:00z",
        "Wed Dec 23 13:00:00 CET 2026", /* date */
        "Wed Dec 23 01:00:00 PM CET 2026",
        "Wed, 23 Dec 2026 13:00:00 +0100", /* date -R */
        "Wed 2026-12-23 13:00:00 CET",     /* systemd */
        "2026-12-23 12:00:00.000 UTC",     /* as printed by `mcomp snapshot show` */
        "20261223T120000Z",                /* in a snapshot's name */
        "1798027200000000000",             /* cut_utc_ns in JSON */
        "1798027200000",
        "1:00 pm",
        "7:00-05:00",
    };
    (void)state;
    set_time_zone(BERLIN);
    for (size_t i = 0; i < sizeof noon / sizeof *noon; i++)
        if (parse(noon[i], NOON + S) != NOON)
            fail_msg("%s", noon[i]);
    assert_int_equal(parse("2026-12-23T12:59:59,25+01:00", NOON), NOON - S + S / 4);
    assert_int_equal(parse("9:05", NOON), NOON - (3 * 3600 + 55 * 60) * S);
    assert_int_equal(parse("12:00 AM", NOON), NOON - 13 * 3600 * S);
    assert_int_equal(parse("2026-12-23", NOON), NOON - 13 * 3600 * S); /* date -I */
    assert_rejected("2026-12-23 07:00:00 EST", "write an offset");
}

static void time_without_date_is_the_most_recent(void **state)
{
    (void)state;
    set_time_zone("UTC0");
    assert_int_equal(parse("12:00:01", NOON), NOON - 86399 * S); /* yesterday */
    /* at the beginning of March 2026 */
    assert_int_equal(parse("23:59", UINT64_C(1772323200) * S), UINT64_C(1772323140) * S);
    set_time_zone("FAR-13");
    assert_int_equal(parse("00:30", NOON), NOON - 1800 * S); /* in that time zone, it is 1:00 of the next day */
}

static void handles_daylight_saving_changes(void **state)
{
    (void)state;
    set_time_zone(BERLIN);
    assert_rejected("2026-10-25 02:30", "twice");
    assert_rejected("2026-03-29 02:30", "never");
    assert_rejected("2026-10-25 02:30", "+02:00 for the first, or +01:00 for the second");
    assert_int_equal(parse("2026-10-25 02:30 CEST", NOON), parse("2026-10-25T00:30Z", NOON));
    assert_int_equal(parse("2026-10-25 02:30+01:00", NOON), parse("2026-10-25T01:30Z", NOON));
    /* the second 2:30 is yet to come */
    assert_int_equal(parse("2:30", parse("2026-10-25T01:10Z", NOON)), parse("2026-10-25T00:30Z", NOON));
    /* both are still in the future */
    assert_int_equal(parse("2:30", parse("2026-10-24T23:00Z", NOON)), parse("2026-10-24T00:30Z", NOON));
    /* 2:30 is skipped today */
    assert_int_equal(parse("2:30", parse("2026-03-29T00:10Z", NOON)), parse("2026-03-28T01:30Z", NOON));
    assert_int_equal(parse("23:00", parse("2026-03-29T08:00Z", NOON)), parse("2026-03-28T22:00Z", NOON));
    assert_int_equal(parse("2026-10-25 03:30", NOON), parse("2026-10-25T02:30Z", NOON));
    assert_int_equal(parse("2026-10-25 01:30", NOON), parse("2026-10-24T23:30Z", NOON));
}

static void malformed_times_are_rejected(void **state)
{
    const char *const senseless[] = {"",
                                     "x",
                                     "24:00",
                                     "12:60",
                                     "12",
                                     "12:0",
                                     "13:00 pm",
                                     "12:00:00.",
                                     "12:00x",
                                     "2026-13-01 12:00",
                                     "2026-12-",
                                     "2026-12-2312:00",
                                     "2026-02-30T12:00Z",
                                     "12:00Zx",
                                     "99999999999999999999999",
                                     "12345678",
                                     "now now",
                                     "-",
                                     "-1M",
                                     "-1h 1d",
                                     "5min",
                                     "12:00+25",
                                     "12:00+01:",
                                     "2026-12-00",
                                     "1969-12-31",
                                     "Wed",
                                     "23 Foo 2026 12:00"};
    (void)state;
    set_time_zone("UTC0");
    for (size_t i = 0; i < sizeof senseless / sizeof *senseless; i++)
        assert_rejected(senseless[i], "");
    assert_rejected("12:00x", "@-5min");
    assert_rejected("-5", "not a valid duration");
    assert_rejected("2026-12-23 12:00:01", "still to come");
    assert_rejected("1798027201", "still to come");
    /* half an hour ago, but in the future if the zone is ignored */
    assert_rejected("Wed Dec 23 12:30:00 CET 2026", "CET is not the local zone");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(times_default_to_the_local_zone),      cmocka_unit_test(relative_times_count_back_from_now),
        cmocka_unit_test(output_of_other_programs_is_accepted), cmocka_unit_test(time_without_date_is_the_most_recent),
        cmocka_unit_test(handles_daylight_saving_changes),      cmocka_unit_test(malformed_times_are_rejected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
