/* SPDX-License-Identifier: Apache-2.0 */
/** Updates one long range in place. The writer's redo record holds the old bytes, so a server that replays it after a
 *  kill rolls the update back. docs/internals/segment.md has the steps. The caller's duties are those of
 *  redo_apply_locked(). */
#ifndef STORAGE_SEGMENT_UNDO_H
#define STORAGE_SEGMENT_UNDO_H

#include "base/numeric.h"
#include "storage/segment/redo.h"

/** Returns true if this CPU can keep an undo record, and a range of this length gains from one. */
bool undo_is_possible(uint64_t length);

/** Computes the range's new contents in the segment. Returns the set of enum numeric_exception. */
uint32_t undo_update_locked(struct preserve *preserve, struct redo_record *redo, uint64_t offset, uint64_t length,
                            const struct numeric_update *update);

/** Commits the update. Unless `lane` is NULL, its word becomes `word` at the same instant, and redo_lane() must name
 *  both. Afterwards the record is invalid, and lists the range. */
void undo_commit_locked(struct redo_record *redo, struct layout_lane *lane, uint64_t word);

#endif
