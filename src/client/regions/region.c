/* SPDX-License-Identifier: Apache-2.0 */
/** Opens, lists and refreshes regions. */
#include <inttypes.h>
#include <stdlib.h>

#include "base/limits.h"
#include "base/name.h"
#include "client/handle.h"
#include "client/regions/epochs.h"
#include "client/regions/handle.h"
#include "client/regions/look_up.h"
#include "client/regions/remote.h"

/** Fills in the context for transactions on the region, including the nodes that it spans. */
static void init_txn_context(struct mcomp_region *region)
{
    uint64_t segment = mcomp_segment_size(region->grid);
    region->items =
        (struct region_txn_context){.region = region,
                                    .address = mcomp_region_address,
                                    .confirm = region_confirm_node,
                                    .epochs = region->epochs,
                                    .first = (uint32_t)(region->info.address / segment),
                                    .last = (uint32_t)((region->info.address + region->info.bytes - 1) / segment)};
}

enum mcomp_status region_new_handle(const struct region_call *call, const struct region_entry *entry,
                                    struct mcomp_region **region)
{
    struct err err;
    if (!region)
        return MCOMP_OK;
    enum mcomp_status status = region_check_reachable(call, entry);
    if (status != MCOMP_OK)
        return status;
    /* Nodes may join while the handle is open. */
    *region = calloc(1, sizeof **region + GRID_NODES_MAX * sizeof *(*region)->epochs);
    if (!*region) {
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        return region_set_error(call, &err);
    }
    (*region)->grid = call->grid;
    (*region)->info = entry->info;
    (*region)->bytes = entry->info.bytes;
    (*region)->range_of_keys = entry->range;
    (*region)->slot = entry->slot;
    region_entry_encode(entry, (*region)->entry);
    init_txn_context(*region);
    return MCOMP_OK;
}

/** Looks `query` up, and finds the entry of `name` in the result. `is_cached` may be NULL. */
static enum mcomp_status find_entry(const struct region_call *call, const char *query, uint32_t fallback,
                                    const char *name, struct region_entry *entry, bool *is_cached)
{
    char canonical[MCOMP_REGION_NAME_BYTES];
    struct region_matches matches;
    const struct region_entry *found;
    struct err err;
    if (region_parse_name(name, canonical, &err) != MCOMP_OK)
        return region_set_error(call, &err);
    enum mcomp_status status = region_look_up(call, query, fallback, &matches);
    if (status != MCOMP_OK)
        return status;
    if (region_lookup(&matches.directory, canonical, &found, &err) == MCOMP_OK)
        *entry = *found;
    else
        status = region_set_error(call, &err);
    if (is_cached)
        *is_cached = matches.is_cached;
    region_directory_free(&matches.directory);
    return status;
}

enum mcomp_status region_read_entry(const struct region_call *call, const char *name, struct region_entry *entry)
{
    return find_entry(call, name, MCOMP_NO_NODE, name, entry, NULL);
}

enum mcomp_status region_read_entry_anywhere(const struct region_call *call, const char *name,
                                             struct region_entry *entry)
{
    return find_entry(call, name, REGION_ANY_NODE, name, entry, NULL);
}

enum mcomp_status region_confirm_in_directory(const struct region_call *call, const struct mcomp_region_info *info)
{
    struct region_entry entry;
    enum mcomp_status status = region_read_entry(call, info->name, &entry);
    if (status == MCOMP_NOT_FOUND || (status == MCOMP_OK && !region_is_same(&entry.info, info)))
        return error_set(call->error, MCOMP_ABORTED, 0, MCOMP_NO_NODE, "region %s was dropped or moved", info->name);
    return status;
}

enum mcomp_status region_explain_denial(const struct region_call *call, const struct mcomp_region_info *info)
{
    struct mcomp_error ignored;
    const struct region_call lookup = {.grid = call->grid, .timeout_ms = call->timeout_ms, .error = &ignored};
    struct region_entry now;
    enum mcomp_status status = region_read_entry(&lookup, info->name, &now);
    if (status == MCOMP_NOT_FOUND ||
        (status == MCOMP_OK && (!region_is_same(&now.info, info) || now.info.bytes < info->bytes)))
        return error_set(call->error, MCOMP_ABORTED, 0, MCOMP_NO_NODE, "region %s has shrunk, moved or been dropped",
                         info->name);
    return MCOMP_PERMISSION_DENIED;
}

