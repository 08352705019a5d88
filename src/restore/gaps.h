/* SPDX-License-Identifier: Apache-2.0 */
/** Finds memory that is free after a recovery. */
#ifndef RESTORE_GAPS_H
#define RESTORE_GAPS_H

#include "restore/parts.h"

#define GAP_NONE UINT64_MAX

/** Start with `placement` and `directory` set, and zeros otherwise. */
struct gap_finder {
    const struct placement *placement;
    const struct region_directory *directory; /* the regions that are placed so far, in any order */
    enum { SURVIVOR_UNCHECKED, SURVIVOR_USABLE, SURVIVOR_UNUSABLE } survivor[GRID_NODES_MAX];
};

/** Finds the lowest gap on spec->node at or after the address `from`, or yields GAP_NONE. Each user must have the same
 *  rights to it as to the region `like`, unless that is NULL. A surviving node has no gaps if it does not respond, or
 *  has data outside regions, since the zeros around that may be in use too. Errors: those of the snapshot. */
MUST_CHECK enum mcomp_status gap_find(struct gap_finder *finder, const struct region_spec *spec, uint64_t from,
                                      const struct region_entry *like, uint64_t *address, struct err *err);

#endif
