/* SPDX-License-Identifier: Apache-2.0 */
#include "core/regions/array_layout.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

bool region_has_same_rows(const struct mcomp_region_info *a, const struct mcomp_region_info *b)
{
    if (strcmp(a->type, b->type) != 0 || a->dimensions != b->dimensions)
        return false;
    for (uint32_t i = 1; i < a->dimensions; i++) {
        if (a->shape[i] != b->shape[i])
            return false;
    }
    return true;
}

const char *region_format_layout(const struct mcomp_region_info *info, char text[REGION_LAYOUT_TEXT_BYTES])
{
    if (!info->type[0]) {
        snprintf(text, REGION_LAYOUT_TEXT_BYTES, "%" PRIu64 " bytes", info->bytes);
        return text;
    }
    /* The longest type and shape take 217 bytes. */
    size_t used = (size_t)snprintf(text, REGION_LAYOUT_TEXT_BYTES, "type %s and shape (", info->type);
    for (uint32_t i = 0; i < info->dimensions; i++)
        used +=
            (size_t)snprintf(text + used, REGION_LAYOUT_TEXT_BYTES - used, "%s%" PRIu64, i ? ", " : "", info->shape[i]);
    snprintf(text + used, REGION_LAYOUT_TEXT_BYTES - used, ")");
    return text;
}
