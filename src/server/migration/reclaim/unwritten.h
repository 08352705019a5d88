/* SPDX-License-Identifier: Apache-2.0 */
/** Drops the dictionaries, queues and logs that were only read. Their clients create them again, and cannot tell the
 * difference. docs/internals/shrinking.md has the rules. Call it only on the migration thread. */
#ifndef SERVER_MIGRATION_RECLAIM_UNWRITTEN_H
#define SERVER_MIGRATION_RECLAIM_UNWRITTEN_H

#include "server/migration/engine.h"
#include "server/migration/shared.h"

/** Drops a batch of this node's unwritten structures from *next_address on, and advances that address. Blocks.
 *  Errors: NOT_FOUND if there are no more; those of the client. */
MUST_CHECK enum mcomp_status unwritten_drop_batch(struct migration_context *context,
                                                  const struct reclaim_request *request, uint64_t *next_address);

#endif
