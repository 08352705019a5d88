/* SPDX-License-Identifier: Apache-2.0 */
/** Runs placement_adjust() against a running grid. */
#ifndef RESTORE_LIVE_GRID_H
#define RESTORE_LIVE_GRID_H

#include "restore/image.h"
#include "restore/restore.h"

/** Adds the overlay for the nodes in plan->only to the image, and relocates the parts that no longer fit. Blocks while
 * it reads the other nodes: the directory's node, or all of them if that one is lost. Errors: those of
 * placement_adjust(); CANCELLED; those of a read, if one of these nodes does not serve. */
MUST_CHECK enum mcomp_status live_grid_adjust_image(const struct restore_plan *plan, struct image *image,
                                                    struct err *err);

#endif