enum mcomp_status region_explain_missing(const struct region_call *call, const char *name)
{
    const struct mcomp_error missing = *call->error;
    struct region_entry ignored;
    if (find_entry(call, "", MCOMP_NO_NODE, name, &ignored, NULL) != MCOMP_NOT_FOUND)
        *call->error = missing;
    return region_remote_confirm_missing(call, name);
}

enum mcomp_status region_open_visible(const struct region_call *call, const char *name, struct mcomp_region **region)
{
    struct region_entry entry = {0};
    enum mcomp_status status = region_read_entry(call, name, &entry);
    return status == MCOMP_OK ? region_new_handle(call, &entry, region) : status;
}

enum mcomp_status mcomp_region_open(struct mcomp *grid, const char *name, struct mcomp_region **region,
                                    uint32_t timeout_ms, struct mcomp_error *error)
{
    if (!name)
        return error_null(error, "the name");
    char stored[MCOMP_REGION_NAME_BYTES];
    name = name_encode_if_valid(name, stored);
    struct mcomp_error local_error;
    struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = error ? error : &local_error};
    struct region_entry entry = {0};
    bool is_cached = false;
    enum mcomp_status status = find_entry(&call, name, REGION_ANY_NODE, name, &entry, &is_cached);
    if (status == MCOMP_OK)
        status = region_new_handle(&call, &entry, region);
    if (status == MCOMP_OK && region)
        (*region)->is_cached = is_cached;
    return status == MCOMP_NOT_FOUND ? region_explain_missing(&call, name) : status;
}

void mcomp_region_close(struct mcomp_region *region)
{
    if (region)
        region_range_free(region->range);
    free(region);
}

const struct mcomp_region_info *mcomp_region_info(const struct mcomp_region *region)
{
    return &region->info;
}

enum mcomp_status mcomp_region_list(struct mcomp *grid, struct mcomp_region_info *list, size_t capacity, size_t *total,
                                    uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_error local_error;
    struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = error ? error : &local_error};
    struct region_matches matches;
    *total = 0;
    enum mcomp_status status = region_look_up(&call, "", MCOMP_NO_NODE, &matches);
    struct region_directory directory = matches.directory;
    if (status != MCOMP_OK)
        return status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
    for (size_t i = 0; i < directory.count; i++) {
        if (directory.entries[i].state != REGION_IN_USE)
            continue;
        if (*total < capacity)
            list[*total] = directory.entries[i].info;
        (*total)++;
    }
    region_directory_free(&directory);
    return MCOMP_OK;
}

enum mcomp_status mcomp_region_refresh(struct mcomp_region *region, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_error local_error;
    struct region_call call = {.grid = region->grid, .timeout_ms = timeout_ms, .error = error ? error : &local_error};
    struct region_matches matches;
    enum mcomp_status status = region_look_up(&call, region->info.name, MCOMP_NO_NODE, &matches);
    struct region_directory directory = matches.directory;
    if (status != MCOMP_OK)
        return status;
    const struct region_entry *entry = region_find(&directory, region->info.name);
    bool exists = entry && entry->info.id == region->info.id && entry->info.created_ns == region->info.created_ns;
    status = exists ? region_check_reachable(&call, entry) : MCOMP_OK;
    if (exists && status == MCOMP_OK) {
        region->info = entry->info;
        region->bytes = entry->info.bytes;
        init_txn_context(region);
    }
    region_directory_free(&directory);
    if (exists)
        return status;
    struct err err;
    (void)err_set(&err, MCOMP_NOT_FOUND, "region %s was dropped%s", region->info.name,
                  entry ? "; there is another of that name: open it" : "");
    (void)region_set_error(&call, &err);
    return region_remote_confirm_missing(&call, region->info.name);
}

enum mcomp_status mcomp_region_address(const struct mcomp_region *region, uint64_t offset, uint64_t length,
                                       uint64_t *address, struct mcomp_error *error)
{
    const struct mcomp_region_info *info = &region->info;
    uint64_t bytes = atomic_load_explicit(&region->bytes, memory_order_relaxed);
    if (offset <= bytes && length <= bytes - offset) {
        *address = info->address + offset;
        return MCOMP_OK;
    }
    struct mcomp_error local_error;
    struct region_call call = {.error = error ? error : &local_error};
    struct err err;
    (void)err_set(&err, MCOMP_OUT_OF_RANGE,
                  "%" PRIu64 " bytes from byte %" PRIu64 " on are not within region %s, which has %" PRIu64 " bytes",
                  length, offset, info->name, bytes);
    return region_set_error(&call, &err);
}
