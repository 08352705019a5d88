/* SPDX-License-Identifier: Apache-2.0 */
/** Name patterns: the settings `names` and `read_names` of a user. No I/O; all functions are thread-safe. */
#ifndef CONFIG_PATTERNS_H
#define CONFIG_PATTERNS_H

#include <stdio.h>

#include "config/config.h"

/** Returns the part of a region's name that patterns are matched against: the name after one `dict/`, `dict-K/`,
 *  `jobs/` or `log/`. Returns NULL for the servers' own regions and those of a restore, which no pattern matches. */
const char *patterns_strip_prefix(const char *region_name);

/** Returns true for the temporary names that the restore of one structure uses, such as
 *  "dict/restoring-00c0ffee00c0ffee", which may be padded with underscores. They may hold any user's data. */
bool patterns_is_restore_name(const char *region_name);

#define PATTERN_TEMPORARY_INFIX ".mcomp-tmp-"
#define PATTERN_TEMPORARY_DIGITS 8u

/** Returns true if the name ends with that infix and that many hexadecimal digits. A user fills such a table before it
 *  gets its real name. A pattern that matches what precedes the infix also matches the whole name. */
bool patterns_is_derived_name(const char *region_name);

/** Returns true if a pattern matches the region. In `region_name`, a colon may also be written ".-". */
bool patterns_match(const struct config_patterns *patterns, const char *region_name);

/** Like patterns_match(), for a result of patterns_strip_prefix(). */
bool patterns_match_stripped(const struct config_patterns *patterns, const char *name);

/** Returns true if `patterns` match every name that `pattern` matches. */
bool patterns_include(const struct config_patterns *patterns, const struct config_pattern *pattern);

#define PATTERN_TEXT_BYTES (sizeof((struct config_pattern *)0)->text + 1)

/** Formats a pattern as it is written in mcomp.cfg. Returns `text`. */
const char *patterns_format(const struct config_pattern *pattern, char text[PATTERN_TEXT_BYTES]);

/** Prints the patterns, separated by commas. */
void patterns_print(const struct config_patterns *patterns, FILE *out);

/** Returns true if some name matches both patterns. */
bool patterns_overlap(const struct config_pattern *a, const struct config_pattern *b);

/** Returns true if any user has `names` or `read_names`. */
bool config_has_patterns(const struct config *config);

#endif
