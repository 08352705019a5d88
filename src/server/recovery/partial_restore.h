/* SPDX-License-Identifier: Apache-2.0 */
/** Prepares a restore of only some nodes, next to others that keep their data. */
#ifndef SERVER_RECOVERY_PARTIAL_RESTORE_H
#define SERVER_RECOVERY_PARTIAL_RESTORE_H

#include "config/config.h"
#include "restore/restore.h"

/** Invalidates the other nodes' cached regions if the restore includes the directory's node, which may then lack
 *  regions that clients use. `only` selects among `count` nodes those to restore, or is NULL for all. Blocks, and logs
 *  failures. */
void partial_restore_invalidate_regions(struct mcomp *grid, const bool *only, uint32_t count, uint32_t timeout_ms);

/** Adds callbacks to the plan that keep the restore from exposing one user's data to another. */
void partial_restore_protect_users(struct restore_plan *plan, const struct config *config);

/** Returns true if this node has the region directory, and a recovery can rebuild names from the other nodes: from
 *  migrated parts, or from name tables. */
bool partial_restore_rebuilds_directory(const struct config *config, uint32_t node);

/** Checks whether a node may continue with data of unknown age, which cannot be adjusted like a snapshot. `source`
 *  describes that data.
 *  Errors: FAILED_PRECONDITION if users have rights by name, and the grid has other nodes. */
MUST_CHECK enum mcomp_status partial_restore_check_old_data(const struct config *config, const char *source,
                                                            struct err *err);

#endif
