/* SPDX-License-Identifier: Apache-2.0 */
#include "client/window.h"

#include <inttypes.h>
#include <stdlib.h>

#include "client/structures/dict_operation.h"
#include "client/submit.h"
#include "client/txn/txn_internal.h"
#include "client/txn/txn_steps.h"

#define PAUSE_NS_MAX 500000000u /* a structure that takes longer to grow must not hold up the others */
#define EXTENSIONS 8u           /* a line's deadlines are extended this many times per timeout */

/* ---- default timeouts ---- */

static void extend_call(const struct mcomp_queue *queue, struct submission *call, const struct window *window)
{
    if (!call->has_default_timeout)
        return;
    call->deadline_ns = queue_extended_ns(queue, call->deadline_ns, window->progress_ns);
    if (call->kind == WIRE_OP_EXECUTE)
        txn_set_deadline(call->txn, call->deadline_ns);
    else if (call->kind == WIRE_OP_EXECUTE_STEPS)
        call->dict->deadline_ns = call->deadline_ns;
}

static void extend_unsent_op(struct op *op, uint64_t progress_ns)
{
    if (op->role == &role_run && !op->run->refused) {
        run_extend_deadline(op->run, progress_ns);
        op_set_deadline(op, run_vote_end_ns(op->run));
    } else if (op->role == &role_step || op->kind == WIRE_OP_DICT_GET) {
        op->dict->deadline_ns = queue_extended_ns(op->queue, op->dict->deadline_ns, progress_ns);
        op->deadline_ns = op->dict->deadline_ns - (op->role == &role_step ? op->margin_ns : 0);
    } else if (op->role == &role_plain) {
        op->deadline_ns = queue_extended_ns(op->queue, op->deadline_ns, progress_ns);
    }
}

void window_extend_line(struct conn *conn)
{
    const struct piece *piece;
    if (conn->state != CONN_READY || !conn->answered || conn->refusals > 0 ||
        conn->touched_ns < conn->extended_ns + queue_timeout_ns(conn->queue) / EXTENSIONS)
        return;
    conn->extended_ns = conn->touched_ns;
    TAILQ_FOREACH (piece, &conn->line, line) {
        struct op *op = piece->op;
        if (!op->has_default_timeout || op->status != MCOMP_OK || TAILQ_FIRST(&op->pieces)->state != PIECE_WAITING)
            continue;
        extend_unsent_op(op, conn->touched_ns);
        if (op->role != &role_plain) /* its window waits for the line */
            conn->windows[CALL_ORDINARY].progress_ns = conn->touched_ns;
    }
}

/* ---- finding a call's window ---- */

static uint32_t count_nodes(const struct submission *call)
{
    return call->kind == WIRE_OP_EXECUTE ? call->txn->share_count : 1;
}

static uint32_t node_at(const struct mcomp_queue *queue, const struct submission *call, uint32_t index)
{
    return call->kind == WIRE_OP_EXECUTE ? call->txn->shares[index].node
                                         : split_node(&queue->grid->segment, call->address);
}

static enum call_class classify(const struct submission *call)
{
    if (call->kind == WIRE_OP_EXECUTE_STEPS)
        return (enum call_class)call->dict->call_class;
    return call->kind == WIRE_OP_EXECUTE && call->txn->wait_ms ? CALL_WAITING : CALL_ORDINARY;
}

/** Each set of nodes has its own window, so that a node that is down holds up only its own transactions. Idle windows
 *  are reused. Returns NULL if out of memory. */
static struct window *find_multi_node_window(struct mcomp_queue *queue, const struct submission *call)
{
    struct window *window, *idle = NULL;
    uint64_t nodes_hash = txn_hash_nodes(call->txn);
    SLIST_FOREACH(window, &queue->multi_node_windows, multi_node_link)
    {
        if (window->nodes_hash == nodes_hash)
            return window;
        if (window->calls == 0)
            idle = window;
    }
    if (!idle) {
        if (!(idle = calloc(1, sizeof *idle)))
            return NULL;
        SLIST_INSERT_HEAD(&queue->multi_node_windows, idle, multi_node_link);
    }
    idle->nodes_hash = nodes_hash;
    return idle;
}

