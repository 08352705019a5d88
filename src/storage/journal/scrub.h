/* SPDX-License-Identifier: Apache-2.0 */
/** Reads back the blocks that a replay would need while a server writes to the journal, to find damage before a power
 *  cut does. */
#ifndef STORAGE_JOURNAL_SCRUB_H
#define STORAGE_JOURNAL_SCRUB_H

#include "storage/journal/journal.h"

/** The progress of a pass over the journal. Initialize it with zeros. */
struct journal_scrub {
    uint64_t base_position;       /* position of the base at which the pass started */
    struct journal_location next; /* next block to verify; an offset of 0 starts a new pass */
};

/** Verifies about `bytes` of the durable blocks from the newest base on. Opens the file for itself, so any thread may
 *  call it. Returns the offset of a block that is invalid or unreadable, or 0. The result means damage only if the base
 *  at scrub->base_position is still the newest one afterwards: otherwise the writer may have reused the block. */
uint64_t journal_scrub_step(struct journal_scrub *scrub, const char *directory, const char *name, uint64_t bytes);

#endif
