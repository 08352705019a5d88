/* SPDX-License-Identifier: Apache-2.0 */
/** Writing entries to text files. */
#include <ctype.h>
#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/json_check.h"
#include "base/text.h"
#include "cli/output/base64.h"
#include "cli/output/output.h"
#include "cli/structures/entry_json.h"
#include "cli/structures/value.h"

/* Maximum nesting of an embedded value. The JSON parser's limit is 2048, and the entry adds one level. */
#define PLAIN_DEPTH_MAX 1000u

static int write_out(const char *data, size_t bytes, void *out)
{
    out_put(out, data, bytes);
    return 0;
}

/* ---- JSON lines ---- */

/** Returns the data as a quoted JSON string that the caller frees, or NULL if it is not UTF-8 or allocation fails. */
static char *quote(const void *data, size_t bytes)
{
    json_t *string = json_stringn(data ? data : "", bytes);
    char *text = string ? json_dumps(string, JSON_ENCODE_ANY) : NULL;
    json_decref(string);
    return text;
}

static void put_base64(struct out *out, const void *data, size_t bytes)
{
    struct base64 state = {0};
    out_text(out, "\"");
    base64_feed(&state, out, data, bytes);
    base64_close(&state, out);
    out_text(out, "\"");
}

/** Writes `prefix`, then `name` and a JSON string if the data is UTF-8, or `base64_name` and base64 otherwise. */
static void put_text(struct out *out, const char *prefix, const char *name, const char *base64_name, const void *data,
                     size_t bytes)
{
    char *text = quote(data, bytes);
    out_text(out, prefix);
    out_text(out, text ? name : base64_name);
    if (text)
        (void)output_escape(text, strlen(text), OUTPUT_JSON, write_out, out);
    else
        put_base64(out, data, bytes);
    free(text);
}

/** Returns true if arrays and objects are nested more than `depth` levels deep. */
static bool exceeds_depth(json_t *json, unsigned depth)
{
    bool deeper = depth == 0 && (json_is_array(json) || json_is_object(json));
    for (size_t i = 0; i < json_array_size(json) && !deeper; i++)
        deeper = exceeds_depth(json_array_get(json, i), depth - 1);
    for (void *member = json_object_iter(json); member && !deeper; member = json_object_iter_next(json, member))
        deeper = exceeds_depth(json_object_iter_value(member), depth - 1);
    return deeper;
}

/** Returns true if a JSON value can be embedded as is. Strings and numbers cannot, because they would be read back as
 *  another type. */
static bool is_plain_json(const struct mcomp_value *value, bool *valid)
{
    json_error_t error;
    size_t offset;
    *valid = value->bytes > 0 && !json_check(value->data, value->bytes, &offset);
    json_t *json = *valid ? entry_json_load(value->data, value->bytes, true, &error) : NULL;
    bool plain = json && !json_is_string(json) && !json_is_number(json) && !exceeds_depth(json, PLAIN_DEPTH_MAX);
    json_decref(json);
    return plain;
}

static void put_json(struct out *out, bool terminal, const struct mcomp_value *value)
{
    const char *at = value->data, *end = at + value->bytes;
    bool valid;
    if (!is_plain_json(value, &valid)) {
        out_text(out, ", \"type\": \"json\"");
        if (valid)
            put_text(out, ", ", "\"value\": ", "\"base64\": ", value->data, value->bytes);
        else
            out_text(out, ", \"base64\": "), put_base64(out, value->data, value->bytes);
        return;
    }
    out_text(out, ", \"value\": ");
    while (at < end) { /* Replace line breaks between tokens with spaces. */
        const char *line = at;
        while (at < end && *at != '\n' && *at != '\r')
            at++;
        if (terminal)
            (void)output_escape(line, (size_t)(at - line), OUTPUT_JSON, write_out, out);
        else
            out_put(out, line, (size_t)(at - line));
        if (at < end)
            out_put(out, " ", 1), at++;
    }
}

static void put_value(struct out *out, bool terminal, const struct mcomp_value *value)
{
    char number[VALUE_REAL_BYTES];
    switch (value->type) {
    case MCOMP_VALUE_TEXT:
        put_text(out, ", ", "\"value\": ", "\"type\": \"text\", \"base64\": ", value->data, value->bytes);
        break;
    case MCOMP_VALUE_INTEGER:
        snprintf(number, sizeof number, "%" PRId64, value->integer);
        out_text(out, ", \"value\": ");
        out_text(out, number);
        break;
    case MCOMP_VALUE_REAL:
        out_text(out, isfinite(value->real) ? ", \"value\": " : ", \"type\": \"real\", \"value\": \"");
        out_text(out, value_format_real(value->real, number));
        out_text(out, isfinite(value->real) ? strpbrk(number, ".e") ? "" : ".0" : "\"");
        break;
    case MCOMP_VALUE_JSON:
        put_json(out, terminal, value);
        break;
    default:
        out_text(out, ", \"base64\": ");
        put_base64(out, value->data, value->bytes);
    }
}

