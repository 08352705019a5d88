/* SPDX-License-Identifier: Apache-2.0 */
#include "client/submit.h"

#include "base/time_units.h"
#include "client/direct/direct_multi.h"
#include "client/direct/direct_read.h"
#include "client/op.h"
#include "client/window.h"

/* the coarse clock may lag one tick when the callbacks start, and advance another while they run */
#define SHARED_TICKS 2u

/* The coarse clock costs a quarter of the precise one. Its maximum lag is added. */
uint64_t submit_deadline_ns(const struct mcomp *grid, uint32_t timeout_ms)
{
    uint64_t timeout_ns = (uint64_t)timeout_ms * NS_PER_MS;
    if (timeout_ms == MCOMP_NO_TIMEOUT)
        return NEVER;
    if (timeout_ms < COARSE_FROM_MS)
        return clock_mono_ns() + timeout_ns;
    return clock_coarse_ns() + grid->tick_ns + timeout_ns;
}

enum mcomp_status submit_async(struct mcomp_queue *queue, struct submission *submission, uint32_t timeout_ms,
                               mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    enum mcomp_status status = operations[submission->kind].check(queue->grid, submission, error);
    if (status != MCOMP_OK)
        return status;
    submission->callback = callback;
    submission->arg = arg;
    submission->timeout_ms = submit_timeout_ms(queue->grid, timeout_ms);
    submission->deadline_ns = submit_deadline_ns(queue->grid, submission->timeout_ms);
    submission->has_default_timeout |= timeout_ms == MCOMP_TIMEOUT_DEFAULT;
    if (operations[submission->kind].role == &role_run)
        return window_submit(queue, submission, error);
    return submit(queue, submission, error);
}

/* ---- deadlines of operations submitted by callbacks ---- */

void submit_share_clock(struct mcomp_queue *queue)
{
    queue->shared_ns = clock_coarse_ns() + SHARED_TICKS * queue->grid->tick_ns;
}

/** Extends the deadlines that were computed from the shared clock reading by `late_ns`, after slow callbacks. The
 *  submission times are unknown, so every operation gets the full extension. */
static __attribute__((noinline, cold)) void extend_deadlines(const struct mcomp_queue *queue, uint64_t late_ns)
{
    struct op *op;
    for (size_t i = 0; (op = op_at(queue, i)); i++)
        if (op->used && op->deadline_ns + (op->role == &role_step ? op->margin_ns : 0) ==
                            submit_shared_deadline_ns(queue, op->timeout_ms))
            op->deadline_ns += late_ns;
}

void submit_unshare_clock(struct mcomp_queue *queue)
{
    /* latest time at which an operation can have been submitted */
    uint64_t latest_ns = clock_coarse_ns() + queue->grid->tick_ns;
    if (__builtin_expect(latest_ns > queue->shared_ns, 0))
        extend_deadlines(queue, latest_ns - queue->shared_ns);
    queue->shared_ns = 0;
}

/* ---- reads and writes ---- */

/** Fast path for a read or write that is on one node and needs no allocation. The caller must still set the deadline.
 *  Returns NULL, having done nothing, in all other cases. */
static ALWAYS_INLINE struct op *submit_range(struct mcomp_queue *queue, enum wire_op kind, uint64_t address, void *data,
                                             uint64_t length, mcomp_callback callback, void *arg)
{
    const struct mcomp *grid = queue->grid;
    uint64_t offset, node = split_place(&grid->segment, address, &offset);
    bool on_one_node = address < grid->bytes && length - 1 < grid->segment.bytes - offset;
    struct conn *conn = on_one_node && !queue->closing ? queue->conns[node] : NULL;
    if (__builtin_expect(!conn || !queue->free_ops || !queue->slots.free || queue->trace, 0))
        return NULL;
    struct op *op = op_alloc(queue, &role_plain, kind);
    struct piece *piece = piece_alloc(&queue->slots, op, conn, kind);
    op->callback = callback;
    op->arg = arg;
    op->range = (struct span_range){address, length};
    piece->length = length;
    piece->range.address = address;
    piece->range.data = data;
    TAILQ_INSERT_TAIL(&conn->line, piece, line);
    conn_mark_dirty(conn);
    queue->pending++;
    return op;
}

static __attribute__((noinline)) enum mcomp_status set_deadline(struct op *op)
{
    op_set_deadline(op, submit_deadline_ns(op->queue->grid, op->timeout_ms));
    return MCOMP_OK;
}

/* The parameters are in the order of mcomp_queue_read(), with `kind` last, so that a tail call need not move them. */
static __attribute__((noinline)) enum mcomp_status submit_range_slow_path(struct mcomp_queue *queue, uint64_t address,
                                                                          void *data, size_t length,
                                                                          uint32_t timeout_ms, mcomp_callback callback,
                                                                          void *arg, struct mcomp_error *error,
                                                                          enum wire_op kind)
{
    struct submission submission = {.kind = kind, .address = address, .length = length, .data = data};
    return submit_async(queue, &submission, timeout_ms, callback, arg, error);
}

