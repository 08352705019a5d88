/* SPDX-License-Identifier: Apache-2.0 */
/** Locks with names. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/units.h"
#include "client/regions/directory_access.h"
#include "mcomp_lock.h"

#define LOCK_BYTES 64u /* of its region: a whole line, so that no transaction meets it by chance */
#define WORD_BYTES 8u

/** Open the region, or create it on the node that has its name: if that node loses its memory, the lock is lost with the name. Elsewhere it would still be held
 *  when another client creates one of this name. A new region is only as long as a lock's own, so an offset beyond that means one that should exist. */
static enum mcomp_status find_region(struct mcomp *grid, const char *name, uint64_t offset, struct mcomp_region **region, uint32_t timeout_ms,
                                     struct mcomp_error *error)
{
    struct mcomp_region_options options = {.or_open = 1, .on_node = 1, .node = mcomp_nodes(grid) - 1};
    enum mcomp_status status = mcomp_region_open(grid, name, region, timeout_ms, error);
    if (status == MCOMP_NOT_FOUND && offset <= LOCK_BYTES - WORD_BYTES)
        status = mcomp_region_create(grid, name, LOCK_BYTES, &options, region, timeout_ms, error);
    options.on_node = 0;
    bool is_full = status == MCOMP_RESOURCE_EXHAUSTED || status == MCOMP_PERMISSION_DENIED;
    return is_full ? mcomp_region_create(grid, name, LOCK_BYTES, &options, region, timeout_ms, error) : status;
}

/** What lies in a region that is not a lock's own is to be overwritten only where the caller says so. */
static enum mcomp_status check_own(const struct mcomp_region_info *info, struct err *err)
{
    if (info->bytes == LOCK_BYTES && info->type[0] == 0)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "region %s does not hold a lock: name the lock %s.lock, or write %s+0 if it may take the "
                   "first %u bytes", info->name, info->name, info->name, WORD_BYTES);
}

enum mcomp_status mcomp_lock_find(struct mcomp *grid, const char *place, uint64_t *address, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_error own;
    struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = error ? error : &own};
    char name[MCOMP_REGION_NAME_BYTES + 1]; /* of one that is too long enough for others to see it */
    struct mcomp_region *region;
    struct err err;
    size_t name_bytes = strcspn(place, "+");
    uint64_t offset = 0;
    bool is_number = !((place[0] >= 'a' && place[0] <= 'z') || (place[0] >= 'A' && place[0] <= 'Z'));
    enum mcomp_status status = MCOMP_OK;
    if (is_number || place[name_bytes])
        status = units_parse_bytes(is_number ? place : place + name_bytes + 1, &offset, &err);
    if (status == MCOMP_OK && offset % WORD_BYTES)
        status = err_set(&err, MCOMP_INVALID_ARGUMENT, "a lock cannot be at %s: its address must be a multiple of %u", place, WORD_BYTES);
    if (status != MCOMP_OK)
        return region_fail(&call, &err);
    *address = offset;
    if (is_number)
        return MCOMP_OK;
    snprintf(name, sizeof name, "%.*s", (int)(name_bytes < sizeof name ? name_bytes : sizeof name - 1), place);
    status = find_region(grid, name, offset, &region, timeout_ms, error);
    if (status != MCOMP_OK)
        return status;
    status = place[name_bytes] ? MCOMP_OK : check_own(mcomp_region_info(region), &err);
    status = status == MCOMP_OK ? mcomp_region_address(region, offset, WORD_BYTES, address, error) : region_fail(&call, &err);
    mcomp_region_close(region);
    return status;
}
