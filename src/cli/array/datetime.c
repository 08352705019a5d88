/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/array/datetime.h"

#include <stdlib.h>
#include <string.h>

enum unit { YEAR, MONTH, WEEK, DAY, HOUR, MINUTE, SECOND, GENERIC = SECOND + 7, UNITS };

static const struct {
    const char *code, *name;
} units[UNITS] = {{"Y]", "years"},         {"M]", "months"},          {"W]", "weeks"},        {"D]", "days"},
                  {"h]", "hours"},         {"m]", "minutes"},         {"s]", "seconds"},      {"ms]", "milliseconds"},
                  {"us]", "microseconds"}, {"ns]", "nanoseconds"},    {"ps]", "picoseconds"}, {"fs]", "femtoseconds"},
                  {"as]", "attoseconds"},  {"", "generic time units"}};

/** Returns the base unit, or UNITS if it is unknown, and multiplies *ticks by the unit's factor. */
static enum unit parse_unit(const char *text, __int128 *ticks)
{
    enum unit unit = YEAR;
    text += *text == '[';
    const size_t digits = strspn(text, "0123456789");
    if (digits > 9)
        return UNITS;
    *ticks *= digits ? strtol(text, NULL, 10) : 1;
    while (unit < UNITS && strcmp(units[unit].code, text + digits) != 0)
        unit++;
    return unit;
}

bool datetime_has_unit(const char *unit)
{
    return parse_unit(unit, &(__int128){0}) != UNITS;
}

/** Divides *value by `divisor`, rounding down, and returns the remainder. */
static long long split(__int128 *value, long long divisor)
{
    const long long remainder = (long long)((*value % divisor + divisor) % divisor);
    *value = (*value - remainder) / divisor;
    return remainder;
}

/** Like printf("%0*d"). */
static void print_integer(FILE *out, __int128 value, int width)
{
    char text[48] = {0}, *at = text + sizeof text - 1;
    if (value < 0)
        fputc('-', out);
    width -= value < 0;
    for (value = value < 0 ? -value : value; value > 0 || width > 0; value /= 10, width--)
        *--at = (char)('0' + value % 10);
    fputs(at, out);
}

/** Prints days since 1970 in the proleptic Gregorian calendar, by Howard Hinnant's civil_from_days(). */
static void print_date(FILE *out, __int128 days)
{
    __int128 era = days + 719468;
    const long long day_of_era = split(&era, 146097);
    const long long year = (day_of_era - day_of_era / 1460 + day_of_era / 36524 - day_of_era / 146096) / 365;
    const long long day = day_of_era - (365 * year + year / 4 - year / 100),
                    month = (5 * day + 2) / 153; /* from March */
    print_integer(out, era * 400 + year + (month >= 10), 4);
    fprintf(out, "-%02lld-%02lld", month < 10 ? month + 3 : month - 9, day - (153 * month + 2) / 5 + 1);
}

void datetime_print(FILE *out, const char *unit_text, int64_t ticks)
{
    __int128 value = ticks;
    const enum unit unit = parse_unit(unit_text, &value);
    if (unit == GENERIC) { /* NumPy allows only NaT here */
        print_integer(out, value, 1);
        return;
    }
    if (unit <= MONTH) {
        const long long month = split(&value, unit == MONTH ? 12 : 1);
        print_integer(out, 1970 + value, 4);
        if (unit == MONTH)
            fprintf(out, "-%02lld", month + 1);
        return;
    }
    long long per_second = 1;
    for (enum unit finer = SECOND; finer < unit; finer++)
        per_second *= 1000;
    const long long fraction = split(&value, per_second), second = split(&value, unit >= SECOND ? 60 : 1);
    const long long minute = split(&value, unit >= MINUTE ? 60 : 1), hour = split(&value, unit >= HOUR ? 24 : 1);
    print_date(out, unit == WEEK ? 7 * value : value);
    if (unit >= HOUR)
        fprintf(out, "T%02lld", hour);
    if (unit >= MINUTE)
        fprintf(out, ":%02lld", minute);
    if (unit >= SECOND)
        fprintf(out, ":%02lld", second);
    if (unit > SECOND)
        fprintf(out, ".%0*lld", 3 * (int)(unit - SECOND), fraction);
}

void timedelta_print(FILE *out, const char *unit_text, int64_t ticks)
{
    __int128 value = ticks;
    const enum unit unit = parse_unit(unit_text, &value);
    print_integer(out, value, 1);
    fprintf(out, " %s", unit < UNITS ? units[unit].name : "");
}
