/* SPDX-License-Identifier: Apache-2.0 */
#include "client/call.h"

#include "base/time_units.h"
#include "client/direct/direct_multi.h"
#include "client/direct/direct_read.h"
#include "client/in_server.h"
#include "client/operation_functions.h"
#include "client/queue.h"
#include "client/structures/dict_operation.h"
#include "client/submit.h"

struct sync_call {
    bool done;
    enum mcomp_status status;
    uint64_t value;
    struct mcomp_error *error; /* borrowed from the caller; may be NULL */
};

static void on_call_complete(void *arg, const struct mcomp_completion *completion)
{
    struct sync_call *call = arg;
    call->done = true;
    call->status = completion->status;
    call->value = completion->value;
    if (completion->error && call->error)
        *call->error = *completion->error;
}

static bool is_long_poll(const struct submission *submission)
{
    switch (submission->kind) {
    case WIRE_OP_EXECUTE:
        return submission->txn->wait_ms > 0;
    case WIRE_OP_EXECUTE_STEPS:
        return submission->dict->wait_ms > 0;
    case WIRE_OP_LOG_READ:
        return submission->query->request.log_read->wait_ms > 0;
    case WIRE_OP_HOLDERS:
        return submission->query->request.holders->wait_ms > 0;
    default:
        return false;
    }
}

static ALWAYS_INLINE enum mcomp_status run_call(struct mcomp *grid, struct submission *submission,
                                                const _Atomic bool *cancel, uint32_t timeout_ms, uint64_t *value,
                                                struct mcomp_error *error)
{
    const struct operation *operation = &operations[submission->kind];
    struct sync_call call = {.error = error};
    struct mcomp_queue *queue;
    enum mcomp_status status = operation->check(grid, submission, error);
    if (status != MCOMP_OK || (submission->length == 0 && operation->unit > 0)) /* an empty range needs no request */
        return status;
    submission->callback = on_call_complete;
    submission->arg = &call;
    submission->timeout_ms = submit_timeout_ms(grid, timeout_ms);
    submission->deadline_ns = submission->timeout_ms == MCOMP_NO_TIMEOUT
                                  ? NEVER
                                  : clock_mono_ns() + (uint64_t)submission->timeout_ms * NS_PER_MS;
    status =
        pool_acquire(grid, &queue, is_long_poll(submission), submission->timeout_ms, submission->deadline_ns, error);
    if (status != MCOMP_OK)
        return plan_mark_not_done(submission, status, error);
    status = submit(queue, submission, error);
    if (status == MCOMP_OK) {
        if (cancel)
            queue_run_until_cancelled(queue, &call.done, cancel);
        else
            queue_run_until(queue, &call.done);
        status = call.status;
    }
    pool_release(queue);
    if (status == MCOMP_OK && value)
        *value = call.value;
    return status;
}

enum mcomp_status call_sync(struct mcomp *grid, struct submission *submission, uint32_t timeout_ms, uint64_t *value,
                            struct mcomp_error *error)
{
    return run_call(grid, submission, grid->cancel, timeout_ms, value, error);
}

enum mcomp_status call_sync_cancellable(struct mcomp *grid, struct submission *submission, const _Atomic bool *cancel,
                                        uint32_t timeout_ms, struct mcomp_error *error)
{
    return run_call(grid, submission, cancel, timeout_ms, NULL, error);
}

void grid_set_cancel_flag(struct mcomp *grid, const _Atomic bool *cancel)
{
    grid->cancel = cancel;
}

struct call_group {
    struct sync_call result;
    size_t pending;
};

static void on_group_call_complete(void *arg, const struct mcomp_completion *completion)
{
    struct call_group *group = arg;
    if (group->result.status == MCOMP_OK)
        on_call_complete(&group->result, completion);
    group->result.done = --group->pending == 0;
}

