/* SPDX-License-Identifier: Apache-2.0 */
/** Like fast_step.h, for a step that uses a few stripes and finds out which while it runs, as steps on job queues do.
 *
 *      if (multi_stripe_begin(&step, ...)) {
 *          bytes = multi_stripe_lock(&step, ...);    for each range, before reading it
 *          multi_stripe_commit(&step, ...);          or not
 *          multi_stripe_end(&step);
 *      }
 *
 *  Nothing here waits, so ranges may be locked in any order. If a call fails, nothing was changed, and the caller must
 *  use segment_execute(). */
#ifndef STORAGE_SEGMENT_TXN_MULTI_STRIPE_STEP_H
#define STORAGE_SEGMENT_TXN_MULTI_STRIPE_STEP_H

#include "storage/segment/txn/transaction.h"

#define MULTI_STRIPE_MAX 4u
#define MULTI_STRIPE_BYTES_MAX 6144u /* Total of a step's stores and its reply. */

struct change_log;
struct stripe;

/** A step in progress. Until it ends, the calling thread must not sleep or start another operation. */
struct multi_stripe_step {
    struct segment *segment;
    struct change_log *changes; /* NULL if changes are not recorded. */
    uint32_t writer, ticket;
    uint32_t stripe_count;
    struct stripe *stripe[MULTI_STRIPE_MAX];
};

/** Starts a step. The transaction's session must be locked. Returns false if the gate is closed or the change log is
 *  full. */
MUST_CHECK bool multi_stripe_begin(struct multi_stripe_step *step, struct segment *segment, uint32_t writer);

/** Locks a range for writing, and returns its bytes. Returns NULL if a stripe is busy or has locked lines, or if the
 *  step would have too many stripes. */
MUST_CHECK const uint8_t *multi_stripe_lock(struct multi_stripe_step *step, uint64_t offset, uint64_t length);

/** Performs 1 to STEP_STORES_MAX stores in locked ranges, commits transaction `id`, and saves its reply in the lane.
 *  `id` must satisfy fast_step_is_new(). Call it at most once per step. Returns false if there is no space for the
 *  reply. */
MUST_CHECK bool multi_stripe_commit(const struct multi_stripe_step *step, const struct lane_id *id,
                                    const struct step_store *stores, uint32_t count, const uint8_t *reply,
                                    uint32_t reply_bytes);

void multi_stripe_end(const struct multi_stripe_step *step);

#endif
