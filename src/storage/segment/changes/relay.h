/* SPDX-License-Identifier: Apache-2.0 */
/** Lets a follower journal the records that it applies. segment_apply() then also appends them to the follower's own
 *  change log, from which its journal reads them, and stores their position in the stripes as a write would
 *  (journaled.h).
 *
 *  A stripe is dirty if the journal lacks changes to it. A dirty stripe fails every checksum comparison, so that a
 *  resync sends it, and only a record of the whole stripe cleans it. Call these functions while no thread is in
 *  segment_apply(). */
#ifndef STORAGE_SEGMENT_CHANGES_RELAY_H
#define STORAGE_SEGMENT_CHANGES_RELAY_H

#include <stdbool.h>
#include <stdint.h>

struct segment;

/** Turns relaying on or off. The first call must precede segment_changes_start(), and follow segment_journal_attach()
 *  or segment_journal_resume(). */
void segment_relay_enable(struct segment *segment, bool on);

/** Returns true if the change log has space for `bytes` more. Check it before segment_apply(), which cannot wait for
 *  space. */
bool segment_relay_has_space(const struct segment *segment, uint64_t bytes);

/** Marks all stripes that were ever written as dirty. Call it before the journal is emptied. */
void segment_relay_mark_dirty(struct segment *segment);

/** Attaches a journal that was emptied, and that continues at the current position. */
void segment_relay_attach(struct segment *segment, uint64_t journal_id);

#endif
