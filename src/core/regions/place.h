/* SPDX-License-Identifier: Apache-2.0 */
/** Chooses the address of a new region. No I/O. */
#ifndef CORE_REGIONS_PLACE_H
#define CORE_REGIONS_PLACE_H

#include "base/minmax.h"
#include "core/regions/directory.h"

/** An address range that is in use without belonging to a region. */
struct region_span {
    uint64_t from, to;
};

struct region_spec {
    uint64_t bytes, alignment; /* the alignment is a power of 2 */
    uint32_t node;             /* required node, or MCOMP_NO_NODE for any (the region may then span nodes) */
};

/** Returns the addresses that regions may have: on the initial nodes, or with `added` on the added nodes. No region
 *  extends from one to the other. */
struct region_span region_area(const struct region_directory *directory, bool added);

/** Returns the addresses that regions may have on one node. */
struct region_span region_node_area(const struct region_directory *directory, uint32_t node);

/** Returns the number of bytes in region_node_area() that belong to no region. */
uint64_t region_free_bytes(const struct region_directory *directory, uint32_t node);

/** Returns the length that the directory takes at the end of its node, and would need on the last added node. */
uint64_t region_directory_reserve(const struct region_directory *directory);

/** Returns the lowest aligned address in [from, to) at which the region overlaps no entry and no `used` range, or
 *  UINT64_MAX. Ignores spec->node. Takes linear time if both lists are sorted. */
uint64_t region_first_fit(const struct region_directory *directory, const struct region_spec *spec,
                          const struct region_span *used, size_t used_count, uint64_t from, uint64_t to);

/** Returns the first address from `address` on that is followed by `bytes` outside all regions, rounded up to the
 *  alignment, which is a power of 2. It may be beyond the grid. */
static inline uint64_t region_skip_occupied(const struct region_directory *directory, uint64_t address, uint64_t bytes,
                                            uint64_t alignment)
{
    const struct region_spec spec = {bytes, alignment, MCOMP_NO_NODE};
    uint64_t at = region_first_fit(directory, &spec, NULL, 0, address, INT64_MAX);
    return MIN(at, INT64_MAX);
}

/** Finds the lowest address at which the region fits on a single node. If there is none and no node was requested,
 *  finds the lowest address overall. Tries both on the initial nodes first, and then on the added ones. Avoids existing
 *  regions, dropped regions that are not yet zeroed, and the `used` ranges (in any order). Returns false if there is no
 *  space. */
bool region_choose_address(const struct region_directory *directory, const struct region_spec *spec,
                           const struct region_span *used, size_t used_count, uint64_t *address);

/** Returns the initial node that is tried first for a part of a structure. It follows from the part number and a hash
 *  of the stored name without its prefix, as in all clients. Structures with the same name thus share a node, and a
 *  transaction on them involves only that node. */
uint32_t region_preferred_node(const char *part_name, uint32_t nodes);

/** Returns the first live or dropped region other than `self` that overlaps [from, to), or NULL. */
const struct region_entry *region_find_overlap(const struct region_directory *directory, uint64_t from, uint64_t to,
                                               const struct region_entry *self);

/** Returns the untried node with the most free bytes, or MCOMP_NO_NODE. */
uint32_t region_emptiest_node(const struct region_directory *directory, uint32_t nodes, const bool *tried);

#endif
