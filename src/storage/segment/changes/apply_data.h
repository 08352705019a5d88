/* SPDX-License-Identifier: Apache-2.0 */
/** The data of a segment as it was: what the records of its changes (changes.h) leave in ordinary memory. There are no sessions, locks or counters, and nothing
 *  has to be finished: each record has all bytes that its operation or transaction stores. */
#ifndef STORAGE_SEGMENT_CHANGES_APPLY_DATA_H
#define STORAGE_SEGMENT_CHANGES_APPLY_DATA_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "storage/segment/changes/journaled.h"

#define SEGMENT_PAST_PART_BYTES (256u << 10)

/** One thread. */
struct segment_past {
    uint64_t size; /* k, bytes */
    uint32_t node, nodes;
    /* Returns the memory for the SEGMENT_PAST_PART_BYTES with this index, which starts as zeros, or NULL to skip them. It is called only for parts that a
     * record writes to. The caller sets both members before the first record. */
    uint8_t *(*get_part)(void *arg, uint64_t index);
    void *arg;
    uint64_t data_place;
    uint32_t restoring;
    uint64_t restore_file;
};

/** shape: of the segment whose records come (segment_get_shape). Errors: DATA_LOSS, it makes no sense; UNIMPLEMENTED, a later version made it. */
MUST_CHECK enum mcomp_status segment_past_begin(struct segment_past *past, const uint8_t shape[SEGMENT_SHAPE_BYTES], struct err *err);

/** Apply whole records, at a multiple of 8 bytes. Errors: DATA_LOSS, one makes no sense. */
MUST_CHECK enum mcomp_status segment_past_apply(struct segment_past *past, const uint8_t *records, size_t bytes, struct err *err);

/** Is this data that could be served? It is not while a restore replaces it. */
bool segment_past_is_whole(const struct segment_past *past);

#endif
