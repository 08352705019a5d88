/* SPDX-License-Identifier: Apache-2.0 */
/** Removes the keys that a split has given to the other part. They already count as expired, so this only makes scans
 *  and counts fast again. The work is done in slices between migrations, and starts over after a restart or restore.
 *  Call these functions only on the migration thread. */
#ifndef SERVER_MIGRATION_COMPACT_H
#define SERVER_MIGRATION_COMPACT_H

#include "server/migration/engine.h"
#include "server/structures/structure_table.h"

/** Progress of the compaction. Start with all zeros. */
struct compactor {
    uint32_t index;               /* position of the search in the node's structure table */
    struct structure_record part; /* its id is 0 if no part is being compacted */
    uint32_t block;               /* the next block of that part */
    uint64_t restore_id;          /* migration_restore_id() when compaction of the part started */
    uint64_t region_epoch;        /* the node's epoch when compact_check_entry() last accepted the part, or 0 */
};

/** Selects a part that clients use on this node, unless one is being compacted. Returns false if there is nothing to do
 *  now. */
bool compact_select_part(const struct node *node, struct compactor *compactor);

/** Returns true if the selected part must pass compact_check_entry() before its next slice. Its address and length come
 *  from a request, which may only have read them. With rights by name, they may therefore include another user's
 *  region, or memory that has changed its owner since. */
bool compact_needs_check(const struct node *node, const struct compactor *compactor);

/** Returns true if the selected part is within its entry in context->directory, and deselects it otherwise.
 *  `region_epoch` is the node's epoch from before the directory was read. */
bool compact_check_entry(const struct migration_context *context, struct compactor *compactor, uint64_t region_epoch);

/** Compacts some blocks of the selected part. Blocks for a few milliseconds. Returns true if it should be called again
 *  soon. */
bool compact_slice(struct migration_context *context, struct compactor *compactor);

#endif
