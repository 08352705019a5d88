/* SPDX-License-Identifier: Apache-2.0 */
/** What records of changes (changes.h) store in the segment's own memory, for readers that need no segment. Private to segment/. */
#ifndef STORAGE_SEGMENT_CHANGES_RECORD_RANGES_H
#define STORAGE_SEGMENT_CHANGES_RECORD_RANGES_H

#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "storage/segment/changes/recording.h"

/** Call take() for each range of whole records, at a multiple of 8 bytes, in their order; from: its bytes. Ranges of the annex, and checksums, are left out.
 *  Errors: DATA_LOSS, a record makes no sense: those before it were taken. */
typedef void record_taker(void *arg, const struct change_range *range, const uint8_t *from);
MUST_CHECK enum mcomp_status record_ranges_take(const uint8_t *records, size_t bytes, record_taker *take, void *arg, struct err *err);

#endif
