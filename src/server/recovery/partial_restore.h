/* SPDX-License-Identifier: Apache-2.0 */
/** Prepares a restore of only some nodes, next to others that keep their data. */
#ifndef SERVER_RECOVERY_PARTIAL_RESTORE_H
#define SERVER_RECOVERY_PARTIAL_RESTORE_H

#include "config/config.h"
#include "restore/placement.h"

/** Invalidates the other nodes' cached regions if the restore includes the directory's node, which may then lack regions that clients use. `only` selects
 *  among `count` nodes those to restore, or is NULL for all. Blocks, and logs failures. */
void partial_restore_invalidate_regions(struct mcomp *grid, const bool *only, uint32_t count, uint32_t timeout_ms);

/** Returns the checks of the users' rights, or NULL on a grid without security. */
const struct placement_rights *partial_restore_rights(const struct config *config);

#endif
