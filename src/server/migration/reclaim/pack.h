/* SPDX-License-Identifier: Apache-2.0 */
/** Packs the entries of a dictionary or queue into consecutive blocks, while clients use it. Each move between two
 *  blocks is a transaction that changes no entry, so the work may stop at any point. Call these functions only on the
 *  migration thread. */
#ifndef SERVER_MIGRATION_RECLAIM_PACK_H
#define SERVER_MIGRATION_RECLAIM_PACK_H

#include "server/migration/engine.h"

struct pack_options {
    uint32_t fill_percent; /* merge blocks until they are this full; with 0, only move whole blocks */
    uint32_t first_block;  /* leave the blocks before this one empty. The stored length must have space for that */
};

struct pack;

/** Returns how many blocks the part would use if it were packed, judging by a sample. May return UINT32_MAX if that
 *  is more than `max_blocks`, and does so after an error. Changes nothing. */
uint32_t pack_estimate_blocks(struct migration_context *context, const struct migration_part *part,
                              uint32_t fill_percent, uint32_t max_blocks);

/** Returns NULL if memory runs out. */
struct pack *pack_open(const struct migration_context *context, const struct migration_part *part,
                       struct pack_options options);
void pack_close(struct pack *pack); /* Accepts NULL. */

/** Works for a few milliseconds. Sets *is_done once the header has the new count of used blocks. Busy writers can keep
 *  some blocks out of place. May reread context->directory.
 *  Errors: FAILED_PRECONDITION if the part is gone, is damaged, or stays locked; ABORTED if its entry has changed;
 *  those of migration_load_directory(). */
MUST_CHECK enum mcomp_status pack_slice(struct migration_context *context, struct pack *pack, bool *is_done);

/** Runs all slices. Errors: as pack_slice(). */
MUST_CHECK enum mcomp_status pack_run(struct migration_context *context, const struct migration_part *part,
                                      struct pack_options options);

#endif
