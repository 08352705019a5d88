/* SPDX-License-Identifier: Apache-2.0 */
/** Iterates over the ranges in change records (changes.h) without needing an open segment. Private to segment/. */
#ifndef STORAGE_SEGMENT_CHANGES_RECORD_RANGES_H
#define STORAGE_SEGMENT_CHANGES_RECORD_RANGES_H

#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "storage/segment/changes/logged_update.h"
#include "storage/segment/changes/recording.h"

/** Calls `visit` for each range in order, with `from` pointing to its data. Skips overflow ranges and checksums. The
 *  records must be complete and 8-byte aligned. Errors: DATA_LOSS if a record is malformed; the ranges before it have
 *  been visited.
 *  If a range holds an update, `range` has the bytes that it changes, and `from` is NULL. Otherwise `update` is NULL.
 */
typedef void range_visitor(void *arg, const struct change_range *range, const uint8_t *from,
                           const struct logged_update *update);
MUST_CHECK enum mcomp_status record_ranges_visit(const uint8_t *records, size_t bytes, range_visitor *visit, void *arg,
                                                 struct err *err);

#endif
