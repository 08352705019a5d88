/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/lock_place.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/name.h"
#include "base/units.h"
#include "client/handle.h"
#include "client/regions/directory_access.h"
#include "client/regions/strict_names.h"
#include "core/regions/lock_table.h"
#include "mcomp_lock.h"

#define WORD_BYTES 8u
#define OPEN_ATTEMPTS 8u /* limits how often other clients may create and drop the region in between */

/** Opens a lock's region, or creates it on the node that holds the directory. If that node loses its memory, the lock
 *  and its name then vanish together; on another node, the old lock could still be held when a client recreates the
 *  name. A new region has only LOCK_REGION_BYTES, so a larger offset requires an existing one. Does not use `or_open`,
 *  which may ask other nodes than the directory's. Errors: ALREADY_EXISTS if another client has just created it;
 *  with `checks_zero`, INVALID_ARGUMENT unless a program has created the region for its own use. */
static enum mcomp_status open_lock_region(const struct region_call *call, const char *name, uint64_t offset,
                                          bool checks_zero, struct mcomp_region **region)
{
    struct mcomp_region_options options = {.on_node = 1, .node = mcomp_nodes(call->grid) - 1};
    enum mcomp_status status = region_open_visible(call, name, region);
    if (checks_zero &&
        (status == MCOMP_OK ? region_is_named_lock(mcomp_region_info(*region)) : status == MCOMP_NOT_FOUND)) {
        if (status == MCOMP_OK)
            mcomp_region_close(*region);
        return error_set(call->error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                         "%s+0 is the lock %s: omit +0, or add text after it", name, name);
    }
    if (status != MCOMP_NOT_FOUND)
        return status;
    if (offset > LOCK_REGION_BYTES - WORD_BYTES)
        return region_explain_missing(call, name);
    status = region_create_stored(call->grid, name, LOCK_REGION_BYTES, &options, region, call->timeout_ms, call->error);
    options = (struct mcomp_region_options){.alignment = LOCK_FALLBACK_ALIGNMENT};
    if (status == MCOMP_RESOURCE_EXHAUSTED || status == MCOMP_PERMISSION_DENIED)
        status =
            region_create_stored(call->grid, name, LOCK_REGION_BYTES, &options, region, call->timeout_ms, call->error);
    return status;
}

/** Checks that the region was created for a lock. Other data is overwritten only if the caller gives an explicit
 *  offset. */
static enum mcomp_status check_is_lock_region(const struct mcomp_region_info *info, struct err *err)
{
    if (region_is_named_lock(info))
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT,
                   "region %s does not hold a lock: name the lock %s.lock, or write %s+0 if it may take the "
                   "first %u bytes",
                   info->name, info->name, info->name, WORD_BYTES);
}

enum mcomp_status mcomp_lock_find(struct mcomp *grid, const char *location, uint64_t *address, uint32_t timeout_ms,
                                  struct mcomp_error *error)
{
    if (!location)
        return error_null(error, "the name");
    enum mcomp_status status = strict_names_check(grid, location, NAME_OF_LOCK_OR_ADDRESS, error);
    return status == MCOMP_OK ? lock_place_find(grid, location, !grid->skips_name_checks, address, timeout_ms, error)
                              : status;
}

enum mcomp_status lock_place_find(struct mcomp *grid, const char *location, bool checks_names, uint64_t *address,
                                  uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_error local_error;
    struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = error ? error : &local_error};
    char name[MCOMP_FULL_NAME_BYTES + 1]; /* one extra byte, so that an overlong name is still rejected later */
    struct mcomp_region *region;
    struct err err;
    char stored[MCOMP_REGION_NAME_BYTES];
    bool is_number = name_is_address(location);
    location = is_number ? location : name_encode_lock(location, stored);
    size_t name_bytes = strcspn(location, "+");
    uint64_t offset = 0;
    enum mcomp_status status = MCOMP_OK;
    if (is_number || location[name_bytes])
        status = units_parse_bytes(is_number ? location : location + name_bytes + 1, &offset, &err);
    if (status == MCOMP_OK && offset % WORD_BYTES)
        status = err_set(&err, MCOMP_INVALID_ARGUMENT, "a lock cannot be at %s: its address must be a multiple of %u",
                         location, WORD_BYTES);
    if (status != MCOMP_OK)
        return region_set_error(&call, &err);
    *address = offset;
    if (is_number)
        return MCOMP_OK;
    snprintf(name, sizeof name, "%.*s", (int)(name_bytes < sizeof name ? name_bytes : sizeof name - 1), location);
    status = MCOMP_ALREADY_EXISTS;
    for (unsigned attempt = 0; attempt < OPEN_ATTEMPTS && status == MCOMP_ALREADY_EXISTS; attempt++)
        status = open_lock_region(&call, name, offset, checks_names && location[name_bytes] && offset == 0, &region);
    if (status != MCOMP_OK)
        return status;
    status = location[name_bytes] ? MCOMP_OK : check_is_lock_region(mcomp_region_info(region), &err);
    status = status == MCOMP_OK ? mcomp_region_address(region, offset, WORD_BYTES, address, error)
                                : region_set_error(&call, &err);
    mcomp_region_close(region);
    return status;
}
