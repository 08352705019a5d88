/* SPDX-License-Identifier: Apache-2.0 */
#ifndef CLIENT_REGIONS_HANDLE_H
#define CLIENT_REGIONS_HANDLE_H

#include "client/regions/directory_access.h"
#include "client/regions/region_io.h"

struct region_range;

struct mcomp_region {
    struct mcomp *grid;         /* borrowed */
    struct region_range *range; /* owned; set only for an unnamed range (range.h), which has no directory entry */
    struct mcomp_region_info info;
    _Atomic uint64_t bytes;          /* current size; less than info.bytes if an older snapshot was restored */
    struct hash_range range_of_keys; /* for a part of a split dictionary: its hash range at the time of opening */
    bool is_cached;                  /* mcomp_region_open() got the entry from another node than the directory's */
    uint32_t slot;                   /* index of its directory slot */
    /* encoded directory entry at the time of opening; transactions compare against it by pointer, so it must not
     * change */
    uint8_t entry[REGION_ENTRY_BYTES];
    struct region_txn_context items; /* context for transactions that use offsets */
    struct region_epoch epochs[];    /* per node: the epoch in which the region was last verified */
};

/** Allocates a handle for a directory entry. Does nothing if `region` is NULL. Errors: RESOURCE_EXHAUSTED; those of
 *  region_check_reachable(). */
MUST_CHECK enum mcomp_status region_new_handle(const struct region_call *call, const struct region_entry *entry,
                                               struct mcomp_region **region);

/** Returns true if both describe the same region, and not a later one that reuses its name or id. */
bool region_is_same(const struct mcomp_region_info *a, const struct mcomp_region_info *b);

/** Checks that no new region overlaps an unnamed range. Errors: NOT_FOUND if one does; those of the connection. */
MUST_CHECK enum mcomp_status region_range_check(struct region_range *range, const struct region_call *call,
                                                const struct mcomp_region_info *info);
/** Frees the state of an unnamed range. Accepts NULL. */
void region_range_free(struct region_range *range);

#endif
