/* SPDX-License-Identifier: Apache-2.0 */
/** The short way of segment_execute() for a step that stores in one stripe and is on record in a lane, as most steps on dictionaries do.
 *
 *      if (!segment_short_begin(&change, …))   look at the bytes, and work the change out
 *      segment_short_store(&change, …)         or not
 *      segment_short_end(&change)
 *
 *  What it stores, and in which order, is the same. It knows nothing of what is rare: where changes are recorded or the gate is closed, where another thread
 *  has the stripe, and where a transaction has locked a line of it, nothing begins, and the caller uses segment_execute(). */
#ifndef STORAGE_SEGMENT_TXN_FAST_STEP_H
#define STORAGE_SEGMENT_TXN_FAST_STEP_H

#include "storage/segment/txn/transaction.h"

#define SHORT_STORES_MAX 3u

struct stripe;

/** A change under way. The calling thread must not sleep meanwhile, nor begin another operation. */
struct segment_short {
    struct segment *segment;
    struct stripe *stripe;
    uint32_t writer, ticket;
};

/** Hold the stripe of `offset` still. False: see above. The bytes are those of segment_look(). */
MUST_CHECK bool segment_short_begin(struct segment_short *change, struct segment *segment, uint32_t writer, uint64_t offset);

/** Store all, and commit the transaction `id`, whose session is locked and which is the next one of its lane. The answer is put on record; it has up to
 *  SHORT_ANSWER_BYTES. At most once. The stores lie in the stripe, and none overlaps another. */
#define SHORT_ANSWER_BYTES 64u
void segment_short_store(const struct segment_short *change, const struct lane_id *id, const struct step_store *stores, uint32_t count,
                         const uint8_t answer[SHORT_ANSWER_BYTES]);

void segment_short_end(const struct segment_short *change);

#endif
