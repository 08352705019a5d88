/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/past_time.h"

#include <stdbool.h>
#include <string.h>
#include <time.h>

#include "base/text.h"
#include "base/units.h"

#define NS_PER_S UINT64_C(1000000000)
#define FORMS "write @-5min, @16:44:10, @2026-12-21T16:44:10 or, in UTC, @2026-12-21T16:44:10Z"

/** A moment in parts. */
struct moment {
    struct tm tm;
    bool has_date, is_utc;
    uint64_t fraction_ns;
};

/* ---- reading ---- */

/** Exactly so many digits; *at points behind them. */
static bool take_digits(const char **at, int count, int *value)
{
    *value = 0;
    for (int i = 0; i < count; i++, ++*at) {
        if (**at < '0' || **at > '9')
            return false;
        *value = *value * 10 + (**at - '0');
    }
    return true;
}

static bool take_char(const char **at, char c)
{
    bool is_there = **at == c;
    *at += is_there;
    return is_there;
}

/** ".5", or nothing. Digits behind the ninth do not count. */
static bool take_fraction(const char **at, uint64_t *ns)
{
    uint64_t unit = NS_PER_S / 10;
    *ns = 0;
    if (!take_char(at, '.'))
        return true;
    if (**at < '0' || **at > '9')
        return false;
    for (; **at >= '0' && **at <= '9'; ++*at, unit /= 10)
        *ns += (uint64_t)(**at - '0') * unit;
    return true;
}

static bool take_date(const char **at, struct tm *tm)
{
    int year, month;
    if (!take_digits(at, 4, &year) || !take_char(at, '-') || !take_digits(at, 2, &month) || !take_char(at, '-') || !take_digits(at, 2, &tm->tm_mday))
        return false;
    tm->tm_year = year - 1900;
    tm->tm_mon = month - 1;
    return (take_char(at, 'T') || take_char(at, ' ')) && year >= 1970 && month >= 1 && month <= 12 && tm->tm_mday >= 1 && tm->tm_mday <= 31;
}

static bool read_moment(const char *text, struct moment *moment)
{
    struct tm *tm = &moment->tm;
    const char *at = text;
    *moment = (struct moment){.has_date = strchr(text, '-') != NULL};
    if (moment->has_date && !take_date(&at, tm))
        return false;
    if (!take_digits(&at, 2, &tm->tm_hour) || !take_char(&at, ':') || !take_digits(&at, 2, &tm->tm_min))
        return false;
    if (take_char(&at, ':') && (!take_digits(&at, 2, &tm->tm_sec) || !take_fraction(&at, &moment->fraction_ns)))
        return false;
    moment->is_utc = take_char(&at, 'Z') || strcmp(at, " UTC") == 0;
    return (*at == 0 || strcmp(at, " UTC") == 0) && tm->tm_hour < 24 && tm->tm_min < 60 && tm->tm_sec < 60;
}

/** "1797957850.5" */
static bool read_seconds(const char *text, uint64_t *utc_ns)
{
    uint64_t seconds = 0, fraction;
    const char *at = text;
    for (; *at >= '0' && *at <= '9' && seconds < UINT64_MAX / NS_PER_S / 10 - 1; at++)
        seconds = seconds * 10 + (uint64_t)(*at - '0');
    if (at - text < 9 || !take_fraction(&at, &fraction) || *at != 0)
        return false;
    *utc_ns = seconds * NS_PER_S + fraction;
    return true;
}

/* ---- what clocks show ---- */

static bool is_same(const struct tm *a, const struct tm *b)
{
    return a->tm_year == b->tm_year && a->tm_mon == b->tm_mon && a->tm_mday == b->tm_mday && a->tm_hour == b->tm_hour && a->tm_min == b->tm_min;
}

