/* SPDX-License-Identifier: Apache-2.0 */
/** Finds the parts on the surviving nodes when the region directory is lost. */
#ifndef RESTORE_SURVIVORS_H
#define RESTORE_SURVIVORS_H

#include "restore/parts.h"

/** Lists the parts that a name table, the snapshot's directory or their own entry copy names, each with an entry that
 *  covers its blocks in use. With rights by name, all but the first kind are suspect. No two overlap in addresses or
 *  keys, and the parts of a structure have the same seed.
 *  Owns: the caller frees survivors->items, even on failure.
 *  Errors: RESOURCE_EXHAUSTED; those of the callbacks. */
MUST_CHECK enum mcomp_status survivors_find(const struct placement *placement, struct part_list *survivors,
                                            struct err *err);

/** Lengthens the entry of a part with has_outgrown to the most that a client can have given it, since running clients
 *  keep using that length. Takes only zeroed memory below the address `limit`. Errors: RESOURCE_EXHAUSTED; those of the
 *  callbacks. */
MUST_CHECK enum mcomp_status survivor_add_spare_blocks(const struct placement *placement, const struct part *part,
                                                       uint64_t limit, struct region_entry *entry, struct err *err);

#endif
