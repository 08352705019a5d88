/* SPDX-License-Identifier: Apache-2.0 */
/** The keys of the journal's index (storage/journal/index.h). Most keys stand for an equal share of the segment's
 *  windows. The others track restores, during which the data must not be shown. No I/O; any thread. */
#ifndef SNAPD_PAST_BLOCK_KEYS_H
#define SNAPD_PAST_BLOCK_KEYS_H

#include "storage/journal/index.h"
#include "storage/snapshot/ranges.h"

/** Adds the keys of a block's records. Malformed records get all keys. */
journal_key_function block_keys_find;

/** Returns the keys of the blocks that a rebuild of `ranges` needs from the segment [base, base + size). With
 *  `is_restoring`, they include the blocks that may end a restore. */
struct journal_keys block_keys_select(const struct snapshot_ranges *ranges, uint64_t base, uint64_t size,
                                      bool is_restoring);

#endif
