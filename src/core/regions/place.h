/* SPDX-License-Identifier: Apache-2.0 */
/** Where a new region goes. No I/O. */
#ifndef CORE_REGIONS_PLACE_H
#define CORE_REGIONS_PLACE_H

#include "core/regions/directory.h"

/** Bytes without a name that are in use all the same. */
struct region_span {
    uint64_t from, to;
};

struct region_wish {
    uint64_t bytes, alignment; /* the latter a power of 2 */
    uint32_t node;             /* MCOMP_NO_NODE: any, or several */
};

/** The lowest address at which it fits on one node; if there is none and no node is asked for, the lowest at all. used, in any order, is avoided,
 *  and so is what dropped regions had. Returns whether there is such an address. */
bool region_place(const struct region_directory *directory, const struct region_wish *wish, const struct region_span *used, size_t used_count,
                  uint64_t *address);

/** The first region or remains of one that has a byte of [from, to), but for `self`; NULL: there is none. */
const struct region_entry *region_meets(const struct region_directory *directory, uint64_t from, uint64_t to, const struct region_entry *self);

#endif