enum mcomp_status call_sync_all(struct mcomp *grid, struct submission *submissions, size_t count, uint32_t timeout_ms,
                                struct mcomp_error *error)
{
    struct call_group group = {.result = {.status = MCOMP_OK, .error = error}};
    struct mcomp_queue *queue;
    timeout_ms = submit_timeout_ms(grid, timeout_ms);
    enum mcomp_status status =
        pool_acquire(grid, &queue, false, timeout_ms, submit_deadline_ns(grid, timeout_ms), error);
    if (status != MCOMP_OK)
        return status;
    for (size_t i = 0; i < count && status == MCOMP_OK; i++) {
        status = submit_async(queue, &submissions[i], timeout_ms, on_group_call_complete, &group, error);
        group.pending += status == MCOMP_OK;
    }
    group.result.status = status;
    if (group.pending > 0 && grid->cancel)
        queue_run_until_cancelled(queue, &group.result.done, grid->cancel);
    else if (group.pending > 0)
        queue_run_until(queue, &group.result.done);
    pool_release(queue);
    return group.result.status;
}

enum mcomp_status call_node(struct mcomp *grid, enum wire_op kind, uint32_t node, void *message, query_taker *take,
                            void *arg, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct query query = query_create(kind, message, take, arg);
    struct submission submission = {.kind = kind, .node = node, .query = &query};
    return call_sync(grid, &submission, timeout_ms, NULL, error);
}

/* ---- reads, writes and atomic operations ---- */

/* This function and the next are not inlined, so that the direct-read fast path need not save their registers. */
static __attribute__((noinline)) enum mcomp_status read_general(struct mcomp *grid, uint64_t address, void *buffer,
                                                                size_t length, uint32_t timeout_ms,
                                                                struct mcomp_error *error)
{
    if ((length == 8 && direct_read(grid, address, buffer, 8)) ||
        direct_read_with_retries(grid, address, buffer, length))
        return MCOMP_OK;
    struct submission submission = {.kind = WIRE_OP_READ, .address = address, .length = length, .data = buffer};
    return call_sync(grid, &submission, timeout_ms, NULL, error);
}

static __attribute__((noinline)) enum mcomp_status read_64_bytes(struct mcomp *grid, uint64_t address, void *buffer,
                                                                 size_t length, uint32_t timeout_ms,
                                                                 struct mcomp_error *error)
{
    return direct_read(grid, address, buffer, READER_SHORT_BYTES)
               ? MCOMP_OK
               : read_general(grid, address, buffer, length, timeout_ms, error);
}

enum mcomp_status mcomp_read(struct mcomp *grid, uint64_t address, void *buffer, size_t length, uint32_t timeout_ms,
                             struct mcomp_error *error)
{
    if (__builtin_expect(length != READER_SHORT_BYTES, 0))
        return read_general(grid, address, buffer, length, timeout_ms, error);
    return direct_read_single_node(grid, address, buffer, READER_SHORT_BYTES)
               ? MCOMP_OK
               : read_64_bytes(grid, address, buffer, length, timeout_ms, error);
}

enum mcomp_status mcomp_write(struct mcomp *grid, uint64_t address, const void *data, size_t length,
                              uint32_t timeout_ms, struct mcomp_error *error)
{
    struct submission submission = {.kind = WIRE_OP_WRITE, .address = address, .length = length, .data = (void *)data};
    return call_sync(grid, &submission, timeout_ms, NULL, error);
}

enum mcomp_status mcomp_fetch_add(struct mcomp *grid, uint64_t address, uint64_t delta, uint64_t *before,
                                  uint32_t timeout_ms, struct mcomp_error *error)
{
    struct submission submission = {
        .kind = WIRE_OP_FETCH_ADD, .address = address, .length = ATOMIC_WORD_BYTES, .operand = delta};
    return call_sync(grid, &submission, timeout_ms, before, error);
}

enum mcomp_status mcomp_compare_and_swap(struct mcomp *grid, uint64_t address, uint64_t expected, uint64_t desired,
                                         uint64_t *found, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct submission submission = swap_submission(address, expected, desired);
    return call_sync(grid, &submission, timeout_ms, found, error);
}

enum mcomp_status mcomp_multi(struct mcomp *grid, const struct mcomp_range *ranges, size_t count, uint32_t timeout_ms,
                              struct mcomp_error *error)
{
    if (direct_multi_read(grid, ranges, count))
        return MCOMP_OK;
    struct submission submission = {.kind = WIRE_OP_MULTI, .ranges = ranges, .operand = count};
    return call_sync(grid, &submission, timeout_ms, NULL, error);
}
