/* SPDX-License-Identifier: Apache-2.0 */
#include "server/locks/table_setup.h"

#include <stdlib.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "client/regions/reclaim.h"
#include "core/regions/lock_table.h"

#define RECLAIM_WAIT_NS UINT64_C(2000000000)
#define TABLE_BYTES_MAX (4u << 20)
/* The table takes this fraction of a segment, but at least as much as a new directory. */
#define SEGMENT_DIVISOR 128u

struct setup {
    const struct region_runner *runner;
    struct region_span allowed; /* The table must be within these addresses. */
    struct region_spans excluded;
};

/** Keeps the table out of users' ranges, through which they could read and change all locks. */
static enum mcomp_status admit(void *arg, const struct region_directory *directory UNUSED,
                               const struct region_entry *old UNUSED, const struct region_entry *changed UNUSED,
                               struct region_limits *limits, struct err *err)
{
    struct setup *setup = arg;
    const struct rights rights = {.config = rights_acquire_config()};
    const struct region_grant grant = {
        .rights = &rights, .total_bytes = config_total_bytes(setup->runner->config), .basis = REGION_BY_TRUST};
    setup->excluded.count = 0;
    region_rules_add_span(&setup->excluded, 0, setup->allowed.from);
    region_rules_add_span(&setup->excluded, setup->allowed.to, INT64_MAX);
    if (rights.config)
        region_rules_add_foreign_ranges(&setup->excluded, &grant, NULL);
    rights_release_config(rights.config);
    limits->excluded = setup->excluded.item;
    limits->excluded_count = setup->excluded.count;
    return setup->excluded.is_incomplete ? err_set(err, MCOMP_UNAVAILABLE, "the node is out of memory") : MCOMP_OK;
}

static enum mcomp_status check_progress(void *arg, uint64_t address, uint64_t bytes, struct err *err)
{
    const struct region_runner *runner = ((struct setup *)arg)->runner;
    return runner->check_progress(runner->arg, address, bytes, err);
}

static enum mcomp_status create_table(const struct region_call *call, uint64_t bytes)
{
    const uint64_t cells = bytes / LOCK_CELL_BYTES;
    const struct region_key key = {.name = LOCK_TABLE_NAME, .created_ns = clock_utc_ns()};
    const struct mcomp_region_options options = {.alignment = REGION_PAGE_BYTES,
                                                 .on_node = 1,
                                                 .node = mcomp_nodes(call->grid) - 1,
                                                 .type = LOCK_TABLE_TYPE,
                                                 .shape = &cells,
                                                 .dimensions = 1};
    struct region_entry entry;
    return region_create_for_user(call, &key, bytes, &options, NULL, &entry);
}

/** Tries the memory just below the directory first, since the table never moves and would split the free memory. */
static enum mcomp_status place_table(const struct region_call *call, struct setup *setup,
                                     const struct region_directory *directory)
{
    uint32_t slots = region_configured_slots(directory->segment_bytes, setup->runner->config->max_regions);
    uint64_t start = region_directory_start(directory), least = directory_bytes_for(directory->segment_bytes);
    uint64_t end = slots > directory->header.slots ? directory->grid_bytes - region_directory_bytes(slots) : start;
    uint64_t bytes = directory->segment_bytes / SEGMENT_DIVISOR / REGION_PAGE_BYTES * REGION_PAGE_BYTES;
    bytes = bytes < least ? least : MIN(bytes, TABLE_BYTES_MAX);
    setup->allowed = (struct region_span){end > bytes ? end - bytes : 0, end};
    enum mcomp_status status = create_table(call, bytes);
    setup->allowed = (struct region_span){0, start};
    if (status == MCOMP_RESOURCE_EXHAUSTED)
        status = create_table(call, bytes);
    if (status != MCOMP_RESOURCE_EXHAUSTED)
        return status;
    struct reclaim reclaim = {.grid = call->grid, .nodes = mcomp_nodes(call->grid)};
    reclaim_start(&reclaim, (struct reclaim_options){.node = reclaim.nodes - 1, .gap_bytes = bytes});
    (void)reclaim_wait(&reclaim, clock_mono_ns() + RECLAIM_WAIT_NS);
    status = create_table(call, bytes);
    if (status == MCOMP_RESOURCE_EXHAUSTED && bytes > least)
        status = create_table(call, least);
    /* Even a small table keeps released names out of the directory. It leaves a page for the placeholder. */
    setup->allowed.to = start > REGION_PAGE_BYTES ? start - REGION_PAGE_BYTES : 0;
    for (uint64_t pages = least / REGION_PAGE_BYTES / 2; pages > 0 && status == MCOMP_RESOURCE_EXHAUSTED; pages /= 2)
        status = create_table(call, pages * REGION_PAGE_BYTES);
    return status;
}

enum mcomp_status lock_table_set_up(const struct region_runner *runner, struct mcomp_error *error)
{
    struct setup setup = {.runner = runner};
    const struct region_policy policy = {admit, check_progress, &setup};
    const struct region_call call = {.grid = runner->grid,
                                     .timeout_ms = runner->timeout_ms,
                                     .error = error,
                                     .policy = &policy,
                                     .cache = &runner->cache};
    struct region_directory directory;
    enum mcomp_status status = region_load_or_create_directory(&call, &directory);
    if (status != MCOMP_OK)
        return status;
    const struct region_entry *old = region_find(&directory, LOCK_TABLE_NAME);
    if (old && region_is_lock_table(&old->info) &&
        old->info.address / directory.segment_bytes != runner->config->nodes - 1)
        status = region_drop_for_user(&call, &(struct region_key){LOCK_TABLE_NAME, old->info.id, old->info.created_ns},
                                      NULL, false);
    if (status == MCOMP_OK)
        status = place_table(&call, &setup, &directory);
    region_directory_free(&directory);
    free(setup.excluded.item);
    return status;
}
