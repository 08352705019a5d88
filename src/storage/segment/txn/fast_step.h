/* SPDX-License-Identifier: Apache-2.0 */
/** Fast path of segment_execute() for a step that writes to one stripe, as most dictionary steps do.
 *
 *      if (fast_step_begin(&step, ...)) {    then read the data and compute the change
 *          fast_step_commit(&step, ...);      or fast_step_refuse(), fast_step_store(), or none
 *          fast_step_end(&step);
 *      }
 *
 *  It performs the same stores in the same order, and appends the same change record, but never waits. If the gate is
 *  closed, the change log is full, another thread holds the stripe, or a transaction has locked one of its lines,
 *  fast_step_begin() fails and the caller must use segment_execute(). */
#ifndef STORAGE_SEGMENT_TXN_FAST_STEP_H
#define STORAGE_SEGMENT_TXN_FAST_STEP_H

#include "storage/segment/txn/transaction.h"

#define FAST_STORES_MAX 4u
#define FAST_STORE_BYTES_MAX 6144u /* Total of a step's stores. */
#define FAST_REPLY_BYTES 64u

struct change_log;
struct stripe;

/** A fast step in progress. Until it ends, the calling thread must not sleep or start another operation. */
struct fast_step {
    struct segment *segment;
    struct stripe *stripe;
    struct change_log *changes; /* NULL if changes are not recorded. */
    uint32_t writer, ticket;
};

/** Returns true if `id` names a new transaction that its lane can start now. The session must be valid and locked. */
MUST_CHECK bool fast_step_is_new(const struct segment *segment, const struct lane_id *id);

/** Locks the stripe that contains `offset`. Returns false if the fast path does not apply. Read the data with
 *  segment_look(). */
MUST_CHECK bool fast_step_begin(struct fast_step *step, struct segment *segment, uint32_t writer, uint64_t offset);

/** Performs the stores, commits transaction `id`, and saves its reply in the lane. Call it at most once per step. The
 *  session must have been locked since before fast_step_begin(), and `id` must satisfy fast_step_is_new(). The stores
 *  must be inside the stripe and must not overlap. */
void fast_step_commit(const struct fast_step *step, const struct lane_id *id, const struct step_store *stores,
                      uint32_t count, const uint8_t reply[FAST_REPLY_BYTES]);

/** Like fast_step_commit(), but stores nothing, and records that the step was refused. */
void fast_step_refuse(const struct fast_step *step, const struct lane_id *id, uint32_t refusal);

/** Like fast_step_commit(), for a step whose outcome is not saved in a lane. */
void fast_step_store(const struct fast_step *step, const struct step_store *stores, uint32_t count);

void fast_step_end(const struct fast_step *step);

#endif
