/* SPDX-License-Identifier: Apache-2.0 */
/** Iterates over the ranges in change records (changes.h) without needing an open segment. Private to segment/. */
#ifndef STORAGE_SEGMENT_CHANGES_RECORD_RANGES_H
#define STORAGE_SEGMENT_CHANGES_RECORD_RANGES_H

#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "storage/segment/changes/recording.h"

/** Calls `visit` for each range in order, with `from` pointing to its data. Skips overflow ranges and checksums. The
 *  records must be complete and 8-byte aligned. Errors: DATA_LOSS if a record is malformed; the ranges before it have
 *  been visited. */
typedef void range_visitor(void *arg, const struct change_range *range, const uint8_t *from);
MUST_CHECK enum mcomp_status record_ranges_visit(const uint8_t *records, size_t bytes, range_visitor *visit, void *arg,
                                                 struct err *err);

#endif
