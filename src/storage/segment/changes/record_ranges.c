/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/changes/record_ranges.h"

/** Returns the record's length; 0: it makes no sense. */
static uint64_t take_record(const uint8_t *at, uint64_t bytes, record_taker *take, void *arg)
{
    const struct change_record *record = (const void *)at;
    if (bytes < sizeof *record)
        return 0;
    uint64_t length = atomic_load_explicit(&record->bytes, memory_order_relaxed), ranges = record->range_count * sizeof record->range[0];
    if (length % 8 != 0 || length < sizeof *record || length > bytes || ranges > length - sizeof *record)
        return 0;
    const uint8_t *from = (const uint8_t *)(record->range + record->range_count);
    uint64_t left = length - sizeof *record - ranges;
    for (uint32_t i = 0; i < record->range_count; i++) {
        const struct change_range *range = &record->range[i];
        if (range->place & CHANGE_ZEROS) /* of the annex, and no bytes follow */
            continue;
        if (range->length > left)
            return 0;
        if (!(range->place & (CHANGE_IN_ANNEX | CHANGE_COMPARE)))
            take(arg, range, from);
        from += range->length;
        left -= range->length;
    }
    return length;
}

enum mcomp_status record_ranges_take(const uint8_t *records, size_t bytes, record_taker *take, void *arg, struct err *err)
{
    for (uint64_t at = 0, length; at < bytes; at += length) {
        length = take_record(records + at, bytes - at, take, arg);
        if (length == 0)
            return err_set(err, MCOMP_DATA_LOSS, "a record of changes in the journal makes no sense");
    }
    return MCOMP_OK;
}
