/* SPDX-License-Identifier: Apache-2.0 */
/** Rebuilds a segment's past data in ordinary memory by applying change records (changes.h). Sessions, locks and
 *  counters are ignored. No recovery step is needed, because each record contains every byte that its operation or
 *  transaction stores, or the update that computes them. */
#ifndef STORAGE_SEGMENT_CHANGES_APPLY_DATA_H
#define STORAGE_SEGMENT_CHANGES_APPLY_DATA_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "storage/segment/changes/journaled.h"

#define PAST_SEGMENT_PART_BYTES (256u << 10)

/** Replay state for one segment. Not thread-safe. */
struct past_segment {
    uint64_t size; /* segment size in bytes */
    uint32_t node, nodes;
    /* Returns the memory for the PAST_SEGMENT_PART_BYTES with this index, which starts as zeros, or NULL to skip them.
     * It is called only for parts that a record writes to. The caller sets both members before the first record. */
    uint8_t *(*get_part)(void *arg, uint64_t index);
    void *arg;
    uint64_t data_offset;
    uint32_t restoring;
    uint64_t restore_file;
};

/** Initializes `past` for records of a segment with the given shape (see segment_get_shape). Errors: DATA_LOSS if the
 *  shape is corrupt; UNIMPLEMENTED if a later version wrote it. */
MUST_CHECK enum mcomp_status past_segment_init(struct past_segment *past, const uint8_t shape[SEGMENT_SHAPE_BYTES],
                                               struct err *err);

/** Applies complete records, which must be 8-byte aligned. Errors: DATA_LOSS if a record is malformed. */
MUST_CHECK enum mcomp_status past_segment_apply(struct past_segment *past, const uint8_t *records, size_t bytes,
                                                struct err *err);

/** Returns true if the data is consistent and could be served, that is, unless a restore is replacing it. */
bool past_segment_is_consistent(const struct past_segment *past);

#endif