/** When clocks here showed this in winter time (summer 0) or summer time (1). False: they did not. */
static bool find_local(const struct tm *shown, int summer, time_t *seconds)
{
    struct tm tm = *shown, found;
    tm.tm_isdst = summer;
    *seconds = mktime(&tm);
    return *seconds != (time_t)-1 && localtime_r(seconds, &found) && is_same(shown, &found);
}

/** Errors: INVALID_ARGUMENT, for the hours at which clocks are changed. */
static enum mcomp_status find_seconds(const struct moment *moment, const struct tm *shown, time_t *seconds, struct err *err)
{
    time_t winter, summer;
    if (moment->is_utc) {
        struct tm tm = *shown, found;
        *seconds = timegm(&tm);
        return gmtime_r(seconds, &found) && is_same(shown, &found) ? MCOMP_OK : err_set(err, MCOMP_INVALID_ARGUMENT, "there is no such date");
    }
    bool in_winter = find_local(shown, 0, &winter), in_summer = find_local(shown, 1, &summer);
    *seconds = in_winter ? winter : summer;
    if (in_winter && in_summer && winter != summer)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "clocks here showed this time twice on that day: write it in UTC, with a Z behind it");
    if (!in_winter && !in_summer)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "clocks here never showed this time on that day: write it in UTC, with a Z behind it");
    return MCOMP_OK;
}

/** On the last day on which this time is not still to come. */
static enum mcomp_status find_day(const struct moment *moment, uint64_t now_ns, time_t *seconds, struct err *err)
{
    for (int days = 0;; days++) {
        time_t now = (time_t)(now_ns / NS_PER_S);
        struct tm today, shown = moment->tm;
        if (!(moment->is_utc ? gmtime_r(&now, &today) : localtime_r(&now, &today)))
            return err_set(err, MCOMP_INTERNAL, "the clock of this machine is wrong");
        struct tm day = {.tm_year = today.tm_year, .tm_mon = today.tm_mon, .tm_mday = today.tm_mday - days, .tm_hour = 12};
        (void)timegm(&day); /* the day before the first of a month */
        shown.tm_year = day.tm_year;
        shown.tm_mon = day.tm_mon;
        shown.tm_mday = day.tm_mday;
        enum mcomp_status code = find_seconds(moment, &shown, seconds, err);
        if (code != MCOMP_OK || days == 1 || (uint64_t)*seconds * NS_PER_S + moment->fraction_ns <= now_ns)
            return code;
    }
}

/* ---- both ---- */

static enum mcomp_status parse(const char *text, uint64_t now_ns, uint64_t *utc_ns, struct err *err)
{
    struct moment moment;
    time_t seconds;
    uint64_t ago_ns;
    if (text[0] == '-') {
        enum mcomp_status code = units_parse_duration(text + 1, &ago_ns, err);
        *utc_ns = code == MCOMP_OK && ago_ns < now_ns ? now_ns - ago_ns : 1;
        return code;
    }
    if (read_seconds(text, utc_ns))
        return MCOMP_OK;
    if (!read_moment(text, &moment))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "it makes no sense: " FORMS);
    enum mcomp_status code = moment.has_date ? find_seconds(&moment, &moment.tm, &seconds, err) : find_day(&moment, now_ns, &seconds, err);
    if (code == MCOMP_OK) /* the nanoseconds of a late year do not fit into 64 bits */
        *utc_ns = (uint64_t)seconds > now_ns / NS_PER_S ? UINT64_MAX : (uint64_t)seconds * NS_PER_S + moment.fraction_ns;
    return code;
}

enum mcomp_status past_time_parse(const char *text, uint64_t now_ns, uint64_t *utc_ns, struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    enum mcomp_status code = parse(text, now_ns, utc_ns, err);
    if (code == MCOMP_OK && *utc_ns > now_ns)
        code = err_set(err, MCOMP_INVALID_ARGUMENT, "this time is still to come");
    return code == MCOMP_OK ? code : err_wrap(err, code, "time %s", text_quote(text, quoted));
}
