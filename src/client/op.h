/* SPDX-License-Identifier: Apache-2.0 */
/** Operations. An operation is one API call; it is split into pieces (single-node requests), and has one completion. */
#ifndef CLIENT_OP_H
#define CLIENT_OP_H

#include "client/operation_functions.h"
#include "client/trace.h"

/* ---- allocation ---- */

/** Allocates another chunk of free operations. Returns false if out of memory. */
bool ops_grow(struct mcomp_queue *queue);

/** Takes an operation from the free list, which must not be empty. */
static inline struct op *op_alloc(struct mcomp_queue *queue, const struct role *role, enum wire_op kind)
{
    struct op *op = queue->free_ops;
    queue->free_ops = op->next_free;
    op->role = role;
    op->value = 0;
    op->kind = (uint8_t)kind;
    op->status = MCOMP_OK;
    op->used = true;
    op->has_default_timeout = false;
    TAILQ_INIT(&op->pieces); /* `failure` and `multi` are already NULL, and the other fields are set before use */
    return op;
}

/** Allocates an operation. Returns NULL if out of memory. */
static inline struct op *op_new(struct mcomp_queue *queue, const struct role *role, enum wire_op kind)
{
    return queue->free_ops || ops_grow(queue) ? op_alloc(queue, role, kind) : NULL;
}

/** Frees the optional parts of an operation: `failure` and `multi`. */
void op_free_details(struct op *op);

/** Like op_free(), for an operation that has neither `failure` nor `multi`. */
static inline void op_recycle(struct mcomp_queue *queue, struct op *op)
{
    op->used = false;
    op->next_free = queue->free_ops;
    queue->free_ops = op;
}

static inline void op_free(struct op *op)
{
    if (__builtin_expect(op->failure || op->multi, 0))
        op_free_details(op);
    op_recycle(op->queue, op);
}

/* ---- lifecycle ---- */

/** Allocates an internal operation, which has no caller. Returns NULL if out of memory. */
struct op *op_internal(struct mcomp_queue *queue, const struct role *role);

/** Cancels an operation without calling its callback. Responses to its pieces in flight will be ignored. */
void op_drop(struct op *op);
void op_end_internal(struct op *op);

/** Returns the i-th allocated operation, whether in use or free, or NULL if there is none. */
struct op *op_at(const struct mcomp_queue *queue, size_t i);

/** Like op_set_deadline(), for a short delay of an operation that is no step. After a burst has enlarged the queue, it
 *  lists the operation in queue->timers, so that the deadline needs no scan of all operations. */
void op_set_timer(struct op *op, uint64_t at_ns);

/** Returns true if the operation is in queue->timers. That list may also have entries whose index is out of date. */
static inline bool op_is_timer(const struct op *op)
{
    return op->role != &role_step && op->timer_index < op->queue->timer_count &&
           op->queue->timers[op->timer_index] == op;
}

/** Detaches a piece from its operation. A queued piece is never sent; the response to a sent one is ignored. */
void op_withdraw_piece(struct piece *piece);

/** Records the reason for the operation's failure, unless one is already recorded. `conn` identifies the node at fault,
 *  and may be NULL. */
void op_record_failure(struct op *op, const struct conn *conn, const struct err *reason);

/** Fills the queue's error for a failed operation, except for the spans, and returns it. */
struct mcomp_error *op_error(const struct op *op);

/** Frees an operation that has no pieces left, and calls its callback. `error` is the completed op_error(), or NULL on
 *  success. */
static inline void op_finish(struct op *op, struct mcomp_error *error)
{
    struct mcomp_queue *queue = op->queue;
    struct mcomp_completion completion = {(enum mcomp_status)op->status, error ? 0 : op->value, error};
    mcomp_callback callback = op->callback;
    void *arg = op->arg;
    TRACE(queue, "%s ends: %s", operations[op->kind].name, status_name(completion.status));
    op_free(op);
    if (--queue->pending == 0 && queue->internal == 0)
        queue->deadline_ns = queue->scan_ns = NEVER;
    queue->called_back++;
    callback(arg, &completion);
}

#endif
