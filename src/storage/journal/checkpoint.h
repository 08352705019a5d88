/* SPDX-License-Identifier: Apache-2.0 */
/** Tracks the checkpoint in progress, so that another server can resume it. Starting over after each restart would
 *  waste the space of the finished part, and repeated restarts would fill the journal.
 *
 *  The header stores where the checkpoint starts, and each block stores the first stripe that is still missing. A
 *  failed write or sync rolls both back, together with the unsynced blocks. The checkpoint is complete when
 *  journal_write_info() makes it the base. */
#ifndef STORAGE_JOURNAL_CHECKPOINT_H
#define STORAGE_JOURNAL_CHECKPOINT_H

#include "storage/journal/journal.h"

/** Starts a checkpoint at the next block, replacing any unfinished one. A checkpoint that starts in a gap is resumable
 *  only once the gap is closed. */
void journal_checkpoint_begin(struct journal *journal);

/** Forgets the unfinished checkpoint. All blocks must be synced. */
void journal_checkpoint_clear(struct journal *journal);

/** Declares that the blocks appended since the checkpoint's start contain all stripes below `next_stripe`. Ignores a
 *  lower value than before. */
void journal_checkpoint_advance(struct journal *journal, uint32_t next_stripe);

/** Returns true if a checkpoint is unfinished, with its first block and the first stripe that it lacks. After
 *  journal_resume(), this is the previous server's checkpoint. */
bool journal_checkpoint_get(const struct journal *journal, struct journal_location *begin, uint32_t *next_stripe);

#endif
