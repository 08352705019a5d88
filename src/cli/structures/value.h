/* SPDX-License-Identifier: Apache-2.0 */
/** Parsing and formatting of the values in dictionaries, job queues and event logs. */
#ifndef CLI_STRUCTURES_VALUE_H
#define CLI_STRUCTURES_VALUE_H

#include "cli/cli.h"
#include "mcomp_dict.h"

enum value_choice { VALUE_TEXT, VALUE_INTEGER, VALUE_REAL, VALUE_JSON, VALUE_DATA }; /* Same order as VALUE_CHOICES. */
#define VALUE_CHOICES "text|integer|real|json|data"

/** Formats a double with the fewest digits that round-trip. Returns `text`. */
#define VALUE_REAL_BYTES 32u
const char *value_format_real(double real, char text[VALUE_REAL_BYTES]);

/** Formats the value as a string that the caller frees. Returns NULL if out of memory. */
char *value_text(const struct mcomp_value *value, size_t *bytes);
const char *value_type_name(const struct mcomp_value *value);

/** Prints the value and a newline. Escapes control characters for a terminal, but not for a pipe. */
enum cli_exit value_print(const struct cli *cli, const struct mcomp_value *value);

/** Prints the data, escaping characters that would disturb a terminal or tab-separated columns. */
void value_put_escaped(const char *data, size_t bytes);

/** Prints the value as value_put_escaped() does. Returns false if out of memory. */
bool value_put_column(const struct mcomp_value *value);

/** Parses `text` as `type`, an enum value_choice. Returns false if it is invalid. `text` may contain NULs, and must
 * also be NUL-terminated. The value borrows it. */
bool value_parse(const char *text, size_t bytes, unsigned type, struct mcomp_value *value);
bool value_parse_integer(const char *text, int64_t *value);
bool value_parse_real(const char *text, double *value);

/* The option --file, which replaces the operand VALUE. `settings` is the tag of the command's settings struct. */
#define VALUE_FILE_OPTION(settings)             \
    {.name = "file",                            \
     .kind = ARG_FILE,                          \
     .value = "FILE",                           \
     .offset = offsetof(struct settings, file), \
     .help = "read the value from this file; - is standard input"}

#define VALUE_NOT_UTF8_TEXT "it is not in UTF-8: save the file as UTF-8, or convert it with iconv"

/** Returns the length of the UTF-8 byte order mark at the start of a text file, or 0. */
size_t value_measure_byte_order_mark(const void *text, size_t bytes);

/** Reads a file, or standard input if `path` is "-", and appends a NUL. Reports any error. The caller frees *text. */
enum cli_exit value_read_file(const struct cli *cli, const char *path, char **text, size_t *bytes);

/** Parses the operand VALUE or the file of --file, of which exactly one must be NULL. Reports any error. The value
 *  borrows `text` or *buffer. The caller sets that to NULL before, and frees it. */
enum cli_exit value_from_arguments(const struct cli *cli, const char *text, const char *path, unsigned type,
                                   char **buffer, struct mcomp_value *value);

#endif
