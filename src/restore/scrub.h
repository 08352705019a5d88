/* SPDX-License-Identifier: Apache-2.0 */
/** Zeroes the snapshot's bytes in memory that has changed its owner since. On a grid with rights by name, the new owner
 *  could otherwise read them. */
#ifndef RESTORE_SCRUB_H
#define RESTORE_SCRUB_H

#include "restore/parts.h"

/** Adds zeros for the lost nodes' memory in all regions, of the snapshot and of `current`, except where a region keeps
 *  its own bytes. `stays` tells for each of placement->old_parts whether it is restored at its old address. Parts that
 *  are copied to another address are not affected, since copies override zeros. */
void scrub_reassigned_memory(const struct placement *placement, const struct region_directory *current,
                             const bool *stays, struct overlay *overlay);

#endif
