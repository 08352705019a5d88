/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/values.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"

#define ELLIPSIS "\xe2\x80\xa6"

json_t *values_to_json_text(const void *data, size_t bytes, size_t limit)
{
    size_t shown = bytes > limit ? text_whole(data, limit) : bytes, capacity = 4 * shown + sizeof "...";
    const char *suffix = shown < bytes ? ELLIPSIS : "";
    json_t *json = json_pack("s%+", shown ? data : "", shown, suffix); /* fails if the bytes are not UTF-8 */
    char *escaped = json ? NULL : malloc(capacity);
    if (escaped)
        json = json_pack("s%+", escaped, text_show(escaped, capacity, data, shown), suffix);
    free(escaped);
    return json;
}

/** Returns the shortest text that parses back to the same number. */
static json_t *format_real(double real)
{
    char text[32];
    for (int digits = 15; digits <= 17; digits++) {
        snprintf(text, sizeof text, "%.*g", digits, real);
        if (strtod(text, NULL) == real)
            break;
    }
    return json_string(text);
}

json_t *values_format(const struct mcomp_value *value, size_t limit)
{
    switch (value->type) {
    case MCOMP_VALUE_INTEGER:
        return json_sprintf("%" PRId64, value->integer);
    case MCOMP_VALUE_REAL:
        return format_real(value->real);
    case MCOMP_VALUE_LIMIT:
        return json_sprintf("limited until %" PRId64 " ms since 1970", value->integer / 1000);
    default:
        return values_to_json_text(value->data, value->bytes, limit);
    }
}

json_t *values_to_json_hex(const void *data, size_t bytes)
{
    char *text = calloc(bytes + 1, 2);
    for (size_t i = 0; text && i < bytes; i++)
        snprintf(text + 2 * i, 3, "%02x", ((const uint8_t *)data)[i]);
    json_t *json = json_string(text);
    free(text);
    return json;
}

enum mcomp_status values_open_dict(struct mcomp *grid, const char *name, struct mcomp_dict **dict, uint32_t timeout_ms,
                                   struct mcomp_error *error)
{
    struct mcomp_dict_options options = {.must_exist = 1};
    enum mcomp_status code = mcomp_dict_open(grid, name, &options, dict, timeout_ms, error);
    options.cache = 1;
    return code == MCOMP_FAILED_PRECONDITION ? mcomp_dict_open(grid, name, &options, dict, timeout_ms, error) : code;
}
