/* SPDX-License-Identifier: Apache-2.0 */
#include "client/call.h"

#include "client/direct/direct_multi.h"
#include "client/direct/direct_read.h"
#include "client/operation_functions.h"
#include "client/queue.h"
#include "client/submit.h"

struct call {
    bool done;
    enum mcomp_status status;
    uint64_t value;
    struct mcomp_error *error; /* caller's; may be NULL */
};

static void complete(void *arg, const struct mcomp_completion *completion)
{
    struct call *call = arg;
    call->done = true;
    call->status = completion->status;
    call->value = completion->value;
    if (completion->error && call->error)
        *call->error = *completion->error;
}

enum mcomp_status call_now(struct mcomp *grid, struct submission *wanted, uint32_t timeout_ms, uint64_t *value, struct mcomp_error *error)
{
    const struct operation *operation = &operations[wanted->kind];
    struct call call = {.error = error};
    struct mcomp_queue *queue;
    enum mcomp_status status = operation->check(grid, wanted, error);
    if (status != MCOMP_OK || (wanted->length == 0 && operation->unit > 0)) /* no bytes: nothing to do */
        return status;
    wanted->callback = complete;
    wanted->arg = &call;
    wanted->timeout_ms = submit_timeout_ms(grid, timeout_ms);
    wanted->deadline_ns = wanted->timeout_ms == MCOMP_NO_TIMEOUT ? NEVER : clock_mono_ns() + (uint64_t)wanted->timeout_ms * 1000000u;
    status = pool_take(grid, &queue, wanted->timeout_ms, wanted->deadline_ns, error);
    if (status != MCOMP_OK)
        return plan_refuse(wanted, status, error);
    status = submit(queue, wanted, error);
    if (status == MCOMP_OK) {
        queue_run_until(queue, &call.done);
        status = call.status;
    }
    pool_give(queue);
    if (status == MCOMP_OK && value)
        *value = call.value;
    return status;
}

enum mcomp_status call_node(struct mcomp *grid, enum wire_op kind, uint32_t node, void *message, query_taker *take, void *arg, uint32_t timeout_ms,
                            struct mcomp_error *error)
{
    struct query query = query_of(kind, message, take, arg);
    struct submission wanted = {.kind = kind, .node = node, .query = &query};
    return call_now(grid, &wanted, timeout_ms, NULL, error);
}

/* ---- reads, writes and words ---- */

/* This and the next one are out of line, so that the shortest local reads do not pay for their registers. */
static __attribute__((noinline)) enum mcomp_status ask_to_read(struct mcomp *grid, uint64_t address, void *buffer, size_t length, uint32_t timeout_ms,
                                                               struct mcomp_error *error)
{
    if ((length == 8 && local_read(grid, address, buffer, 8)) || local_read_slowly(grid, address, buffer, length))
        return MCOMP_OK;
    struct submission wanted = {.kind = WIRE_OP_READ, .address = address, .length = length, .data = buffer};
    return call_now(grid, &wanted, timeout_ms, NULL, error);
}

static __attribute__((noinline)) enum mcomp_status read_64(struct mcomp *grid, uint64_t address, void *buffer, size_t length, uint32_t timeout_ms,
                                                           struct mcomp_error *error)
{
    return local_read(grid, address, buffer, READER_SHORT_BYTES) ? MCOMP_OK : ask_to_read(grid, address, buffer, length, timeout_ms, error);
}

enum mcomp_status mcomp_read(struct mcomp *grid, uint64_t address, void *buffer, size_t length, uint32_t timeout_ms, struct mcomp_error *error)
{
    if (__builtin_expect(length != READER_SHORT_BYTES, 0))
        return ask_to_read(grid, address, buffer, length, timeout_ms, error);
    return local_read_only(grid, address, buffer, READER_SHORT_BYTES) ? MCOMP_OK : read_64(grid, address, buffer, length, timeout_ms, error);
}

enum mcomp_status mcomp_write(struct mcomp *grid, uint64_t address, const void *data, size_t length, uint32_t timeout_ms,
                              struct mcomp_error *error)
{
    struct submission wanted = {.kind = WIRE_OP_WRITE, .address = address, .length = length, .data = (void *)data};
    return call_now(grid, &wanted, timeout_ms, NULL, error);
}

enum mcomp_status mcomp_fetch_add(struct mcomp *grid, uint64_t address, uint64_t delta, uint64_t *before, uint32_t timeout_ms,
                                  struct mcomp_error *error)
{
    struct submission wanted = {.kind = WIRE_OP_FETCH_ADD, .address = address, .length = ATOMIC_WORD_BYTES, .operand = delta};
    return call_now(grid, &wanted, timeout_ms, before, error);
}

enum mcomp_status mcomp_compare_and_swap(struct mcomp *grid, uint64_t address, uint64_t expected, uint64_t desired, uint64_t *found,
                                         uint32_t timeout_ms, struct mcomp_error *error)
{
    struct submission wanted = submission_of_swap(address, expected, desired);
    return call_now(grid, &wanted, timeout_ms, found, error);
}

enum mcomp_status mcomp_multi(struct mcomp *grid, const struct mcomp_range *ranges, size_t count, uint32_t timeout_ms,
                              struct mcomp_error *error)
{
    if (local_multi(grid, ranges, count))
        return MCOMP_OK;
    struct submission wanted = {.kind = WIRE_OP_MULTI, .ranges = ranges, .operand = count};
    return call_now(grid, &wanted, timeout_ms, NULL, error);
}
