/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/structures/value.h"

#include <errno.h>
#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/json_check.h"
#include "base/minmax.h"
#include "base/text.h"
#include "base/time_units.h"
#include "cli/output/output.h"

const char *value_format_real(double real, char text[VALUE_REAL_BYTES])
{
    for (int digits = 15; digits <= 17; digits++) {
        snprintf(text, VALUE_REAL_BYTES, "%.*g", digits, real);
        if (strtod(text, NULL) == real) /* Never true for NaN, which prints the same at any precision. */
            break;
    }
    return text;
}

char *value_text(const struct mcomp_value *value, size_t *bytes)
{
    char *text = NULL, real[VALUE_REAL_BYTES], time[CLOCK_TEXT_BYTES];
    int length = -1;
    switch (value->type) {
    case MCOMP_VALUE_INTEGER:
        length = asprintf(&text, "%" PRId64, value->integer);
        break;
    case MCOMP_VALUE_REAL:
        length = asprintf(&text, "%s", value_format_real(value->real, real));
        break;
    case MCOMP_VALUE_LIMIT:
        length = asprintf(&text, "calls count until %s", clock_format_utc((uint64_t)value->integer * NS_PER_US, time));
        break;
    default:
        length = (int)value->bytes;
        text = malloc(value->bytes + 1);
        if (!text)
            break;
        if (length > 0)
            memcpy(text, value->data, value->bytes);
        text[length] = 0;
    }
    *bytes = (size_t)MAX(length, 0);
    return length < 0 ? NULL : text;
}

const char *value_type_name(const struct mcomp_value *value)
{
    static const char *const names[] = {"unknown", "data", "text", "integer", "real", "json", "limit"};
    return (unsigned)value->type < sizeof names / sizeof *names ? names[value->type] : names[0];
}

/** Returns a JSON object with the value's type and text, or NULL if out of memory. */
static json_t *value_json(const struct mcomp_value *value)
{
    size_t bytes;
    char *text = value_text(value, &bytes);
    json_t *json =
        text ? json_pack("{s:s, s:o}", "type", value_type_name(value), "value", output_json_bytes(text, bytes)) : NULL;
    free(text);
    return json;
}

enum cli_exit value_print(const struct cli *cli, const struct mcomp_value *value)
{
    size_t bytes;
    if (cli->json)
        return cli_json_done(cli, output_json(value_json(value)));
    char *text = value_text(value, &bytes);
    if (!text)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    bool printed = cli->out_terminal ? output_put_escaped(stdout, text, bytes, OUTPUT_LINES)
                                     : fwrite(text, 1, bytes, stdout) == bytes;
    printed = printed && putchar('\n') != EOF;
    free(text);
    return printed ? CLI_DONE : CLI_FAILED;
}

bool value_parse_integer(const char *text, int64_t *value)
{
    char *end;
    errno = 0;
    *value = strtoll(text, &end, 10);
    return *text && !*end && errno == 0;
}

bool value_parse_real(const char *text, double *value)
{
    char *end;
    errno = 0;
    *value = strtod(text, &end);
    return *text && !*end && !(errno == ERANGE && isinf(*value));
}

/** json_check() accepts integers of any length and escaped NULs; Jansson accepts deeper nesting. */
static bool is_json(const char *text, size_t bytes)
{
    size_t offset;
    if (!json_check(text, bytes, &offset))
        return true;
    json_t *json = json_loadb(text, bytes, JSON_DECODE_ANY | JSON_DECODE_INT_AS_REAL, NULL);
    bool is_valid = json;
    json_decref(json);
    return is_valid;
}

bool value_parse(const char *text, size_t bytes, unsigned type, struct mcomp_value *value)
{
    switch (type) {
    case VALUE_INTEGER:
        *value = mcomp_integer(0);
        return strlen(text) == bytes && value_parse_integer(text, &value->integer);
    case VALUE_REAL:
        *value = mcomp_real(0);
        return strlen(text) == bytes && value_parse_real(text, &value->real);
    case VALUE_JSON:
        *value = mcomp_json(text);
        return value->bytes == bytes && is_json(text, bytes);
    case VALUE_DATA:
        *value = mcomp_bytes(MCOMP_VALUE_DATA, text, bytes);
        return true;
    default:
        *value = mcomp_bytes(MCOMP_VALUE_TEXT, text, bytes);
        return text_utf8_prefix(text, bytes) == bytes;
    }
}

void value_put_escaped(const char *data, size_t bytes)
{
    (void)output_put_escaped(stdout, data, bytes, OUTPUT_COLUMN);
}

bool value_put_column(const struct mcomp_value *value)
{
    size_t bytes;
    char *text = value_text(value, &bytes);
    if (!text)
        return false;
    value_put_escaped(text, bytes);
    free(text);
    return true;
}

#define FILE_BYTES_MAX ((size_t)256 << 20)

/** Reads the rest of a file into *text, and appends a NUL. Returns 0 or an errno. */
static int read_stream(FILE *file, char **text, size_t *bytes)
{
    for (size_t capacity = 4096; capacity <= FILE_BYTES_MAX; capacity *= 2) {
        char *grown = realloc(*text, capacity);
        if (!grown)
            return ENOMEM;
        *text = grown;
        *bytes += fread(grown + *bytes, 1, capacity - *bytes, file);
        if (*bytes < capacity) {
            grown[*bytes] = '\0';
            return ferror(file) ? errno : 0;
        }
    }
    return EFBIG;
}

size_t value_measure_byte_order_mark(const void *text, size_t bytes)
{
    return bytes >= 3 && memcmp(text, "\xef\xbb\xbf", 3) == 0 ? 3 : 0;
}

enum cli_exit value_read_file(const struct cli *cli, const char *path, char **text, size_t *bytes)
{
    const bool is_stdin = strcmp(path, "-") == 0;
    FILE *file = is_stdin ? stdin : fopen(path, "re");
    *text = NULL;
    *bytes = 0;
    int error = file ? read_stream(file, text, bytes) : errno;
    if (file && !is_stdin)
        (void)fclose(file);
    if (file && !error)
        return CLI_DONE;
    cli_message(cli, "cannot read %s: %s", path, error == EFBIG ? "it has 256 MiB or more; split it" : strerror(error));
    return CLI_FAILED;
}

enum cli_exit value_from_arguments(const struct cli *cli, const char *text, const char *path, unsigned type,
                                   char **buffer, struct mcomp_value *value)
{
    size_t bytes = text ? strlen(text) : 0;
    if (text && path)
        return cli_quit(cli, CLI_USAGE, "give either VALUE or --file");
    if (!text && !path)
        return cli_quit(cli, CLI_USAGE, "VALUE is missing: give it, or --file");
    if (path && value_read_file(cli, path, buffer, &bytes) != CLI_DONE)
        return CLI_FAILED;
    if (value_parse(path ? *buffer : text, bytes, type, value))
        return CLI_DONE;
    if (type == VALUE_TEXT)
        return cli_quit(cli, CLI_USAGE, "the value is not text in UTF-8: convert it with iconv, or use --type data");
    return cli_quit(cli, CLI_USAGE, "'%s' is not of the type given by --type", path ? path : text);
}
