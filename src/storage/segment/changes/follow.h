/* SPDX-License-Identifier: Apache-2.0 */
/** Applying records of changes (changes.h). Private to segment/.
 *
 *  A redo record holds the records that are being applied, as they came. While it is valid they may be stored in part, and storing all of them again finishes
 *  them. The place where the next record begins is stored with them. */
#ifndef STORAGE_SEGMENT_CHANGES_FOLLOW_H
#define STORAGE_SEGMENT_CHANGES_FOLLOW_H

#include "storage/segment/internal.h"

/** In place of a redo_record; valid is the same word. */
struct follow_record {
    _Atomic uint32_t valid; /* REDO_INVALID or REDO_VALID_FOLLOWED */
    uint32_t bytes;
    uint64_t reign;
    uint64_t end; /* where the record behind these begins */
    uint8_t records[];
};
_Static_assert(sizeof(struct follow_record) == 24, "format");

/** Finish what a killed process was applying. For segment_open, before anything else is looked at but the header. Errors: DATA_LOSS. */
MUST_CHECK enum mcomp_status follow_finish(struct segment *segment, struct err *err);

#endif
