/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/worker_call.h"

#include <semaphore.h>

#include "base/clock.h"
#include "server/journal/writer.h"
#include "server/migration/shared.h"
#include "server/recovery/restore_gate.h"
#include "server/request/feed.h"
#include "server/pacing/pacing.h"
#include "server/request/workers.h"

#define BUDGET_WAIT_NS UINT64_C(500000000)
#define BUDGET_POLL_NS UINT64_C(1000000)

struct call {
    struct task task; /* First member, so that run_call() can cast it. */
    sem_t done;
    uint64_t restore_id;
    worker_function *function;
    void *arg;
    enum segment_outcome outcome;
};

static void run_call(struct task *task, const struct executor *executor)
{
    struct call *call = (struct call *)task;
    const struct node *node = executor->node;
    uint64_t position = node->feed ? feed_position(node->feed) : 0;
    uint32_t ticket =
        journal_writer_refuses_changes(node->journal) ? 0 : restore_gate_enter(node->gate, executor->writer);
    struct segment_restore last;
    /* migration_restore_id() would take the gate's lock, whose holder may be waiting for this thread to leave. */
    if (ticket && segment_restore_get(node->segment, &last) == SEGMENT_RESTORE_NONE && last.id == call->restore_id)
        call->outcome = call->function(call->arg, executor);
    if (ticket)
        restore_gate_leave(node->gate, executor->writer, ticket);
    /* No reply waits for the changes, so nothing else would wake the journal or the backup. */
    if (node->feed && feed_position(node->feed) != position)
        (void)feed_request_all(node->feed, feed_position(node->feed), false);
    sem_post(&call->done);
}

enum segment_outcome worker_call(struct workers *workers, uint64_t restore_id, worker_function *function, void *arg)
{
    struct call call = {
        .task.run = run_call, .restore_id = restore_id, .function = function, .arg = arg, .outcome = SEGMENT_UNDONE};
    sem_init(&call.done, 0, 0);
    workers_submit(workers, &call.task);
    while (sem_wait(&call.done) != 0) { /* interrupted by a signal */
    }
    sem_destroy(&call.done);
    return call.outcome;
}

void migration_wait_for_budget(struct migration_context *context)
{
    uint64_t until_ns = clock_mono_ns() + BUDGET_WAIT_NS;
    while (pacing_is_overdrawn(context->node) && !pacing_exempts_migration(context->node) &&
           clock_mono_ns() < until_ns && !migration_is_stopping(context->shared))
        migration_pause(context->shared, BUDGET_POLL_NS);
}

enum segment_outcome worker_execute_step(const struct executor *executor, struct segment_step *step)
{
    struct segment_items items = {.step = step};
    struct lane_view view;
    return segment_execute(executor->node->segment, executor->writer, NULL, &items, &view, true);
}