static struct window *find_window(struct mcomp_queue *queue, const struct submission *call)
{
    if (count_nodes(call) != 1)
        return find_multi_node_window(queue, call);
    struct conn *conn = conn_get(queue, node_at(queue, call, 0));
    return conn ? &conn->windows[classify(call)] : NULL;
}

void windows_close(struct mcomp_queue *queue)
{
    for (struct window *window; (window = SLIST_FIRST(&queue->multi_node_windows));) {
        SLIST_REMOVE_HEAD(&queue->multi_node_windows, multi_node_link);
        free(window);
    }
}

/* ---- backlogs ---- */

/** Returns false if out of memory. */
static bool defer_call(struct mcomp_queue *queue, struct window *window, const struct submission *call)
{
    struct deferred_call *deferred = malloc(sizeof *deferred);
    if (deferred && !queue->backlog_timer)
        queue->backlog_timer = op_internal(queue, &role_backlog);
    if (!deferred || !queue->backlog_timer) {
        free(deferred);
        return false;
    }
    if (!window->is_backlogged) {
        window->is_backlogged = true;
        TAILQ_INIT(&window->backlog);
        LIST_INSERT_HEAD(&queue->backlogged_windows, window, backlogged_link);
    }
    *deferred = (struct deferred_call){.submission = *call};
    TAILQ_INSERT_TAIL(&window->backlog, deferred, link);
    window->calls++;
    window->deferred_calls++;
    queue->pending++;
    if (call->kind == WIRE_OP_EXECUTE)
        call->txn->under_way = true;
    op_set_deadline(queue->backlog_timer, earlier(queue->backlog_timer->deadline_ns, call->deadline_ns));
    return true;
}

/** Removes a call from the backlog, and returns its submission. */
static struct submission take_call(struct mcomp_queue *queue, struct window *window, struct deferred_call *deferred)
{
    const struct submission call = deferred->submission;
    TAILQ_REMOVE(&window->backlog, deferred, link);
    MC_ASSERT(TAILQ_FIRST(&window->backlog) != deferred);
    free(deferred);
    window->calls--;
    window->deferred_calls--;
    queue->pending--;
    if (call.kind == WIRE_OP_EXECUTE)
        call.txn->under_way = false;
    return call;
}

enum mcomp_status window_submit(struct mcomp_queue *queue, struct submission *submission, struct mcomp_error *error)
{
    struct window *window = submission->window = find_window(queue, submission);
    if (!window)
        return plan_mark_not_done(submission, error_memory(error), error);
    uint32_t calls_ahead = window->calls - (submission->is_resumed ? window->deferred_calls : 0);
    if (calls_ahead < WINDOW_CALLS || classify(submission) == CALL_WAITING || queue->closing)
        return submit(queue, submission, error);
    return defer_call(queue, window, submission) ? MCOMP_OK
                                                 : plan_mark_not_done(submission, error_memory(error), error);
}

static void fail_call(struct mcomp_queue *queue, const struct submission *call, struct mcomp_error *error)
{
    if (call->kind == WIRE_OP_EXECUTE) {
        txn_forget(call->txn);
        call->txn->result = (struct mcomp_txn_result){.outcome = MCOMP_TXN_NOT_DONE};
    }
    (void)plan_mark_not_done(call, error->status, error);
    queue->called_back++;
    call->callback(call->arg, &(struct mcomp_completion){.status = error->status, .error = error});
}

static void start_call(struct mcomp_queue *queue, struct submission *call)
{
    const struct operation *operation = &operations[call->kind];
    struct mcomp_error error;
    call->is_resumed = true;
    if ((operation->relocate && queue->follows_structures && operation->relocate(call, &error) != MCOMP_OK) ||
        window_submit(queue, call, &error) != MCOMP_OK)
        fail_call(queue, call, &error);
}

