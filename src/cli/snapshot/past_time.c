/* SPDX-License-Identifier: Apache-2.0 */
/* Each consume_*() function consumes one element at *at and returns true, or returns false if the element is absent. */
#include "cli/snapshot/past_time.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "base/text.h"
#include "base/time_units.h"

#define DIGITS "0123456789"
#define LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
#define FORMS \
    "write @-5min, @-1d, @now, @9:05, @2026-12-21T16:44:10 or, with a zone, @2026-12-21T16:44:10Z or @2026-12-21T16:44:10+01:00"

/** A parsed date and time of day. */
struct civil_time {
    struct tm tm;
    uint64_t fraction_ns;
    bool has_date, has_offset;
    long offset_s;     /* Seconds east of UTC. Valid if `has_offset` is set. */
    char zone_name[8]; /* Zone abbreviation such as "CEST", or empty. */
};

/* ---- tokens ---- */

static bool consume_char(const char **at, char c)
{
    bool found = **at == c;
    *at += found;
    return found;
}

static void skip_blanks(const char **at)
{
    *at += strspn(*at, " \t");
}

/** Consumes between `min` and `max` digits. */
static bool consume_digits(const char **at, size_t min, size_t max, int *value)
{
    size_t count = strspn(*at, DIGITS);
    if (count < min)
        return false;
    *value = 0;
    for (size_t i = 0; i < count && i < max; i++)
        *value = *value * 10 + (*(*at)++ - '0');
    return true;
}

/** Consumes all digits. Saturates at UINT64_MAX. */
static bool consume_number(const char **at, uint64_t *value)
{
    size_t count = strspn(*at, DIGITS);
    *value = count ? strtoull(*at, NULL, 10) : 0;
    *at += count;
    return count > 0;
}

/** Consumes ".5" or ",5" if present, and returns it in billionths. Digits after the ninth are ignored. */
static uint64_t consume_fraction(const char **at)
{
    uint64_t billionths = 0;
    if ((**at != '.' && **at != ',') || strspn(*at + 1, DIGITS) == 0)
        return 0;
    ++*at;
    for (uint64_t unit = NS_PER_S / 10; **at >= '0' && **at <= '9'; ++*at, unit /= 10)
        billionths += (uint64_t)(**at - '0') * unit;
    return billionths;
}

/** Consumes blanks and one of the space-separated `words`, ignoring case. Returns the word's 1-based position, or 0 if
 *  none matches. */
static int consume_word(const char **at, const char *words)
{
    const char *word = *at;
    skip_blanks(&word);
    size_t length = strspn(word, LETTERS);
    for (int position = 1; *words; position++) {
        size_t candidate = strcspn(words, " ");
        if (candidate == length && strncasecmp(words, word, length) == 0) {
            *at = word + length;
            return position;
        }
        words += candidate + (words[candidate] == ' ');
    }
    return 0;
}

static bool is_end(const char *at)
{
    skip_blanks(&at);
    return *at == 0;
}

/* ---- relative times ---- */

/** Consumes a time unit and returns its length in nanoseconds, or 0 if there is none. */
static uint64_t consume_unit(const char **at)
{
    static const struct {
        const char *names;
        uint64_t ns;
    } units[] = {
        {"ns", 1},
        {"us", NS_PER_US},
        {"ms", NS_PER_MS},
        {"s sec secs second seconds", NS_PER_S},
        {"m min mins minute minutes", 60 * NS_PER_S},
        {"h hr hrs hour hours", NS_PER_HOUR},
        {"d day days", NS_PER_DAY},
        {"w week weeks", 7 * NS_PER_DAY},
    };
    skip_blanks(at);
    /* Reject a lone "M": it is ambiguous, because other tools use it for months. */
    if (**at == 'M' && strspn(*at, LETTERS) == 1)
        return 0;
    for (size_t i = 0; i < sizeof units / sizeof *units; i++)
        if (consume_word(at, units[i].names))
            return units[i].ns;
    return 0;
}

