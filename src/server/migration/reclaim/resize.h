/* SPDX-License-Identifier: Apache-2.0 */
/** Moves the borders of a dictionary's or queue's region without copying the part. See docs/internals/shrinking.md.
 *  Call these functions only on the migration thread, with a current context->directory. They reread it. */
#ifndef SERVER_MIGRATION_RECLAIM_RESIZE_H
#define SERVER_MIGRATION_RECLAIM_RESIZE_H

#include "server/migration/engine.h"

/** Returns true if this kind of part may be packed, and may give up memory. */
bool resize_is_allowed(const struct migration_part *part);

/** Rereads the directory, and the part at the same address. Errors: ABORTED if it is no longer there. */
MUST_CHECK enum mcomp_status resize_reload_part(struct migration_context *context, struct migration_part *part);

/** Shortens the region to this many blocks, or to those in use if they are more, and frees the remainder. Updates
 *  *part. Errors: ABORTED if the part has changed; those of the client. */
MUST_CHECK enum mcomp_status resize_trim(struct migration_context *context, struct migration_part *part,
                                         uint32_t blocks);

/** Returns the shortest distance by which the part can slide, or 0 if it cannot. */
uint64_t resize_min_slide(const struct migration_context *context, const struct migration_part *part);

/** Slides the part into an adjacent gap that may be shorter than the part. `address` is a multiple of the block size.
 *  Updates *part. Errors: RESOURCE_EXHAUSTED if it may not have that memory; as resize_trim() and
 *  pack_run(). */
MUST_CHECK enum mcomp_status resize_slide(struct migration_context *context, struct migration_part *part,
                                          uint64_t address);

#endif
