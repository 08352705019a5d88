/* SPDX-License-Identifier: Apache-2.0 */
/** Submits operations to a queue. */
#ifndef CLIENT_SUBMIT_H
#define CLIENT_SUBMIT_H

#include "client/engine.h"

static inline uint32_t submit_timeout_ms(const struct mcomp *grid, uint32_t timeout_ms)
{
    return timeout_ms == MCOMP_TIMEOUT_DEFAULT ? grid->timeout_ms : timeout_ms;
}

static inline struct submission swap_submission(uint64_t address, uint64_t expected, uint64_t desired)
{
    return (struct submission){
        .kind = WIRE_OP_COMPARE_AND_SWAP, .address = address, .length = ATOMIC_WORD_BYTES, .operand = expected, .desired = desired};
}

/** Builds the query for a submission. `message` is the protobuf message for `kind`, and must outlive the query. */
struct query query_create(enum wire_op kind, void *message, query_taker *take, void *arg);

/** Starts an operation that has passed its check. Errors: RESOURCE_EXHAUSTED; CANCELLED while the queue is being cancelled. */
MUST_CHECK enum mcomp_status submit(struct mcomp_queue *queue, const struct submission *submission, struct mcomp_error *error);

/** Checks and starts an asynchronous operation on a user's queue. Sets the callback, argument, timeout and deadline of *submission. */
MUST_CHECK enum mcomp_status submit_async(struct mcomp_queue *queue, struct submission *submission, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                          struct mcomp_error *error);

/** Until submit_unshare_clock(), reads and writes submitted by callbacks compute their deadlines from a single clock reading. For short
 *  reads, this saves a sixth of the client's time. */
void submit_share_clock(struct mcomp_queue *queue);
void submit_unshare_clock(struct mcomp_queue *queue);

#endif