/** Consumes a duration such as "1d 2h", with units in descending order. Saturates at UINT64_MAX. */
static bool consume_duration(const char **at, uint64_t *ns)
{
    uint64_t previous = UINT64_MAX, count, part;
    *ns = 0;
    for (skip_blanks(at); consume_number(at, &count); skip_blanks(at)) {
        uint64_t fraction = consume_fraction(at);
        uint64_t unit = count == 0 && fraction == 0 && is_end(*at) ? 1 : consume_unit(at);
        if (unit == 0 || unit >= previous)
            return false;
        uint64_t fraction_ns = unit < NS_PER_S ? fraction * unit / NS_PER_S : fraction * (unit / NS_PER_S);
        if (__builtin_mul_overflow(count, unit, &part) || __builtin_add_overflow(part, fraction_ns, &part) ||
            __builtin_add_overflow(*ns, part, ns))
            *ns = UINT64_MAX;
        previous = unit;
    }
    return previous != UINT64_MAX;
}

static bool parse_relative(const char *at, uint64_t *ago_ns)
{
    bool from_now = consume_word(&at, "now");
    *ago_ns = 0;
    skip_blanks(&at);
    if (consume_char(&at, '-'))
        return consume_duration(&at, ago_ns) && is_end(at);
    return (from_now || (consume_duration(&at, ago_ns) && consume_word(&at, "ago"))) && is_end(at);
}

bool past_time_is_relative(const char *text)
{
    uint64_t ago_ns;
    return parse_relative(text, &ago_ns);
}

/* ---- absolute times ---- */

static bool parse_epoch(const char *at, uint64_t *utc_ns)
{
    size_t digits = strspn(at, DIGITS);
    uint64_t unit = digits == 9 || digits == 10 ? NS_PER_S
                    : digits == 13              ? NS_PER_MS
                    : digits == 16              ? NS_PER_US
                    : digits == 19              ? 1
                                                : 0,
             count;
    if (unit == 0 || !consume_number(&at, &count))
        return false;
    *utc_ns = count * unit + consume_fraction(&at) * unit / NS_PER_S;
    return is_end(at);
}

/** Consumes "Z", "UTC", "+01:00", "+0100", "+01" or an abbreviation, if present. Returns false for a malformed
 *  offset. */
static bool consume_zone(const char **at, struct civil_time *time)
{
    int hours, minutes = 0;
    time->has_offset = consume_word(at, "Z UTC GMT");
    skip_blanks(at);
    if (**at == '+' || **at == '-') {
        int sign = *(*at)++ == '+' ? 1 : -1;
        if (!consume_digits(at, 1, 2, &hours) || (consume_char(at, ':') && strspn(*at, DIGITS) < 2))
            return false;
        (void)consume_digits(at, 2, 2, &minutes);
        time->has_offset = true;
        time->offset_s = sign * (hours * 3600L + minutes * 60L);
        return hours < 24 && minutes < 60;
    }
    size_t length = time->has_offset ? 0 : strspn(*at, LETTERS);
    if (length >= 3 && length < sizeof time->zone_name) {
        memcpy(time->zone_name, *at, length);
        *at += length;
    }
    return true;
}

/** Consumes "9:05", "16:44:10.5" or "4:44 pm", and a zone. */
static bool consume_clock(const char **at, struct civil_time *time)
{
    struct tm *tm = &time->tm;
    skip_blanks(at);
    if (!consume_digits(at, 1, 2, &tm->tm_hour) || !consume_char(at, ':') || !consume_digits(at, 2, 2, &tm->tm_min))
        return false;
    if (consume_char(at, ':')) {
        if (!consume_digits(at, 2, 2, &tm->tm_sec))
            return false;
        time->fraction_ns = consume_fraction(at);
    }
    int half = consume_word(at, "am pm");
    if (half && (tm->tm_hour < 1 || tm->tm_hour > 12))
        return false;
    if (half)
        tm->tm_hour = tm->tm_hour % 12 + 12 * (half - 1);
    return consume_zone(at, time);
}

