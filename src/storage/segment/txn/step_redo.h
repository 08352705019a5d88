/* SPDX-License-Identifier: Apache-2.0 */
/** Builds the redo record for a step's stores. Private to segment/. */
#ifndef STORAGE_SEGMENT_TXN_STEP_REDO_H
#define STORAGE_SEGMENT_TXN_STEP_REDO_H

#include <string.h>

#include "storage/segment/redo.h"
#include "storage/segment/txn/step.h"

/** Returns true if the store is inside one of the write spans. */
static inline bool step_may_store(const struct step_span *span, uint32_t span_count, const struct step_store *store)
{
    for (const struct step_span *end = span + span_count; span < end; span++)
        if (span->write && store->offset >= span->offset &&
            store->offset + store->length <= span->offset + span->length)
            return true;
    return false;
}

/** Copies the step's stores into `redo`. If `wide` is not NULL, it supplies the spans and stores. */
static inline void step_fill_redo(const struct segment_step *step, const struct step_arrays *wide,
                                  struct redo_record *redo)
{
    const struct step_store *store = wide ? wide->store : step->store;
    MC_ASSERT(step->store_count <= (wide ? MULTI_RANGES_MAX : STEP_STORES_MAX));
    redo->range_count = step->store_count;
    redo->data_bytes = 0;
    for (uint32_t i = 0; i < step->store_count; i++, store++) {
        MC_ASSERT(redo->data_bytes + store->length <= step->store_bytes);
        MC_ASSERT(wide ? !MC_DEBUG || step_may_store(wide->span, step->span_count, store)
                       : step_may_store(step->span, step->span_count, store));
        redo->range[i] = (struct redo_range){store->offset, store->length};
        uint8_t *to = redo_data(redo) + redo->data_bytes;
        if (to != store->data) /* see segment_get_step_buffer() */
            memmove(to, store->data, store->length);
        redo->data_bytes += store->length;
    }
}

#endif
