/* SPDX-License-Identifier: Apache-2.0 */
/** Gives the blocks of a grown cache equal shares of its slots, as in a new cache. See "Grown caches" in
 *  docs/internals/migration.md. Call these functions only on the migration thread. */
#ifndef SERVER_MIGRATION_REDISTRIBUTE_H
#define SERVER_MIGRATION_REDISTRIBUTE_H

#include "server/migration/engine.h"

struct redistribution; /* Release it with free(), at any time. */

/** Starts on the cache at this segment offset, using context->directory. The cache may migrate first. Leaves *started
 *  unchanged if it is even. Errors: NOT_FOUND if it is not on this node; those of migration_read_part(). */
MUST_CHECK enum mcomp_status redistribution_start(struct migration_context *context, uint64_t offset,
                                                  struct redistribution **started);

/** Works for a few milliseconds. Returns false once the work has finished or failed, and logs which. */
bool redistribution_continue(struct migration_context *context, struct redistribution *work);

#endif