/** Consumes an ISO 8601 time without colons ("16", "1644" or "164410.5") and a zone. */
static bool consume_compact_clock(const char **at, struct civil_time *time)
{
    struct tm *tm = &time->tm;
    if (!consume_digits(at, 2, 2, &tm->tm_hour))
        return false;
    if (consume_digits(at, 2, 2, &tm->tm_min) && consume_digits(at, 2, 2, &tm->tm_sec))
        time->fraction_ns = consume_fraction(at);
    return consume_zone(at, time);
}

/** Consumes "2026-12-21", "2026-12-21 16:44:10" or "20261221T164410Z". */
static bool consume_iso(const char **at, struct civil_time *time)
{
    struct tm *tm = &time->tm;
    if (!consume_digits(at, 4, 4, &tm->tm_year))
        return false;
    bool has_dashes = consume_char(at, '-');
    if (!consume_digits(at, 2, 2, &tm->tm_mon) || consume_char(at, '-') != has_dashes ||
        !consume_digits(at, 2, 2, &tm->tm_mday))
        return false;
    if (consume_char(at, 'T') || consume_char(at, 't'))
        return (*at)[strspn(*at, DIGITS)] == ':' ? consume_clock(at, time) : consume_compact_clock(at, time);
    return has_dashes && (is_end(*at) || (consume_char(at, ' ') && consume_clock(at, time)));
}

/** Consumes "Dec 21 16:44:10 UTC 2026" or "21 Dec 2026 16:44:10 +0000". */
static bool consume_named_month(const char **at, struct civil_time *time)
{
    struct tm *tm = &time->tm;
    bool day_first = consume_digits(at, 1, 2, &tm->tm_mday);
    tm->tm_mon = consume_word(at, "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec");
    skip_blanks(at);
    if (day_first)
        return consume_digits(at, 4, 4, &tm->tm_year) && consume_clock(at, time);
    if (!consume_digits(at, 1, 2, &tm->tm_mday) || !consume_clock(at, time))
        return false;
    skip_blanks(at);
    return consume_digits(at, 4, 4, &tm->tm_year);
}

static bool parse_civil(const char *at, struct civil_time *time)
{
    struct tm *tm = &time->tm;
    bool has_weekday = consume_word(&at, "Mon Tue Wed Thu Fri Sat Sun");
    if (has_weekday)
        (void)consume_char(&at, ',');
    skip_blanks(&at);
    size_t digits = strspn(at, DIGITS);
    *time = (struct civil_time){.has_date = has_weekday || at[digits] != ':'};
    bool ok = !time->has_date ? consume_clock(&at, time)
              : digits >= 4   ? consume_iso(&at, time)
                              : consume_named_month(&at, time);
    if (time->has_date) {
        ok = ok && tm->tm_year >= 1970 && tm->tm_mon >= 1 && tm->tm_mon <= 12;
        tm->tm_year -= 1900;
        tm->tm_mon--;
    }
    return ok && is_end(at) && tm->tm_hour < 24 && tm->tm_min < 60 && tm->tm_sec < 60;
}

/* ---- time zones ---- */

static long local_offset_s(time_t seconds)
{
    struct tm tm;
    return localtime_r(&seconds, &tm) ? tm.tm_gmtoff : 0;
}

/** Finds the instants at which the wall clock in the time's zone reads `wall`, which is encoded as if it were UTC.
 *  Returns their number: 0 if daylight saving skips the time, 2 if it repeats it. The earlier instant comes first. */
static size_t find_instants(const struct civil_time *time, time_t wall, time_t instants[2])
{
    size_t count = 0;
    instants[0] = wall - time->offset_s;
    if (time->has_offset)
        return 1;
    for (int side = -1; side <= 1; side += 2) {
        struct tm tm;
        time_t instant = wall - local_offset_s(wall + (time_t)side * S_PER_DAY);
        if (localtime_r(&instant, &tm) && instant + tm.tm_gmtoff == wall && (count == 0 || instant != instants[0]) &&
            (!time->zone_name[0] || strcasecmp(time->zone_name, tm.tm_zone) == 0))
            instants[count++] = instant;
    }
    return count;
}

