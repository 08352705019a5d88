/* SPDX-License-Identifier: Apache-2.0 */
/** Decides what becomes of the changes that a killed process left unfinished. Private to segment/.
 *
 *  The decision depends on how the memory was last used, never on the role of the process that opens it. Memory that
 *  was last served is recovered. Memory that has since received another copy's data must not be: its redo records
 *  describe changes to data that has been replaced. Only releases up to 0.9 leave such records, because their followers
 *  skipped the recovery. */
#ifndef STORAGE_SEGMENT_UNFINISHED_H
#define STORAGE_SEGMENT_UNFINISHED_H

#include "storage/segment/internal.h"

/** Finishes or discards all redo records of a segment that was just mapped. Fills the private state of transactions,
 *  which a follower must then reset. If a follower's memory is damaged, it is marked as incomplete, so that only a
 * resync makes it usable again. May be interrupted by a crash at any point. Errors: DATA_LOSS, and then no data has
 * changed. */
MUST_CHECK enum mcomp_status unfinished_resolve(struct segment *segment, bool follows, struct err *err);

#endif
