/* SPDX-License-Identifier: Apache-2.0 */
/** Fast path of segment_execute() for a step that writes to one stripe, as most dictionary steps do.
 *
 *      if (fast_step_begin(&change, ...)) {    then read the data and compute the change
 *          fast_step_commit(&change, ...);      or fast_step_store(), or neither
 *          fast_step_end(&change);
 *      }
 *
 *  It performs the same stores in the same order, but handles no rare cases. If changes are being recorded, the gate is closed, another thread holds the
 *  stripe, or a transaction has locked one of its lines, fast_step_begin() fails and the caller must use segment_execute(). */
#ifndef STORAGE_SEGMENT_TXN_FAST_STEP_H
#define STORAGE_SEGMENT_TXN_FAST_STEP_H

#include "storage/segment/txn/transaction.h"

#define FAST_STORES_MAX 3u

struct stripe;

/** A fast step in progress. Until it ends, the calling thread must not sleep or start another operation. */
struct fast_step {
    struct segment *segment;
    struct stripe *stripe;
    uint32_t writer, ticket;
};

/** Locks the stripe that contains `offset`. Returns false if the fast path does not apply. Read the data with segment_look(). */
MUST_CHECK bool fast_step_begin(struct fast_step *change, struct segment *segment, uint32_t writer, uint64_t offset);

/** Performs the stores, commits transaction `id`, and saves a reply of FAST_REPLY_BYTES in its lane. Call it at most once per step. The session must be
 *  locked, and `id` must be next in its lane. The stores must be inside the stripe and must not overlap. */
#define FAST_REPLY_BYTES 64u
void fast_step_commit(const struct fast_step *change, const struct lane_id *id, const struct step_store *stores, uint32_t count,
                         const uint8_t answer[FAST_REPLY_BYTES]);

/** Like fast_step_commit(), for a step whose outcome is not recorded. */
void fast_step_store(const struct fast_step *change, const struct step_store *stores, uint32_t count);

void fast_step_end(const struct fast_step *change);

#endif
