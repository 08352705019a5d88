/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/contents/values.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"
#include "cli/structures/value.h"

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

json_t *values_format(const struct mcomp_value *value, size_t limit)
{
    if (value->type != MCOMP_VALUE_INTEGER && value->type != MCOMP_VALUE_REAL && value->type != MCOMP_VALUE_LIMIT)
        return values_to_json_text(value->data, value->bytes, limit);
    size_t bytes;
    char *text = value_text(value, &bytes);
    json_t *json = json_string(text);
    free(text);
    return json;
}

json_t *values_format_type(const struct mcomp_value *value)
{
    return json_string(value_type_name(value));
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
