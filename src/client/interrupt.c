/* SPDX-License-Identifier: Apache-2.0 */
/** Ends a single call of a queue early. */
#include "client/op.h"
#include "client/queue.h"
#include "client/structures/dict_operation.h"
#include "client/window.h"

static void interrupt_deferred_calls(struct mcomp_queue *queue, const void *arg)
{
    struct window *window;
    struct deferred_call *deferred;
    LIST_FOREACH (window, &queue->backlogged_windows, backlogged_link)
        TAILQ_FOREACH (deferred, &window->backlog, link) {
            if (dict_caller_arg(deferred->submission.callback, deferred->submission.arg) != arg)
                continue;
            deferred->is_interrupted = true;
            op_set_deadline(queue->backlog_timer, 0);
        }
}

void queue_interrupt_call(struct mcomp_queue *queue, const void *arg)
{
    struct op *op;
    struct err reason;
    interrupt_deferred_calls(queue, arg);
    for (size_t i = 0; (op = op_at(queue, i)); i++) {
        if (!op->used || !op->callback || dict_caller_arg(op->callback, op->arg) != arg)
            continue;
        if (op->role == &role_step)
            run_promote_step(op);
        if (op->role == &role_run) {
            run_interrupt(op->run);
        } else if (op->role == &role_plain) {
            err_set(&reason, MCOMP_CANCELLED, "the call was interrupted");
            op_record_failure(op, NULL, &reason);
            op_set_deadline(op, 0);
        }
    }
}
