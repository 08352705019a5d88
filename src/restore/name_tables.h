/* SPDX-License-Identifier: Apache-2.0 */
/** The surviving nodes' name tables, merged. On a grid with rights by name, they are the only evidence of who owns
 *  memory after the region directory is lost, because users can forge everything that is in the memory itself. No
 *  I/O. */
#ifndef RESTORE_NAME_TABLES_H
#define RESTORE_NAME_TABLES_H

#include "base/limits.h"
#include "core/regions/place.h"

enum table_state {
    TABLE_ABSENT,     /* the node serves, but has no table; also the state of a lost node */
    TABLE_PRESENT,    /* all of the node's entries are in the list */
    TABLE_UNREACHABLE /* the node does not serve, and must not be read */
};

/** All zero is a grid in which no node has a table. */
struct name_tables {
    enum table_state state[GRID_NODES_MAX];
    struct region_entry *entries; /* owned; no two overlap */
    size_t count, capacity;
};

/** Adds an entry of a node's table. A region that spans nodes is in several tables, and is added once. If two tables
 *  disagree about who owns some memory, the first entry stays, and becomes suspect. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status name_tables_add(struct name_tables *tables, const struct region_entry *entry,
                                             struct err *err);

/** Returns an entry that overlaps [from, to), or NULL. */
const struct region_entry *name_tables_find_overlap(const struct name_tables *tables, uint64_t from, uint64_t to);

void name_tables_free(struct name_tables *tables);

#endif
