/* SPDX-License-Identifier: Apache-2.0 */
/** Values of dictionaries and queues, as people write and read them. */
#ifndef CLI_STRUCTURES_VALUE_H
#define CLI_STRUCTURES_VALUE_H

#include "cli/cli.h"
#include "mcomp_dict.h"

enum value_choice { VALUE_TEXT, VALUE_INTEGER, VALUE_REAL, VALUE_JSON }; /* in the order of VALUE_CHOICES */
#define VALUE_CHOICES "text|integer|real|json"

/** A number with as few digits as tell it from all others. Returns text. */
#define VALUE_REAL_BYTES 32u
const char *value_real_text(double real, char text[VALUE_REAL_BYTES]);

/** As text, in memory of the caller, who frees it. NULL: memory is short. */
char *value_text(const struct mcomp_value *value, size_t *bytes);
const char *value_type_name(const struct mcomp_value *value);

/** Prints the value and a line feed. A terminal gets control characters as escapes; a pipe gets the bytes as they are. */
enum cli_exit value_print(const struct cli *cli, const struct mcomp_value *value);

/** Print text in which nothing disturbs a terminal, or the columns. */
void value_put_escaped(const char *data, size_t bytes);

/** False: the text is none of this type. The value borrows it. */
bool value_parse(const char *text, unsigned type, struct mcomp_value *value);
/** The same for text that may contain NULs, and has one behind it. */
bool value_parse_bytes(const char *text, size_t bytes, unsigned type, struct mcomp_value *value);
bool value_parse_integer(const char *text, int64_t *value);
bool value_parse_real(const char *text, double *value);

#endif
