/* SPDX-License-Identifier: Apache-2.0 */
/** Prints NumPy's datetime64 and timedelta64. A unit is written as in the type, such as "[ns]", "[25s]" or "". */
#ifndef CLI_ARRAY_DATETIME_H
#define CLI_ARRAY_DATETIME_H

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

/** Returns true if NumPy has this unit. The other functions need such a unit. */
bool datetime_has_unit(const char *unit);

/** Prints `ticks` units after 1970 in ISO 8601, with the precision of the unit. */
void datetime_print(FILE *out, const char *unit, int64_t ticks);

/** Prints a duration, such as "5 seconds". */
void timedelta_print(FILE *out, const char *unit, int64_t ticks);

#endif
