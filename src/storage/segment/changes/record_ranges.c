/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/changes/record_ranges.h"

/** Visits the ranges of one record. Returns its length, or 0 if it is malformed. */
static uint64_t visit_record(const uint8_t *at, uint64_t bytes, range_visitor *visit, void *arg)
{
    const struct change_record *record = (const void *)at;
    if (bytes < sizeof *record)
        return 0;
    uint64_t length = atomic_load_explicit(&record->bytes, memory_order_relaxed),
             ranges = record->range_count * sizeof record->range[0];
    if (length % 8 != 0 || length < sizeof *record || length > bytes || ranges > length - sizeof *record)
        return 0;
    const uint8_t *from = (const uint8_t *)(record->range + record->range_count);
    uint64_t left = length - sizeof *record - ranges;
    for (uint32_t i = 0; i < record->range_count; i++) {
        const struct change_range *range = &record->range[i];
        if (range->offset & CHANGE_ZEROS) /* a freed overflow range, which has no data */
            continue;
        if (range->length > left)
            return 0;
        if (range->offset & CHANGE_UPDATE) {
            const uint64_t offset = range->offset & ~CHANGE_UPDATE;
            struct logged_update update;
            if (i > 0 || !logged_update_decode(&update, offset, from, range->length))
                return 0;
            visit(arg, &(struct change_range){offset, update.length}, NULL, &update);
        } else if (!(range->offset & (CHANGE_OVERFLOW | CHANGE_COMPARE))) {
            visit(arg, range, from, NULL);
        }
        from += range->length;
        left -= range->length;
    }
    return length;
}

enum mcomp_status record_ranges_visit(const uint8_t *records, size_t bytes, range_visitor *visit, void *arg,
                                      struct err *err)
{
    for (uint64_t at = 0, length; at < bytes; at += length) {
        length = visit_record(records + at, bytes - at, visit, arg);
        if (length == 0)
            return err_set(err, MCOMP_DATA_LOSS, "a change record in the journal is malformed");
    }
    return MCOMP_OK;
}
