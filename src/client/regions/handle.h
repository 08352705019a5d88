/* SPDX-License-Identifier: Apache-2.0 */
#ifndef CLIENT_REGIONS_HANDLE_H
#define CLIENT_REGIONS_HANDLE_H

#include "client/regions/directory_access.h"
#include "client/regions/region_io.h"

struct region_range;

struct mcomp_region {
    struct mcomp *grid; /* borrowed */
    struct region_range *range; /* owned; NULL: it has a name, and an entry in the directory */
    struct mcomp_region_info info;
    _Atomic uint64_t bytes;      /* fewer than those of info if an older snapshot was restored, in which it is shorter */
    uint32_t place;              /* of its entry in the directory */
    uint8_t entry[REGION_ENTRY_BYTES]; /* as it was when the handle was made; for fences, whose bytes have to stay */
    struct region_items items;   /* for transactions that have offsets */
    struct region_epoch epochs[]; /* by node: when the directory was seen to have the region */
};

/** A handle for the entry; region NULL: nobody wants one. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status region_hand_out(const struct region_call *call, const struct region_entry *entry, struct mcomp_region **region);

/** The same region, and not another one that has got its name, or its id. */
bool region_is_same(const struct mcomp_region_info *a, const struct mcomp_region_info *b);

/** See whether no other region has got bytes of the range. Errors: NOT_FOUND: one has; those of the connection. */
MUST_CHECK enum mcomp_status region_range_look(struct region_range *range, const struct region_call *call, const struct mcomp_region_info *info);
/** NULL is allowed. */
void region_range_free(struct region_range *range);

#endif
