/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/partial_restore.h"

#include "base/log.h"
#include "client/regions/directory_access.h"
#include "client/regions/listing.h"
#include "mcomp_region.h"
#include "net/daemon/rights.h"

void partial_restore_invalidate_regions(struct mcomp *grid, const bool *only, uint32_t count, uint32_t timeout_ms)
{
    struct mcomp_error error;
    if (!only || !only[mcomp_nodes(grid) - 1])
        return;
    for (uint32_t node = 0; node < count; node++)
        if (!only[node] && mcomp_region_doubt(grid, node, timeout_ms, &error) != MCOMP_OK)
            log_line(LOG_WARN, "recover", "regions", "",
                     "clients may keep using regions that no longer exist, until they reconnect: %s", error.text);
}

static bool writers_may_write(struct region_span span, struct region_span other)
{
    return rights_writers_may_write(span.from, span.to, other.from, other.to);
}

static bool are_equal(struct region_span span, struct region_span other)
{
    return rights_are_same(span.from, span.to, other.from, other.to);
}

static enum mcomp_status load_table(const struct restore_plan *plan, uint32_t node, struct name_tables *tables,
                                    struct mcomp_error *error)
{
    const struct region_call call = {.grid = plan->grid, .timeout_ms = plan->timeout_ms, .error = error};
    struct region_listing listing;
    struct err err;
    enum mcomp_status status = region_listing_fetch(
        plan->grid, &(struct region_listing_query){.node = node, .cached = true}, &listing, call.timeout_ms, error);
    if (status != MCOMP_OK)
        return status;
    /* A table without a directory contradicts nothing: the directory's node may have started with zeros before it
     * noticed its loss. */
    if (listing.directory_slots == 0)
        status = MCOMP_NOT_FOUND;
    for (size_t i = 0; i < listing.count && status == MCOMP_OK; i++)
        if (name_tables_add(tables, &listing.region[i].entry, &err) != MCOMP_OK)
            status = region_set_error(&call, &err);
    region_listing_free(&listing);
    return status;
}

void partial_restore_protect_users(struct restore_plan *plan, const struct config *config)
{
    static const struct placement_rights rights = {writers_may_write, are_equal};
    plan->rights = config->security.on ? &rights : NULL;
    plan->load_table = rights_use_patterns() ? load_table : NULL;
}

bool partial_restore_rebuilds_directory(const struct config *config, uint32_t node)
{
    return node == config->nodes - 1 && config_node_count(config) > 1 &&
           (config->migration != CONFIG_MIGRATION_OFF || rights_use_patterns());
}

enum mcomp_status partial_restore_check_old_data(const struct config *config, const char *source, struct err *err)
{
    if (config_node_count(config) == 1 || !rights_use_patterns())
        return MCOMP_OK;
    return err_set(
        err, MCOMP_FAILED_PRECONDITION,
        "%s may have one user's data where another user has a region now: choose 'snapshot', 'rewind' or 'empty', "
        "or remove all names and read_names from mcomp.cfg until you have recovered and checked the regions",
        source);
}
