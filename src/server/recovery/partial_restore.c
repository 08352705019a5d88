/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/partial_restore.h"

#include "base/log.h"
#include "mcomp_region.h"
#include "net/daemon/rights.h"

void partial_restore_invalidate_regions(struct mcomp *grid, const bool *only, uint32_t count, uint32_t timeout_ms)
{
    struct mcomp_error error;
    if (!only || !only[mcomp_nodes(grid) - 1])
        return;
    for (uint32_t node = 0; node < count; node++)
        if (!only[node] && mcomp_region_doubt(grid, node, timeout_ms, &error) != MCOMP_OK)
            log_line(LOG_WARN, "recover", "regions", "", "clients may keep using regions that no longer exist, until they reconnect: %s", error.text);
}

static bool writers_may_write(struct region_span span, struct region_span other)
{
    return rights_writers_may_write(span.from, span.to, other.from, other.to);
}

static bool are_equal(struct region_span span, struct region_span other)
{
    return rights_are_same(span.from, span.to, other.from, other.to);
}

const struct placement_rights *partial_restore_rights(const struct config *config)
{
    static const struct placement_rights rights = {writers_may_write, are_equal};
    return config->security.on ? &rights : NULL;
}
