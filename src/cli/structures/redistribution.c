/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/structures/redistribution.h"

#include <poll.h>

#include "base/clock.h"
#include "cli/inspect/growth.h"
#include "core/regions/format.h"
#include "core/structures/dict.h"

#define WAIT_NS UINT64_C(30000000000)
#define POLL_MS 20

/** Sets *is_busy if the part is being redistributed, or is migrating to get a larger table first. */
static enum mcomp_status inspect_part(struct mcomp *grid, const char *name, bool *is_busy, uint32_t timeout_ms,
                                      struct mcomp_error *error)
{
    uint8_t header[DICT_HEADER_BYTES];
    struct mcomp_region *region;
    struct node_growth growth = {0};
    struct dict dict;
    struct err ignored;
    enum mcomp_status status = mcomp_region_open(grid, name, &region, timeout_ms, error);
    if (status != MCOMP_OK)
        return status;
    const struct mcomp_region_info info = *mcomp_region_info(region);
    status = mcomp_region_read(region, 0, header, sizeof header, timeout_ms, error);
    mcomp_region_close(region);
    if (status != MCOMP_OK && status != MCOMP_NOT_FOUND)
        return status;
    *is_busy = status == MCOMP_NOT_FOUND || dict_parse_header(header, info.bytes, &dict, &ignored) != MCOMP_OK;
    /* Redistribution starts when a grown cache first uses an added block. */
    if (!*is_busy && dict_is_uneven(&dict) && dict.used > dict.initial) {
        growth_query(grid, (uint32_t)(info.address / mcomp_segment_size(grid)), &growth, timeout_ms);
        *is_busy = growth.has_migration && growth.mode != CONFIG_MIGRATION_OFF;
    }
    return MCOMP_OK;
}

enum mcomp_status redistribution_wait(struct mcomp *grid, const char *name, uint32_t parts, uint32_t timeout_ms,
                                      struct mcomp_error *error)
{
    uint64_t deadline_ns = clock_mono_ns() + WAIT_NS;
    for (uint32_t part = 0; part < parts;) {
        char part_name[MCOMP_REGION_NAME_BYTES];
        struct err ignored;
        bool is_busy = false;
        if (region_format_part_name(name, part, part_name, &ignored) == MCOMP_OK &&
            inspect_part(grid, part_name, &is_busy, timeout_ms, error) != MCOMP_OK)
            return error->status;
        if (!is_busy) {
            part++;
        } else if (clock_mono_ns() < deadline_ns) {
            (void)poll(NULL, 0, POLL_MS);
        } else {
            *error = (struct mcomp_error){.status = MCOMP_UNAVAILABLE,
                                          .text = "the cache has grown, and is still redistributing its entries"};
            return error->status;
        }
    }
    return MCOMP_OK;
}
