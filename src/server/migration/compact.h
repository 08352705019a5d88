/* SPDX-License-Identifier: Apache-2.0 */
/** Removes the keys that a split has given to the other part. They already count as expired, so this only makes scans and counts fast again. The work is done
 *  in slices between migrations, and starts over after a restart or restore. Call these functions only on the migration thread. */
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
};

/** Compacts some blocks of a part that clients use on this node. Blocks for a few milliseconds. Returns true if it should be called again soon. */
bool compact_slice(struct migration_context *context, struct compactor *compactor);

#endif
