/* SPDX-License-Identifier: Apache-2.0 */
/** Relocates the region directory when a grid changes size or node count. No I/O.
 *
 *  The directory moves from the end of the old grid's initial nodes to the end of the new grid's, and the entries after
 *  it become extended. Regions keep their addresses, with one exception: a dictionary, job queue or event log that
 *  would straddle two nodes, or overlap the directory, is moved to where it fits. In a smaller grid, so are all
 *  regions whose memory is gone, unless they were created in place. */
#ifndef CORE_REGIONS_MOVE_H
#define CORE_REGIONS_MOVE_H

#include "core/regions/directory.h"

/** Returns the latest creation time of any region. A new placeholder gets it, so that all nodes derive the same image
 *  from a snapshot. */
uint64_t region_newest_creation_ns(const struct region_directory *directory);

/** Relocation of one region. The target may overlap the source of this or an earlier relocation, so in-place moves must
 *  be applied in order. */
struct region_relocation {
    uint64_t from, to, bytes;
};

/** Relocation plan. All zero if nothing needs to move. */
struct region_move {
    uint64_t old_begin, old_end;           /* old range of the directory, which will be zeroed */
    uint64_t begin, end;                   /* new range of the directory; may overlap the old one */
    uint8_t *bytes;                        /* owned; new contents of [begin, end) */
    struct region_relocation *relocations; /* owned */
    size_t relocation_count;
    size_t plain_count;                          /* relocations of regions that hold no structure */
    char unplaced_name[MCOMP_REGION_NAME_BYTES]; /* name of a region that must move but fits on no node, or empty */
};

/** Plans the relocation. The contents of `old` become the start of a new grid, whose initial nodes have `grid_bytes`
 *  together and `segment_bytes` each. Owns: the caller calls region_move_free(). Errors: NOT_FOUND if the old grid has
 *  no directory; FAILED_PRECONDITION if the nodes are too small for the directory or its format is newer;
 *  ALREADY_EXISTS if a region is in the way; DATA_LOSS if it is corrupt; RESOURCE_EXHAUSTED; those of the source. */
MUST_CHECK enum mcomp_status region_move_plan(struct region_move *move, const struct region_source *old,
                                              uint64_t grid_bytes, uint64_t segment_bytes, uint32_t added_nodes,
                                              struct err *err);

/** Like region_move_plan() and region_move_check_target(), for a new grid that is smaller than the old one's
 *  `old_total_bytes`. Errors: OUT_OF_RANGE if any data would be lost; others as region_move_plan(). */
MUST_CHECK enum mcomp_status region_move_plan_smaller(struct region_move *move, const struct region_source *old,
                                                      uint64_t old_total_bytes, uint64_t grid_bytes,
                                                      uint64_t segment_bytes, uint32_t added_nodes, struct err *err);

/** Format of the warning for a plan with a `plain_count`. */
#define REGION_MOVE_WARNING \
    "regions other than dictionaries, queues and logs have new addresses (%zu of them): see 'mcomp region list'"

void region_move_free(struct region_move *move);

/** Checks that the directory's new range holds no unnamed data. Errors: ALREADY_EXISTS if it does; those of `old`. */
MUST_CHECK enum mcomp_status region_move_check_target(const struct region_move *move, const struct region_source *old,
                                                      struct err *err);

/** Applies the plan to a buffer. On entry, `bytes` holds [address, address + length) of the old grid, zero-padded past
 *  its end. On return it holds the same range of the new grid. Errors: those of `old`. */
MUST_CHECK enum mcomp_status region_move_apply(const struct region_move *move, const struct region_source *old,
                                               uint64_t address, uint64_t length, uint8_t *bytes, struct err *err);

/** Finds the first page-aligned range at or after `address` that region_move_apply() may change. Returns its start, or
 *  UINT64_MAX if there is none. */
uint64_t region_move_next_range(const struct region_move *move, uint64_t address, uint64_t *end);

#endif
