/* SPDX-License-Identifier: Apache-2.0 */
/** Parses the TIME in an @TIME snapshot argument. */
#ifndef CLI_SNAPSHOT_PAST_TIME_H
#define CLI_SNAPSHOT_PAST_TIME_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

/** Parses `text`, which is one of
 *      now, -5min, -1d 2h, 5min ago    relative to now_ns; a day has 24 hours
 *      9:05, 16:44:10.5, 4:44 pm       the most recent such time of day
 *      2026-12-21 16:44:10             ISO 8601 or RFC 3339; a date alone means midnight
 *      Mon Dec 21 16:44:10 UTC 2026    the output of date(1), also with -R
 *      1797957850.5                    seconds since 1970; with 13, 16 or 19 digits, milliseconds, microseconds or
 *                                      nanoseconds
 *  A time of day is local unless a zone follows it: Z, UTC, an offset, or an abbreviation of the local zone.
 *  now_ns and *utc_ns are nanoseconds since 1970.
 *  Errors: INVALID_ARGUMENT, also for a time after now_ns, and for a local time that daylight saving repeats or
 *  skips. */
MUST_CHECK enum mcomp_status past_time_parse(const char *text, uint64_t now_ns, uint64_t *utc_ns, struct err *err);

/** Returns true if `text` counts back from the present, as "now" and "-5min" do. */
bool past_time_is_relative(const char *text);

#endif
