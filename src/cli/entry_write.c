/* SPDX-License-Identifier: Apache-2.0 */
/** Writing entries to text files. */
#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli/base64.h"
#include "cli/entry_json.h"
#include "cli/value.h"

/* ---- JSON lines ---- */

/** A text with its quotes. NULL: it is not UTF-8, or memory is short. The caller frees it. */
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

/** `NAME: "text"`, or else `NAME_base64: "..."`. before: what stands before the name. */
static void put_text(struct out *out, const char *before, const char *name, const char *base64_name, const void *data, size_t bytes)
{
    char *text = quote(data, bytes);
    out_text(out, before);
    out_text(out, text ? name : base64_name);
    if (text)
        out_text(out, text);
    else
        put_base64(out, data, bytes);
    free(text);
}

/** Is it JSON that stands for itself? Then it is no text or number, which would be read as another type. */
static bool is_plain_json(const struct mcomp_value *value, bool *valid)
{
    json_error_t why;
    json_t *json = entry_json_load(value->data, value->bytes, true, &why);
    bool plain = json && !json_is_string(json) && !json_is_number(json);
    *valid = json != NULL;
    json_decref(json);
    return plain;
}

static void put_json(struct out *out, const struct mcomp_value *value)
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
    while (at < end) { /* it may have line ends between its parts */
        const char *line = at;
        while (at < end && *at != '\n' && *at != '\r')
            at++;
        out_put(out, line, (size_t)(at - line));
        if (at < end)
            out_put(out, " ", 1), at++;
    }
}

static void put_value(struct out *out, const struct mcomp_value *value)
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
        out_text(out, value_real_text(value->real, number));
        out_text(out, isfinite(value->real) ? strpbrk(number, ".e") ? "" : ".0" : "\"");
        break;
    case MCOMP_VALUE_JSON:
        put_json(out, value);
        break;
    default:
        out_text(out, ", \"base64\": ");
        put_base64(out, value->data, value->bytes);
    }
}

static void write_json(struct out *out, const struct mcomp_dict_entry *entry)
{
    char left[48];
    put_text(out, "{", "\"key\": ", "\"key_base64\": ", entry->key, entry->key_bytes);
    put_value(out, &entry->value);
    snprintf(left, sizeof left, ", \"left_ms\": %" PRIu64, entry->left_ms);
    out_text(out, entry->left_ms ? left : "");
    out_text(out, "}\n");
}

/* ---- tables ---- */

static void put_field(struct out *out, char separator, const char *data, size_t bytes)
{
    const char special[] = {separator, '"', '\r', '\n', ';', '\t'}; /* with the last two, the separator would be in doubt */
    bool quoted = bytes == 4 && memcmp(data, "sep=", 4) == 0;       /* it could pass for the line that names the separator */
    for (size_t i = 0; i < sizeof special && !quoted; i++)
        quoted = memchr(data, special[i], bytes);
    if (!quoted) {
        out_put(out, data, bytes);
        return;
    }
    out_text(out, "\"");
    for (const char *end = data + bytes; data < end;) {
        const char *quote = memchr(data, '"', (size_t)(end - data)), *to = quote ? quote + 1 : end;
        out_put(out, data, (size_t)(to - data));
        out_text(out, quote ? "\"" : "");
        data = to;
    }
    out_text(out, "\"");
}

bool entry_write(struct out *out, enum entry_format format, const struct mcomp_dict_entry *entry)
{
    const char separator = format == ENTRY_TSV ? '\t' : format == ENTRY_CSV ? ',' : ';';
    size_t bytes;
    if (format == ENTRY_JSON) {
        write_json(out, entry);
        return true;
    }
    char *value = value_text(&entry->value, &bytes);
    if (!value)
        return false;
    put_field(out, separator, entry->key, entry->key_bytes);
    out_put(out, &separator, 1);
    put_field(out, separator, value, bytes);
    out_text(out, "\n");
    free(value);
    return true;
}
