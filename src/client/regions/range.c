/* SPDX-License-Identifier: Apache-2.0 */
/** Handles for unnamed address ranges, which detect when a new region overlaps them. */
#include "client/regions/range.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "client/regions/handle.h"

struct region_range {
    pthread_mutex_t lock;
    bool has_known;
    struct region_directory known; /* owned; the directory as first read. Regions in it may overlap the range */
};

enum mcomp_status region_open_range(struct mcomp *grid, uint64_t address, uint64_t bytes, struct mcomp_region **region,
                                    struct mcomp_error *error)
{
    struct region_call call = {.grid = grid, .error = error};
    struct region_entry entry = {.info = {.address = address, .bytes = bytes}};
    struct region_range *range = calloc(1, sizeof *range);
    if (!range) {
        struct err err;
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        return region_set_error(&call, &err);
    }
    enum mcomp_status status = region_new_handle(&call, &entry, region);
    if (status != MCOMP_OK) {
        free(range);
        return status;
    }
    pthread_mutex_init(&range->lock, NULL);
    (*region)->range = range;
    return MCOMP_OK;
}

void region_range_free(struct region_range *range)
{
    if (!range)
        return;
    region_directory_free(&range->known);
    pthread_mutex_destroy(&range->lock);
    free(range);
}

static bool overlaps(const struct mcomp_region_info *region, const struct mcomp_region_info *range)
{
    return region->address < range->address + range->bytes && range->address < region->address + region->bytes;
}

/** Returns true if an in-place region covers the whole range. The directory's own bytes are ignored, since no region
 *  can cover them. */
static bool covers_range(const struct region_directory *directory, const struct mcomp_region_info *region,
                         const struct mcomp_region_info *range)
{
    uint64_t end = range->address + range->bytes,
             limit = region_area(directory, range->address >= directory->grid_bytes).to;
    return region->in_place && region->address <= range->address && MIN(end, limit) <= region->address + region->bytes;
}

static bool is_tolerated(const struct region_directory *known, const struct mcomp_region_info *region,
                         const struct mcomp_region_info *range)
{
    for (size_t i = 0; i < known->count; i++) {
        const struct mcomp_region_info *other = &known->entries[i].info;
        if (known->entries[i].state == REGION_IN_USE && region_is_same(other, region) && overlaps(other, range))
            return true;
    }
    return false;
}

/** Returns the first region that overlaps the range and was created after the range's first use, or NULL. */
static const struct mcomp_region_info *find_conflicting_region(const struct region_directory *known,
                                                               const struct region_directory *now,
                                                               const struct mcomp_region_info *range)
{
    for (size_t i = 0; i < now->count; i++) {
        const struct mcomp_region_info *region = &now->entries[i].info;
        if (now->entries[i].state == REGION_IN_USE && overlaps(region, range) && !covers_range(now, region, range) &&
            !is_tolerated(known, region, range))
            return region;
    }
    return NULL;
}

/** Returns true if reading the directory may succeed later. Other errors are permanent: it is missing, corrupt, or not
 *  readable by this user. */
static bool is_transient(enum mcomp_status status)
{
    return status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED || status == MCOMP_RESOURCE_EXHAUSTED ||
           status == MCOMP_CANCELLED;
}

enum mcomp_status region_range_check(struct region_range *range, const struct region_call *call,
                                     const struct mcomp_region_info *info)
{
    struct region_directory now = {0};
    struct err err;
    enum mcomp_status status = region_load_directory(call, &now);
    pthread_mutex_lock(&range->lock);
    if (is_transient(status)) {
        status = range->has_known ? status : MCOMP_OK;
    } else if (!range->has_known) {
        range->known = now;
        range->has_known = true;
        now = (struct region_directory){0};
        status = MCOMP_OK;
    } else {
        const struct mcomp_region_info *intruder = find_conflicting_region(&range->known, &now, info);
        status = MCOMP_OK;
        if (intruder) {
            (void)err_set(&err, MCOMP_NOT_FOUND,
                          "region %s has some of these bytes now: it was created there, or a snapshot was restored",
                          intruder->name);
            status = region_set_error(call, &err);
        }
    }
    pthread_mutex_unlock(&range->lock);
    region_directory_free(&now);
    return status;
}
