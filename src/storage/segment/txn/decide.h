/* SPDX-License-Identifier: Apache-2.0 */
/** Outcomes of transactions in their records. Private to segment/. */
#ifndef STORAGE_SEGMENT_TXN_DECIDE_H
#define STORAGE_SEGMENT_TXN_DECIDE_H

#include "storage/segment/internal.h"

/** The lane of a transaction whose session is locked. */
static inline uint64_t decide_lane_of(const struct segment *segment, const struct lane_id *id)
{
    MC_ASSERT(id->session < segment->sessions.count && id->lane < LANES && id->generation != 0);
    MC_ASSERT(segment->sessions.session[id->session].generation == id->generation);
    return (uint64_t)id->session * LANES + id->lane;
}

/** A new transaction is aborted: tell the caller, and have it in the record if there is one (id is not NULL). */
void decide_against(struct segment *segment, const struct lane_id *id, enum lane_reason reason, uint32_t failed_compare, struct lane_view *view);

#endif
