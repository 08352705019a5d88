/* SPDX-License-Identifier: Apache-2.0 */
/** Moves this node's structures to join its free memory. Call these functions only on the migration thread. Afterwards
 *  context->directory is out of date.
 *  Errors: RESOURCE_EXHAUSTED if no move would help; ABORTED if they should be called again; those of
 *  migration_run(). */
#ifndef SERVER_MIGRATION_RECLAIM_GAPS_H
#define SERVER_MIGRATION_RECLAIM_GAPS_H

#include "server/migration/engine.h"

/** Frees `bytes` bytes after the region with this name, which may move down for that. */
MUST_CHECK enum mcomp_status gaps_open_after(struct migration_context *context, const char *name, uint64_t bytes);

/** Frees `bytes` consecutive bytes anywhere on this node. */
MUST_CHECK enum mcomp_status gaps_open(struct migration_context *context, uint64_t bytes);

/** Moves this node's structures out of the span, if necessary to other nodes. */
MUST_CHECK enum mcomp_status gaps_vacate(struct migration_context *context, struct region_span span);

#endif
