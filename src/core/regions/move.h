/* SPDX-License-Identifier: Apache-2.0 */
/** The regions of a grid that gets another shape. No I/O.
 *
 *  The directory is in the last bytes of the old grid, and belongs into the last bytes of the new one. All regions keep their addresses, with one exception: a
 *  dictionary, queue or log must lie on one node. If it would lie on two, it is moved to where it fits on one. */
#ifndef CORE_REGIONS_MOVE_H
#define CORE_REGIONS_MOVE_H

#include "core/regions/directory.h"

/** Of a region that is moved. Later ones may be moved to where earlier ones were, or itself was, so that their order matters in place. */
struct region_shift {
    uint64_t from, to, bytes;
};

/** All zero: there is nothing to move. */
struct region_move {
    uint64_t old_begin, old_end; /* where the directory is; zeros take its place */
    uint64_t begin, end;         /* where it belongs; may begin before old_end */
    uint8_t *bytes;              /* owned: all of [begin, end) */
    struct region_shift *shifts; /* owned */
    size_t shift_count;
    char left[MCOMP_REGION_NAME_BYTES]; /* a region that would have to be moved, but fits on no node; empty: there is none */
};

/** old: the old grid, whose bytes are now the first ones of a grid of grid_bytes bytes, on nodes of segment_bytes.
 *  Owns: the caller calls region_move_free(). Errors: NOT_FOUND: the old grid has no directory; FAILED_PRECONDITION: the nodes are too small for the
 *  directory, or it has a later format; DATA_LOSS: it is damaged; those of the source; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status region_move_plan(struct region_move *move, const struct region_source *old, uint64_t grid_bytes, uint64_t segment_bytes,
                                              struct err *err);
void region_move_free(struct region_move *move);

/** bytes: [address, address + length) of the old grid, with zeros behind its end. They become those of the new grid. Errors: those of the old one. */
MUST_CHECK enum mcomp_status region_move_apply(const struct region_move *move, const struct region_source *old, uint64_t address, uint64_t length,
                                               uint8_t *bytes, struct err *err);

/** The first range from `address` on, in whole pages, that region_move_apply() may change. Returns its begin, UINT64_MAX if there is none. */
uint64_t region_move_next(const struct region_move *move, uint64_t address, uint64_t *end);

#endif
