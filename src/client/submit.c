/* SPDX-License-Identifier: Apache-2.0 */
#include "client/submit.h"

#include "client/direct/direct_multi.h"
#include "client/direct/direct_read.h"
#include "client/op.h"

#define COARSE_FROM_MS 100u /* longer time-outs use the cheap clock, which is up to a tick behind */
#define SHARED_TICKS 2u     /* it may be one behind when callbacks begin, and sometimes continues while they run */

/** The coarse clock costs a quarter of the other and is at most its resolution behind, which is added: later by a tick, never earlier. */
static uint64_t deadline_ns(const struct mcomp *grid, uint32_t timeout_ms)
{
    uint64_t timeout_ns = (uint64_t)timeout_ms * 1000000u;
    if (timeout_ms == MCOMP_NO_TIMEOUT)
        return NEVER;
    if (timeout_ms < COARSE_FROM_MS)
        return clock_mono_ns() + timeout_ns;
    return clock_coarse_ns() + grid->tick_ns + timeout_ns;
}

enum mcomp_status submit_later(struct mcomp_queue *queue, struct submission *wanted, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                             struct mcomp_error *error)
{
    enum mcomp_status status = operations[wanted->kind].check(queue->grid, wanted, error);
    if (status != MCOMP_OK)
        return status;
    wanted->callback = callback;
    wanted->arg = arg;
    wanted->timeout_ms = submit_timeout_ms(queue->grid, timeout_ms);
    wanted->deadline_ns = deadline_ns(queue->grid, wanted->timeout_ms);
    return submit(queue, wanted, error);
}

/* ---- deadlines of what callbacks submit ---- */

void submit_share_clock(struct mcomp_queue *queue)
{
    queue->shared_ns = clock_coarse_ns() + SHARED_TICKS * queue->grid->tick_ns;
}

/** The end of a call that is made now. */
static inline uint64_t shared_deadline_ns(const struct mcomp_queue *queue, uint32_t timeout_ms)
{
    return queue->shared_ns + (uint64_t)timeout_ms * 1000000u;
}

/** The callbacks have taken long. It is not known when each call was made, so each gets all of that time in addition. */
static __attribute__((noinline, cold)) void postpone(const struct mcomp_queue *queue, uint64_t late_ns)
{
    struct op *op;
    for (size_t i = 0; (op = op_at(queue, i)); i++)
        if (op->used && op->deadline_ns == shared_deadline_ns(queue, op->timeout_ms))
            op->deadline_ns += late_ns;
}

void submit_end_sharing(struct mcomp_queue *queue)
{
    uint64_t latest_ns = clock_coarse_ns() + queue->grid->tick_ns; /* that any of them was made */
    if (__builtin_expect(latest_ns > queue->shared_ns, 0))
        postpone(queue, latest_ns - queue->shared_ns);
    queue->shared_ns = 0;
}

/* ---- reads and writes ---- */

/** Begin a read or a write as most are: all of it is on one node, and there is memory for it. The deadline remains to be set. NULL: it is unusual, and nothing
 *  was done. */
static ALWAYS_INLINE struct op *submit_range(struct mcomp_queue *queue, enum wire_op kind, uint64_t address, void *data, uint64_t length,
                                             mcomp_callback callback, void *arg)
{
    const struct mcomp *grid = queue->grid;
    uint64_t offset, node = split_place(&grid->segment, address, &offset);
    bool on_one_node = address < grid->bytes && length - 1 < grid->segment.bytes - offset;
    struct conn *conn = on_one_node && !queue->closing ? queue->conns[node] : NULL;
    if (__builtin_expect(!conn || !queue->free_ops || !queue->slots.free || queue->trace, 0))
        return NULL;
    struct op *op = op_take(queue, &role_plain, kind);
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
    op_set_deadline(op, deadline_ns(op->queue->grid, op->timeout_ms));
    return MCOMP_OK;
}

/* The last three parameters are those of mcomp_queue_read() in its order, so that they need not be moved for a jump. */
static __attribute__((noinline)) enum mcomp_status submit_unusual_range(struct mcomp_queue *queue, uint64_t address, void *data, size_t length,
                                                                        uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error,
                                                                        enum wire_op kind)
{
    struct submission wanted = {.kind = kind, .address = address, .length = length, .data = data};
    return submit_later(queue, &wanted, timeout_ms, callback, arg, error);
}

