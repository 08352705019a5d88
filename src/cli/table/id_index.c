/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/table/id_index.h"

#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>

#include "base/text.h"

static const char *skip_spaces(const char *text)
{
    return text + strspn(text, " ");
}

/** Parses an optional integer id. Returns its end, or NULL if the table cannot have it. */
static const char *parse_integer(const struct table_format *format, const char *text, struct id_bound *bound)
{
    const bool is_signed = format->id_type == TABLE_INT64;
    char *end;
    if (!isdigit((unsigned char)text[is_signed && *text == '-']))
        return text;
    errno = 0;
    le64_put(bound->data, is_signed ? (uint64_t)strtoll(text, &end, 10) : strtoull(text, &end, 10));
    bound->bytes = TABLE_INTEGER_BYTES;
    return errno ? NULL : skip_spaces(end);
}

/** Parses a text id. Returns its end, or NULL if it is malformed. */
static const char *parse_text(const struct table_format *format, const char *text, struct id_bound *bound)
{
    json_error_t error;
    json_t *string = *text == '"' ? json_loads(text, JSON_DECODE_ANY | JSON_DISABLE_EOF_CHECK, &error) : NULL;
    const char *start = text + (*text == '\''), *end = strchrnul(start, *text == '\'' ? '\'' : ',');
    size_t bytes = (size_t)(end - start);
    if (*text == '"') {
        start = string ? json_string_value(string) : "";
        bytes = json_string_length(string);
        end = text + error.position;
    } else if (*text == '\'') {
        end = *end ? end + 1 : NULL;
    } else {
        while (bytes > 0 && start[bytes - 1] == ' ')
            bytes--;
    }
    const bool is_valid = end && bytes <= TABLE_TEXT_BYTES_MAX &&
                          table_id_is_valid(format, (struct table_id){(const uint8_t *)start, (uint32_t)bytes});
    if (is_valid)
        memcpy(bound->data, start, bound->bytes = (uint32_t)bytes);
    json_decref(string);
    return is_valid ? skip_spaces(end) : NULL;
}

/** Parses the first item of an index. Returns its end, or NULL if it is malformed. */
static const char *parse_ids(const struct table_format *format, const char *text, struct id_index *index)
{
    const bool is_text = format->id_type == TABLE_TEXT;
    const char *at = !is_text                ? parse_integer(format, text, &index->first)
                     : *text && *text != ':' ? parse_text(format, text, &index->first)
                                             : text;
    if (!at || *at != ':') {
        index->is_range = !*text;
        return index->first.bytes || index->is_range ? at : NULL;
    }
    index->is_range = true;
    at = skip_spaces(at + 1);
    return !is_text ? parse_integer(format, at, &index->end) : index->first.bytes ? NULL : at;
}

enum mcomp_status id_index_parse(const struct table_format *format, const char *text, struct id_index *index,
                                 struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    struct slice slices[INDEX_AXES_MAX];
    struct err cause;
    *index = (struct id_index){0};
    const char *at = parse_ids(format, skip_spaces(text), index);
    if (!at || (*at && *at != ','))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s does not start with an id of type %s: use one as in %s",
                       text_quote(text, quoted), table_id_type_name(format),
                       format->id_type == TABLE_TEXT ? "\"ana\", :4" : "150000, :4, or a range as in 10:15");
    if (index_parse(at + (*at == ','), &(uint64_t){format->width}, 1, slices, &cause) != MCOMP_OK)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%s has no valid columns after the id: use an integer from 0 to %" PRIu32 ", or a slice",
                       text_quote(text, quoted), format->width - 1);
    index->columns = slices[0];
    return MCOMP_OK;
}
