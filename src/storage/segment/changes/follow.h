/* SPDX-License-Identifier: Apache-2.0 */
/** Applies change records (changes.h). Private to segment/.
 *
 *  Records are first copied verbatim into a redo record, together with their end position. While the redo record is
 *  valid they may be partly applied; applying them all again completes them. An update must not be computed twice, so
 *  its record is alone in its batch, and is followed by a struct update_progress. */
#ifndef STORAGE_SEGMENT_CHANGES_FOLLOW_H
#define STORAGE_SEGMENT_CHANGES_FOLLOW_H

#include "storage/segment/internal.h"

/** The redo slot's layout on a backup. It overlays struct redo_record, with `valid` at the same offset. */
struct backup_redo_record {
    _Atomic uint32_t valid; /* REDO_INVALID or REDO_VALID_FOLLOWED */
    uint32_t bytes;
    uint64_t primary_epoch;
    uint64_t end; /* log position after these records */
    uint8_t records[];
};
_Static_assert(sizeof(struct backup_redo_record) == 24, "format");

/** Finishes applying the records that a killed process left. segment_open calls it before reading anything but the
 *  header. Errors: DATA_LOSS. */
MUST_CHECK enum mcomp_status backup_recover_redo(struct segment *segment, struct err *err);

/** Invalidates all redo records without applying them. */
void backup_discard_redo(struct segment *segment);

#endif