static void write_json(struct out *out, bool terminal, const struct mcomp_dict_entry *entry)
{
    char left[48];
    put_text(out, "{", "\"key\": ", "\"key_base64\": ", entry->key, entry->key_bytes);
    put_value(out, terminal, &entry->value);
    snprintf(left, sizeof left, ", \"left_ms\": %" PRIu64, entry->left_ms);
    out_text(out, entry->left_ms ? left : "");
    out_text(out, "}\n");
}

/* ---- tables ---- */

static bool starts_with(const char *text, size_t bytes, const char *start)
{
    return bytes >= strlen(start) && memcmp(text, start, strlen(start)) == 0;
}

/** Returns true for texts such as -5, -0.25, -0,25 and -1e-07. */
static bool is_negative_number(const char *text, size_t bytes)
{
    bool number =
        bytes > 1 && text[0] == '-' && isdigit((unsigned char)text[1]) && isdigit((unsigned char)text[bytes - 1]);
    for (size_t i = 2; i < bytes && number; i++)
        number = isdigit((unsigned char)text[i]) || (text[i] && strchr(text[i - 1] == 'e' ? "+-" : ".,e", text[i]));
    return number;
}

bool entry_needs_apostrophe(const char *text, size_t bytes)
{
    /* Some locales accept the full-width forms of = + - @. */
    static const char *const starts[] = {
        "=", "+", "-", "@", "\t", "\r", "\n", "\xef\xbc\x9d", "\xef\xbc\x8b", "\xef\xbc\x8d", "\xef\xbc\xa0"};
    for (; bytes > 0 && (*text == '\'' || *text == ' ' || *text == 0); bytes--)
        text++;
    for (size_t i = 0; i < sizeof starts / sizeof *starts; i++) {
        if (starts_with(text, bytes, starts[i]))
            return !is_negative_number(text, bytes);
    }
    return false;
}

static bool needs_quotes(char separator, const char *data, size_t bytes)
{
    /* Quote all possible separators, so that they do not confuse separator detection. */
    const char special[] = {'"', '\r', '\n', ';', '\t', separator == '\t' ? '\t' : ','};
    /* These prefixes have a special meaning at the start of a file. */
    bool quoted = starts_with(data, bytes, "sep=") || starts_with(data, bytes, "\xef\xbb\xbf");
    for (size_t i = 0; i < sizeof special && !quoted; i++)
        quoted = memchr(data, special[i], bytes);
    return quoted;
}

static void put_field(struct out *out, const struct entry_options *options, char separator, const char *data,
                      size_t bytes)
{
    bool apostrophe = !options->verbatim && entry_needs_apostrophe(data, bytes),
         quoted = apostrophe || needs_quotes(separator, data, bytes);
    out_text(out, apostrophe ? "\"'" : quoted ? "\"" : "");
    for (const char *end = data + bytes; data < end;) {
        const char *quote = memchr(data, '"', (size_t)(end - data)), *to = quote ? quote + 1 : end;
        if (options->terminal)
            (void)output_escape(data, (size_t)(to - data), OUTPUT_LINES, write_out, out);
        else
            out_put(out, data, (size_t)(to - data));
        out_text(out, quote ? "\"" : "");
        data = to;
    }
    out_text(out, quoted ? "\"" : "");
}

enum mcomp_status entry_write(struct out *out, const struct entry_options *options,
                              const struct mcomp_dict_entry *entry, struct err *err)
{
    const char separator = options->format == ENTRY_TSV ? '\t' : options->format == ENTRY_CSV ? ',' : ';';
    char key[TEXT_QUOTE_BYTES];
    size_t bytes;
    if (options->format == ENTRY_JSON) {
        write_json(out, options->terminal, entry);
        return MCOMP_OK;
    }
    char *value = value_text(&entry->value, &bytes);
    if (!value)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    bool is_text =
        text_utf8_prefix(entry->key, entry->key_bytes) == entry->key_bytes && text_utf8_prefix(value, bytes) == bytes;
    if (is_text) {
        put_field(out, options, separator, entry->key, entry->key_bytes);
        out_put(out, &separator, 1);
        put_field(out, options, separator, value, bytes);
        out_text(out, "\n");
    }
    free(value);
    if (is_text)
        return MCOMP_OK;
    (void)text_escape(key, sizeof key, entry->key, entry->key_bytes);
    return err_set(err, MCOMP_INVALID_ARGUMENT,
                   "the entry \"%s\" has bytes that are not UTF-8, which a table cannot hold: save the dictionary with "
                   "--format json",
                   key);
}