/** Converts an instant to nanoseconds since 1970. Saturates at UINT64_MAX. */
static uint64_t instant_ns(const struct civil_time *time, time_t instant)
{
    if (instant < 1)
        return 1;
    return (uint64_t)instant >= UINT64_MAX / NS_PER_S ? UINT64_MAX : (uint64_t)instant * NS_PER_S + time->fraction_ns;
}

static const char *format_offset(long offset_s, char text[16])
{
    snprintf(text, 16, "%c%02d:%02d", offset_s < 0 ? '-' : '+', (int)(labs(offset_s) / 3600 % 24),
             (int)(labs(offset_s) / 60 % 60));
    return text;
}

/** Converts the wall-clock time `wall` to UTC (see find_instants()). A repeated time is ambiguous only once both
 *  instants have passed. */
static enum mcomp_status resolve_wall_time(const struct civil_time *time, time_t wall, uint64_t now_ns,
                                           uint64_t *utc_ns, struct err *err)
{
    char first[16], second[16];
    time_t instants[2];
    size_t count = find_instants(time, wall, instants);
    *utc_ns = instant_ns(time, count ? instants[0] : wall - local_offset_s(wall + S_PER_DAY));
    if (*utc_ns > now_ns && !time->has_date) /* The caller retries with yesterday's date. */
        return MCOMP_OK;
    if (count == 0 && time->zone_name[0]) {
        *utc_ns = 0;
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%s is not the local zone at that time: write an offset such as +01:00", time->zone_name);
    }
    if (*utc_ns > now_ns)
        return MCOMP_OK;
    if (count == 0)
        return err_set(
            err, MCOMP_INVALID_ARGUMENT,
            "local clocks never showed this time on that day, because they were set forward: add an offset, or Z");
    if (count == 2 && instant_ns(time, instants[1]) <= now_ns)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "local clocks showed this time twice on that day: add %s for the first, or %s for the second",
                       format_offset(wall - instants[0], first), format_offset(wall - instants[1], second));
    return MCOMP_OK;
}

static enum mcomp_status resolve(const struct civil_time *time, uint64_t now_ns, uint64_t *utc_ns, struct err *err)
{
    struct tm tm = time->tm;
    if (time->has_date) {
        time_t wall = timegm(&tm);
        if (tm.tm_mday != time->tm.tm_mday)
            return err_set(err, MCOMP_INVALID_ARGUMENT, "there is no such date");
        return resolve_wall_time(time, wall, now_ns, utc_ns, err);
    }
    time_t now = (time_t)(now_ns / NS_PER_S),
           wall_now = now + (time->has_offset ? time->offset_s : local_offset_s(now));
    time_t today = wall_now - wall_now % S_PER_DAY + tm.tm_hour * 3600L + tm.tm_min * 60L + tm.tm_sec;
    enum mcomp_status code = resolve_wall_time(time, today, now_ns, utc_ns, err);
    return code == MCOMP_OK && *utc_ns > now_ns ? resolve_wall_time(time, today - S_PER_DAY, now_ns, utc_ns, err)
                                                : code;
}

static enum mcomp_status parse(const char *text, uint64_t now_ns, uint64_t *utc_ns, struct err *err)
{
    struct civil_time time;
    uint64_t ago_ns;
    if (parse_relative(text, &ago_ns)) {
        *utc_ns = ago_ns < now_ns ? now_ns - ago_ns : 1;
        return MCOMP_OK;
    }
    if (text[0] == '-')
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "not a valid duration: write a number and a unit, as in @-30s or @-1d12h (ms s min h d w)");
    if (parse_epoch(text, utc_ns))
        return MCOMP_OK;
    if (!parse_civil(text, &time))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "not a valid time: " FORMS);
    tzset();
    return resolve(&time, now_ns, utc_ns, err);
}

enum mcomp_status past_time_parse(const char *text, uint64_t now_ns, uint64_t *utc_ns, struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    enum mcomp_status code = parse(text, now_ns, utc_ns, err);
    if (code == MCOMP_OK && *utc_ns > now_ns)
        code = err_set(err, MCOMP_INVALID_ARGUMENT, "this time is still to come");
    return code == MCOMP_OK ? code : err_wrap(err, code, "time %s", text_quote(text, quoted));
}