/** Unlists the windows whose backlog is empty, and stops the timer with the last one. */
static void drop_empty_backlogs(struct mcomp_queue *queue)
{
    for (struct window *window = LIST_FIRST(&queue->backlogged_windows), *next; window; window = next) {
        next = LIST_NEXT(window, backlogged_link);
        window->is_backlogged = window->deferred_calls > 0;
        if (!window->is_backlogged)
            LIST_REMOVE(window, backlogged_link);
    }
    if (LIST_EMPTY(&queue->backlogged_windows)) {
        op_end_internal(queue->backlog_timer);
        queue->backlog_timer = NULL;
    }
}

void windows_pause(struct mcomp_queue *queue)
{
    queue->pause_end_ns = queue->now_ns + earlier(PAUSE_NS_MAX, queue_timeout_ns(queue) / 2);
}

void windows_admit(struct mcomp_queue *queue)
{
    struct window *window;
    if (queue->parked && queue->now_ns < queue->pause_end_ns)
        return;
    LIST_FOREACH (window, &queue->backlogged_windows, backlogged_link)
        while (window->deferred_calls > 0 && window->calls - window->deferred_calls < WINDOW_CALLS) {
            struct submission call = take_call(queue, window, TAILQ_FIRST(&window->backlog));
            extend_call(queue, &call, window);
            start_call(queue, &call);
        }
    drop_empty_backlogs(queue);
}

/* ---- calls that end in the backlog ---- */

static void describe_timeout(const struct mcomp_queue *queue, const struct submission *call, struct mcomp_error *error)
{
    for (uint32_t i = 0; i < count_nodes(call); i++) {
        struct conn *conn = queue->conns[node_at(queue, call, i)];
        struct err reason;
        if (!conn || (conn->state == CONN_READY && conn->refusals == 0))
            continue;
        conn_describe_timeout(&(struct piece){.conn = conn, .state = PIECE_WAITING}, call->timeout_ms, &reason);
        err_wrap(&reason, reason.code, "node %" PRIu32 " (%s)", conn->node, conn_address(conn));
        error_from(error, conn->node, &reason);
        return;
    }
    error_set(error, MCOMP_DEADLINE_EXCEEDED, 0, count_nodes(call) == 1 ? node_at(queue, call, 0) : MCOMP_NO_NODE,
              "timed out after %" PRIu32 " ms behind earlier calls of this queue; it was not sent", call->timeout_ms);
}

static void expire_backlog(struct mcomp_queue *queue, struct window *window, bool cancelled)
{
    struct op *timer = queue->backlog_timer;
    for (struct deferred_call *deferred = TAILQ_FIRST(&window->backlog), *next; deferred; deferred = next) {
        struct mcomp_error error;
        next = TAILQ_NEXT(deferred, link);
        extend_call(queue, &deferred->submission, window);
        if (cancelled || deferred->is_interrupted) {
            error_set(&error, MCOMP_CANCELLED, 0, MCOMP_NO_NODE, "cancelled before the call was sent");
        } else if (deferred->submission.deadline_ns <= queue->now_ns) {
            describe_timeout(queue, &deferred->submission, &error);
        } else {
            op_set_deadline(timer, earlier(timer->deadline_ns, deferred->submission.deadline_ns));
            continue;
        }
        const struct submission call = take_call(queue, window, deferred);
        fail_call(queue, &call, &error);
    }
}

static void on_backlog_timer(struct op *timer, bool cancelled)
{
    struct mcomp_queue *queue = timer->queue;
    struct window *window;
    timer->deadline_ns = NEVER;
    LIST_FOREACH (window, &queue->backlogged_windows, backlogged_link)
        expire_backlog(queue, window, cancelled);
    drop_empty_backlogs(queue);
}

const struct role role_backlog = {.on_time = on_backlog_timer};
