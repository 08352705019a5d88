/* SPDX-License-Identifier: Apache-2.0 */
/** Submits operations to a queue. */
#ifndef CLIENT_SUBMIT_H
#define CLIENT_SUBMIT_H

#include "base/time_units.h"
#include "client/engine.h"

/* timeouts of at least this length use the cheaper coarse clock, which lags by up to a tick */
#define COARSE_FROM_MS 100u

static inline uint32_t submit_timeout_ms(const struct mcomp *grid, uint32_t timeout_ms)
{
    return timeout_ms == MCOMP_TIMEOUT_DEFAULT ? grid->timeout_ms : timeout_ms;
}

static inline struct submission swap_submission(uint64_t address, uint64_t expected, uint64_t desired)
{
    return (struct submission){.kind = WIRE_OP_COMPARE_AND_SWAP,
                               .address = address,
                               .length = ATOMIC_WORD_BYTES,
                               .operand = expected,
                               .desired = desired};
}

/** Builds the query for a submission. `message` is the protobuf message for `kind`, and must outlive the query. */
struct query query_create(enum wire_op kind, void *message, query_taker *take, void *arg);

/** Starts an operation that has passed its check. Errors: RESOURCE_EXHAUSTED; CANCELLED while the queue is being
 *  cancelled. */
MUST_CHECK enum mcomp_status submit(struct mcomp_queue *queue, const struct submission *submission,
                                    struct mcomp_error *error);

/** Checks and starts an asynchronous operation on a user's queue. Sets the callback, argument, timeout and deadline of
 *  *submission. */
MUST_CHECK enum mcomp_status submit_async(struct mcomp_queue *queue, struct submission *submission, uint32_t timeout_ms,
                                          mcomp_callback callback, void *arg, struct mcomp_error *error);

/** Until submit_unshare_clock(), reads, writes, gets and steps submitted by callbacks compute their deadlines from a
 *  single clock reading. For short reads, this saves a sixth of the client's time. */
void submit_share_clock(struct mcomp_queue *queue);
void submit_unshare_clock(struct mcomp_queue *queue);

/** Returns true if the deadline for this timeout may be computed from the shared clock reading. */
static inline bool submit_can_share_clock(const struct mcomp_queue *queue, uint32_t timeout_ms)
{
    return queue->shared_ns != 0 && timeout_ms - COARSE_FROM_MS < MCOMP_NO_TIMEOUT - COARSE_FROM_MS;
}

/** Returns the deadline of an operation submitted now, based on the shared clock reading. */
static inline uint64_t submit_shared_deadline_ns(const struct mcomp_queue *queue, uint32_t timeout_ms)
{
    return queue->shared_ns + (uint64_t)timeout_ms * NS_PER_MS;
}

/** Returns the deadline of an operation submitted now, by reading the clock. It may be a tick late, but is never
 *  early. */
uint64_t submit_deadline_ns(const struct mcomp *grid, uint32_t timeout_ms);

#endif