/** All that needs a call comes last: then no register has to be saved. */
static ALWAYS_INLINE enum mcomp_status submit_range_later(struct mcomp_queue *queue, enum wire_op kind, uint64_t address, void *data, uint64_t length,
                                                          uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    struct op *op = submit_range(queue, kind, address, data, length, callback, arg);
    if (__builtin_expect(!op, 0))
        return submit_unusual_range(queue, address, data, length, timeout_ms, callback, arg, error, kind);
    op->timeout_ms = submit_timeout_ms(queue->grid, timeout_ms);
    if (queue->shared_ns == 0 || op->timeout_ms - COARSE_FROM_MS >= MCOMP_NO_TIMEOUT - COARSE_FROM_MS)
        return set_deadline(op);
    op_set_deadline(op, shared_deadline_ns(queue, op->timeout_ms));
    return MCOMP_OK;
}

/* ---- operations of any kind ---- */

enum mcomp_status submit(struct mcomp_queue *queue, const struct submission *wanted, struct mcomp_error *error)
{
    const struct operation *operation = &operations[wanted->kind];
    struct op *op = NULL;
    if (operation->plan == plan_range)
        op = submit_range(queue, wanted->kind, wanted->address, wanted->data, wanted->length, wanted->callback, wanted->arg);
    if (op) {
        op->timeout_ms = wanted->timeout_ms;
        op_set_deadline(op, wanted->deadline_ns);
        return MCOMP_OK;
    }
    if (queue->closing)
        return plan_refuse(wanted, error_set(error, MCOMP_CANCELLED, 0, MCOMP_NO_NODE, "the queue is being cancelled and accepts no new operations"), error);
    if (!(op = op_new(queue, operation->role, wanted->kind)))
        return plan_refuse(wanted, error_memory(error), error);
    op->callback = wanted->callback;
    op->arg = wanted->arg;
    op->range = (struct span_range){wanted->address, wanted->length};
    op->timeout_ms = wanted->timeout_ms;
    op_set_deadline(op, wanted->deadline_ns);
    if (!operation->plan(op, wanted)) {
        op_drop(op);
        return plan_refuse(wanted, error_memory(error), error);
    }
    queue->pending++;
    return MCOMP_OK;
}

/* ---- calls ---- */

/** Some nodes may be on this machine. */
static __attribute__((noinline)) enum mcomp_status read_near(struct mcomp_queue *queue, uint64_t address, void *buffer, size_t length, uint32_t timeout_ms,
                                                             mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    if ((length == READER_SHORT_BYTES && local_read(queue->grid, address, buffer, READER_SHORT_BYTES)) ||
        local_read_with_retries(queue->grid, address, buffer, length))
        length = 0; /* nothing is left to do but to call back */
    return submit_range_later(queue, WIRE_OP_READ, address, buffer, length, timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_read(struct mcomp_queue *queue, uint64_t address, void *buffer, size_t length, uint32_t timeout_ms,
                                   mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    if (queue->grid->local)
        return read_near(queue, address, buffer, length, timeout_ms, callback, arg, error);
    return submit_range_later(queue, WIRE_OP_READ, address, buffer, length, timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_write(struct mcomp_queue *queue, uint64_t address, const void *data, size_t length, uint32_t timeout_ms,
                                    mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    return submit_range_later(queue, WIRE_OP_WRITE, address, (void *)data, length, timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_fetch_add(struct mcomp_queue *queue, uint64_t address, uint64_t delta, uint32_t timeout_ms,
                                        mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    struct submission wanted = {.kind = WIRE_OP_FETCH_ADD, .address = address, .length = ATOMIC_WORD_BYTES, .operand = delta};
    return submit_later(queue, &wanted, timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_compare_and_swap(struct mcomp_queue *queue, uint64_t address, uint64_t expected, uint64_t desired,
                                               uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    struct submission wanted = submission_of_swap(address, expected, desired);
    return submit_later(queue, &wanted, timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_multi(struct mcomp_queue *queue, const struct mcomp_range *ranges, size_t count, uint32_t timeout_ms,
                                    mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    if (local_multi(queue->grid, ranges, count))
        count = 0; /* nothing is left to do but to call back */
    struct submission wanted = {.kind = WIRE_OP_MULTI, .ranges = ranges, .operand = count};
    return submit_later(queue, &wanted, timeout_ms, callback, arg, error);
}
