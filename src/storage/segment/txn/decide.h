/* SPDX-License-Identifier: Apache-2.0 */
/** Stores transaction outcomes in their lanes. Private to segment/. */
#ifndef STORAGE_SEGMENT_TXN_DECIDE_H
#define STORAGE_SEGMENT_TXN_DECIDE_H

#include "storage/segment/internal.h"

/** Returns the lane index of a transaction. Its session must be locked. */
static inline uint64_t decide_lane_index(const struct segment *segment, const struct lane_id *id)
{
    MC_ASSERT(id->session < segment->sessions.count && id->lane < LANES && id->generation != 0);
    MC_ASSERT(segment->sessions.session[id->session].generation == id->generation);
    return (uint64_t)id->session * LANES + id->lane;
}

/** Aborts a new transaction. Fills *view with the outcome, and also stores it in the lane unless `id` is NULL. */
void decide_abort(struct segment *segment, const struct lane_id *id, enum lane_reason reason, uint32_t failed_compare,
                  struct lane_view *view);

#endif
