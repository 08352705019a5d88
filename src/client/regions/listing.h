/* SPDX-License-Identifier: Apache-2.0 */
/** The caller's side of ListRegions, with which a server fetches the directory entries of a node's memory.
 *  Needs a node's certificate or, with `cached`, the right to restore. */
#ifndef CLIENT_REGIONS_LISTING_H
#define CLIENT_REGIONS_LISTING_H

#include "core/regions/format.h"
#include "mcomp.h"

struct listed_region {
    struct region_entry entry;
    bool grants_rights; /* the entry is in use, overlaps no other, and matches a pattern at the directory's node */
};

/** The undamaged entries whose memory is at least partly on one node, in the order of their slots. */
struct region_listing {
    uint64_t version;             /* never 0 */
    bool is_unchanged;            /* `version` is the one that the caller knew, and `region` is empty */
    bool has_parts;               /* it also has the other parts of the node's dictionaries */
    uint32_t directory_slots;     /* 0 if there is no directory */
    struct listed_region *region; /* owned */
    size_t count;
};

struct region_listing_query {
    uint32_t node;              /* whose entries are wanted */
    uint64_t known_version;     /* or 0 */
    const _Atomic bool *cancel; /* another thread may set this to make the fetch fail with CANCELLED; or NULL */
    bool with_parts;            /* as in ListRegions */
    bool cached; /* ask that node for its own name table, instead of the directory's node for the current entries */
};

/** Fetches a consistent listing. Owns: on OK the caller calls region_listing_free().
 *  Errors: NOT_FOUND if `cached` is set and the node has no table; FAILED_PRECONDITION while the directory's node is
 *  lost or being restored; those of the connection. */
MUST_CHECK enum mcomp_status region_listing_fetch(struct mcomp *grid, const struct region_listing_query *query,
                                                  struct region_listing *listing, uint32_t timeout_ms,
                                                  struct mcomp_error *error);
void region_listing_free(struct region_listing *listing);

/** Waits until a node has fetched its name table again. Ignores errors. */
void region_listing_refresh(struct mcomp *grid, uint32_t node, uint32_t timeout_ms);

#endif
