/* SPDX-License-Identifier: Apache-2.0 */
/** Creates the lock table, as a job of the region service. */
#ifndef SERVER_LOCKS_TABLE_SETUP_H
#define SERVER_LOCKS_TABLE_SETUP_H

#include "server/names/region_change.h"

/** Creates the table, after removing one that a restore has left on another node. Blocks.
 *  Errors: those of mcomp_region_create(). */
MUST_CHECK enum mcomp_status lock_table_set_up(const struct region_runner *runner, struct mcomp_error *error);

#endif