/** Submits an asynchronous read or write. All function calls are tail calls, so no registers need to be saved. */
static ALWAYS_INLINE enum mcomp_status submit_range_async(struct mcomp_queue *queue, enum wire_op kind,
                                                          uint64_t address, void *data, uint64_t length,
                                                          uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                          struct mcomp_error *error)
{
    struct op *op = submit_range(queue, kind, address, data, length, callback, arg);
    if (__builtin_expect(!op, 0))
        return submit_range_slow_path(queue, address, data, length, timeout_ms, callback, arg, error, kind);
    op->has_default_timeout = timeout_ms == MCOMP_TIMEOUT_DEFAULT;
    op->timeout_ms = submit_timeout_ms(queue->grid, timeout_ms);
    if (!submit_can_share_clock(queue, op->timeout_ms))
        return set_deadline(op);
    op_set_deadline(op, submit_shared_deadline_ns(queue, op->timeout_ms));
    return MCOMP_OK;
}

/* ---- operations of any kind ---- */

enum mcomp_status submit(struct mcomp_queue *queue, const struct submission *submission, struct mcomp_error *error)
{
    const struct operation *operation = &operations[submission->kind];
    struct op *op = NULL;
    if (operation->plan == plan_range)
        op = submit_range(queue, submission->kind, submission->address, submission->data, submission->length,
                          submission->callback, submission->arg);
    if (op) {
        op->has_default_timeout = submission->has_default_timeout;
        op->timeout_ms = submission->timeout_ms;
        op_set_deadline(op, submission->deadline_ns);
        return MCOMP_OK;
    }
    if (queue->closing)
        return plan_mark_not_done(submission,
                                  error_set(error, MCOMP_CANCELLED, 0, MCOMP_NO_NODE,
                                            "the queue is being cancelled and accepts no new operations"),
                                  error);
    if (!(op = op_new(queue, operation->role, submission->kind)))
        return plan_mark_not_done(submission, error_memory(error), error);
    op->callback = submission->callback;
    op->arg = submission->arg;
    op->range = (struct span_range){submission->address, submission->length};
    op->has_default_timeout = submission->has_default_timeout;
    op->timeout_ms = submission->timeout_ms;
    op_set_deadline(op, submission->deadline_ns);
    if (!operation->plan(op, submission)) {
        op_drop(op);
        return plan_mark_not_done(submission, error_memory(error), error);
    }
    queue->pending++;
    return MCOMP_OK;
}

/* ---- public API ---- */

/** Tries a direct read first, for handles that may have local nodes. */
static __attribute__((noinline)) enum mcomp_status read_direct_or_submit(struct mcomp_queue *queue, uint64_t address,
                                                                         void *buffer, size_t length,
                                                                         uint32_t timeout_ms, mcomp_callback callback,
                                                                         void *arg, struct mcomp_error *error)
{
    if ((length == READER_SHORT_BYTES && direct_read(queue->grid, address, buffer, READER_SHORT_BYTES)) ||
        direct_read_with_retries(queue->grid, address, buffer, length))
        length = 0; /* already done; submit an empty read just to run the callback */
    return submit_range_async(queue, WIRE_OP_READ, address, buffer, length, timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_read(struct mcomp_queue *queue, uint64_t address, void *buffer, size_t length,
                                   uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    if (queue->grid->local)
        return read_direct_or_submit(queue, address, buffer, length, timeout_ms, callback, arg, error);
    return submit_range_async(queue, WIRE_OP_READ, address, buffer, length, timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_write(struct mcomp_queue *queue, uint64_t address, const void *data, size_t length,
                                    uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    return submit_range_async(queue, WIRE_OP_WRITE, address, (void *)data, length, timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_fetch_add(struct mcomp_queue *queue, uint64_t address, uint64_t delta,
                                        uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                        struct mcomp_error *error)
{
    struct submission submission = {
        .kind = WIRE_OP_FETCH_ADD, .address = address, .length = ATOMIC_WORD_BYTES, .operand = delta};
    return submit_async(queue, &submission, timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_compare_and_swap(struct mcomp_queue *queue, uint64_t address, uint64_t expected,
                                               uint64_t desired, uint32_t timeout_ms, mcomp_callback callback,
                                               void *arg, struct mcomp_error *error)
{
    struct submission submission = swap_submission(address, expected, desired);
    return submit_async(queue, &submission, timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_multi(struct mcomp_queue *queue, const struct mcomp_range *ranges, size_t count,
                                    uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    if (direct_multi_read(queue->grid, ranges, count))
        count = 0; /* already done; submit an empty operation just to run the callback */
    struct submission submission = {.kind = WIRE_OP_MULTI, .ranges = ranges, .operand = count};
    return submit_async(queue, &submission, timeout_ms, callback, arg, error);
}
