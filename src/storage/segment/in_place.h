/* SPDX-License-Identifier: Apache-2.0 */
/** Updates one long range in place. The writer's redo record holds the update and its progress instead of the new
 *  bytes, so a server that finds it after a kill computes the rest. docs/internals/segment.md has the steps. The
 *  caller's duties are those of redo_apply_locked(). */
#ifndef STORAGE_SEGMENT_IN_PLACE_H
#define STORAGE_SEGMENT_IN_PLACE_H

#include "base/numeric.h"
#include "storage/segment/redo.h"

/** Returns true if a range of this length gains from an update in place, and a redo record of `record_bytes` can
 *  hold the update. */
bool in_place_is_possible(const struct numeric_update *update, uint64_t length, uint64_t record_bytes);

/** Fills the record and marks it valid. From then on the update happens, even if the process is killed. redo_lane()
 *  must name its transaction. */
void in_place_begin_locked(struct redo_record *redo, struct redo_range range, const struct numeric_update *update);

/** Computes what remains of a valid record's update. Then stores the transaction's answer, sets its lane's word, and
 *  marks the record invalid. The record still lists the range. */
void in_place_finish_locked(struct preserve *preserve, struct redo_record *redo, uint8_t answer[UPDATE_ANSWER_BYTES],
                            struct layout_lane *lane, uint64_t word);

/** Returns true if finishing a record that is marked REDO_VALID_UPDATE would stay inside the record and the segment. */
bool in_place_is_sane(struct redo_record *redo, uint64_t record_bytes, uint64_t segment_bytes);

#endif
