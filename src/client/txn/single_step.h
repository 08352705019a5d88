/* SPDX-License-Identifier: Apache-2.0 */
/** Transactions that consist of one step, such as a dictionary put.
 *
 *  Nearly all of them commit at the first request. Such a step needs only a lane, so it starts as an operation with
 *  role_step, without a run or a struct mcomp_txn. Any other event first promotes it to the run that it would have been
 *  (RUN_FAST_PATH), and role_run handles the event. To make promotion infallible, each step reserves one of the queue's
 *  free runs, without touching its memory. */
#ifndef CLIENT_TXN_SINGLE_STEP_H
#define CLIENT_TXN_SINGLE_STEP_H

#include "client/structures/dict_operation.h"
#include "client/txn/sessions.h"

#define VOTE_MARGIN_NS 200000000u

/** Returns how long before the caller's deadline an Execute expires. That leaves time to resolve the outcome of one
 *  that has waited for a lock. */
static inline uint64_t vote_margin_ns(uint64_t left_ns)
{
    return earlier(left_ns / 4, VOTE_MARGIN_NS);
}

/** Reserves a lane and a run for a step. Returns NULL, having done nothing, if the step must start as a run. */
static ALWAYS_INLINE struct lane *single_step_reserve(struct conn *conn, const struct dict_request *request,
                                                      uint64_t now_ns)
{
    struct mcomp_queue *queue = conn->queue;
    if (queue->spare_runs == 0 || conn->state != CONN_READY || request->bytes > conn->max_response ||
        conn->windows[request->call_class].calls >= WINDOW_CALLS)
        return NULL;
    struct lane *lane = lane_try_acquire(conn, now_ns);
    if (lane)
        queue->spare_runs--;
    return lane;
}

/** Queues a step on the reserved lane. The queue must have a free piece. `left_ns` is the time until the caller's
 *  deadline. */
static ALWAYS_INLINE void single_step_start(struct op *op, struct conn *conn, struct lane *lane,
                                            struct dict_request *request, uint64_t deadline_ns, uint64_t left_ns)
{
    struct piece *piece = piece_alloc(&op->queue->slots, op, conn, WIRE_OP_EXECUTE_STEPS);
    piece->length = request->bytes;
    op->role = &role_step;
    op->dict = request;
    op->lane = lane;
    conn->windows[request->call_class].calls++;
    op->margin_ns = deadline_ns == NEVER ? 0 : vote_margin_ns(left_ns);
    op_set_deadline(op, deadline_ns - op->margin_ns);
    conn_append(conn, piece);
}

#endif
