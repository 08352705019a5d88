/* SPDX-License-Identifier: Apache-2.0 */
/** The names of temporary tables, and the removal of those whose owner is gone.
 *
 *  The owner of a temporary table is the directory's node, or a client. A client holds the lock that has the table's
 *  name, from before it creates the table until it has renamed or dropped it. Such a lock has a region of its own. */
#ifndef RESTORE_TABLES_TEMPORARY_H
#define RESTORE_TABLES_TEMPORARY_H

#include "client/regions/directory_access.h"

enum temporary_owner {
    TEMPORARY_OF_CLIENT,     /* A client that may rename regions. */
    TEMPORARY_OF_NAMED_USER, /* A client with rights by name. The patterns of the real name match the temporary one. */
    TEMPORARY_OF_NODE
};

/** Chooses the region name of a temporary table, and the name that the table which it replaces gets before it is
 *  dropped. `name` is the real name as the user wrote it, and `target` the stored name of its first region. */
void temporary_choose_names(enum temporary_owner owner, const char *name, const char *target,
                            char temporary[MCOMP_REGION_NAME_BYTES], char retired[MCOMP_REGION_NAME_BYTES]);

/** Returns true if the region belongs to a temporary table, to its lock, or to a table that it has replaced. */
bool temporary_is_region(const char *region);

/** Drops the temporary tables of clients that no longer hold their lock. With `is_on_node`, also drops those of the
 *  node, which must not be using one. Whatever fails is left to the next call. Blocks. */
void temporary_drop_abandoned(struct mcomp *grid, bool is_on_node, uint32_t timeout_ms);

#endif
