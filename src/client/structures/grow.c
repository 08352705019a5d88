/* SPDX-License-Identifier: Apache-2.0 */
/** Grows a dictionary or job queue. When a node reports that a part is full, the client enlarges that part's region and
 *  looks the structure up again. A node that migrates reports this only if the part is already longer, or if it has
 *  found no space; the attempt then yields the reason. */
#include <string.h>

#include "base/units.h"
#include "client/regions/directory_access.h"
#include "client/regions/region_io.h"
#include "client/structures/open.h"

/** Enlarges the region of a part that was full at `length`, unless another client has already done so. */
static enum mcomp_status grow_part(const struct mcomp_dict *dict, uint32_t number, uint64_t length,
                                   uint64_t deadline_ns, struct mcomp_error *error)
{
    const struct region_call call = {.error = error};
    char size[UNITS_TEXT_BYTES], name[MCOMP_REGION_NAME_BYTES];
    struct mcomp_error grow_error;
    struct mcomp_region *region;
    struct err err;
    if (region_format_part_name(dict->region, number, name, &err) != MCOMP_OK)
        return region_set_error(&call, &err);
    if (mcomp_region_grow(dict->grid, name, dict_grown_length(length), region_io_remaining_ms(deadline_ns),
                          &grow_error) == MCOMP_OK)
        return MCOMP_OK;
    enum mcomp_status status = mcomp_region_open(dict->grid, name, &region, region_io_remaining_ms(deadline_ns), error);
    if (status != MCOMP_OK)
        return status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
    uint64_t now = mcomp_region_info(region)->bytes;
    mcomp_region_close(region);
    if (now != length)
        return MCOMP_OK;
    bool is_transient = grow_error.status == MCOMP_DEADLINE_EXCEEDED || grow_error.status == MCOMP_UNAVAILABLE;
    (void)err_set(&err, is_transient ? grow_error.status : MCOMP_RESOURCE_EXHAUSTED,
                  "%s is full, and its region %s of %s cannot grow: %.300s", strchr(dict->region, '/') + 1, name,
                  units_format_bytes(length, size), grow_error.text);
    return region_set_error(&call, &err);
}

enum mcomp_status mcomp_dict_refresh(struct mcomp_dict *dict, uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t deadline_ns = region_io_deadline_ns(dict->grid, timeout_ms), length;
    struct open_part_args args = {0};
    struct mcomp_error local_error;
    uint32_t number;
    error = error ? error : &local_error;
    if (!location_is_stale(&dict->location, NULL))
        return MCOMP_OK;
    enum mcomp_status status = MCOMP_OK;
    while (status == MCOMP_OK && location_pop_full_part(&dict->location, &number, &length))
        status = grow_part(dict, number, length, deadline_ns, error);
    return status == MCOMP_OK ? structure_locate(dict, &args, region_io_remaining_ms(deadline_ns), error) : status;
}

enum mcomp_status structure_prepare_retry(struct mcomp_dict *dict, uint64_t deadline_ns, struct mcomp_error *error)
{
    enum mcomp_status status = region_io_check_retry(deadline_ns, STRUCTURE_KEPT_MOVING, error);
    return status == MCOMP_OK ? mcomp_dict_refresh(dict, region_io_remaining_ms(deadline_ns), error) : status;
}
