/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/full_name.h"

#include <stdlib.h>
#include <string.h>

#define TIMEOUT_MS_MAX 5000u /* a node that is down should not hold up a listing */

static uint32_t limit_timeout(uint32_t timeout_ms)
{
    return timeout_ms && timeout_ms < TIMEOUT_MS_MAX ? timeout_ms : TIMEOUT_MS_MAX;
}

static bool needs_label(const struct mcomp_region_info *info)
{
    return name_has_label(info->name) && info->bytes >= NAME_LABEL_AT + NAME_LABEL_BYTES &&
           strcmp(NAME_SHOWN(info->name), info->name) == 0;
}

void region_learn_names(struct mcomp *grid, const struct mcomp_region_info *regions, size_t count, uint32_t timeout_ms)
{
    struct mcomp_range *ranges = calloc(count + 1, sizeof *ranges);
    char *labels = calloc(count + 1, NAME_LABEL_BYTES);
    size_t used = 0;
    for (size_t i = 0; ranges && labels && i < count; i++) {
        if (!needs_label(&regions[i]))
            continue;
        ranges[used] = (struct mcomp_range){MCOMP_RANGE_READ, regions[i].address + NAME_LABEL_AT, NAME_LABEL_BYTES,
                                            labels + used * NAME_LABEL_BYTES};
        used++;
    }
    if (used > 0) /* After an error, the labels from other nodes still count. */
        (void)!mcomp_multi(grid, ranges, used, limit_timeout(timeout_ms), NULL);
    for (size_t i = 0; i < used; i++)
        name_learn(ranges[i].buffer);
    free(labels);
    free(ranges);
}

const char *mcomp_region_full_name(struct mcomp *grid, const struct mcomp_region_info *info,
                                   char name[MCOMP_FULL_NAME_BYTES], uint32_t timeout_ms)
{
    struct mcomp_region *region;
    region_learn_names(grid, info, 1, timeout_ms);
    if (needs_label(info) &&
        mcomp_region_open(grid, info->name, &region, limit_timeout(timeout_ms), NULL) == MCOMP_OK) {
        if (mcomp_region_info(region)->address != info->address) /* The structure has moved since it was listed. */
            region_learn_names(grid, mcomp_region_info(region), 1, timeout_ms);
        mcomp_region_close(region);
    }
    return name_show(info->name, name);
}
