/* SPDX-License-Identifier: Apache-2.0 */
/** Handles the events of operations with role_step; see single_step.h. */
#include "client/txn/single_step.h"
#include "client/txn/txn_internal.h"

bool single_step_plan(struct op *op, const struct submission *submission)
{
    struct mcomp_queue *queue = op->queue;
    struct conn *conn = dict_request_find_conn(queue, submission->dict);
    if (!queue->running)
        queue->now_ns = clock_mono_ns();
    struct lane *lane = conn && !dict_is_urgent(queue, submission->dict)
                            ? single_step_reserve(conn, submission->dict, queue->now_ns)
                            : NULL;
    if (!lane)
        return run_plan_step(op, submission);
    uint64_t deadline_ns = submission->deadline_ns;
    single_step_start(op, conn, lane, submission->dict, deadline_ns, deadline_ns - earlier(queue->now_ns, deadline_ns));
    return true;
}

uint8_t *single_step_encode(uint8_t *out, struct piece *piece, uint32_t timeout_ms)
{
    const struct lane_id id = lane_id(piece->op->lane);
    return dict_encode_step(out, piece, timeout_ms, &id, piece->op->dict);
}

bool single_step_handle_commit(struct piece *piece, const uint8_t *result, const uint8_t *end)
{
    const struct op *op = piece->op;
    struct mcomp_queue *queue = op->queue;
    if (!dict_handle_usual_step_result(op->dict, result, end))
        return false;
    lane_record_contact(op->lane);
    lane_release(op->lane, true);
    queue->spare_runs++;
    struct window *window = &piece->conn->windows[op->dict->call_class];
    window->calls--;
    window->progress_ns = queue->now_ns;
    if (!TAILQ_EMPTY(&queue->waiting))
        transact_lane_free(piece->conn);
    return true;
}

/* ---- events that need a run ---- */

bool single_step_handle_response(struct piece *piece, const struct wire_response *response)
{
    run_promote_step(piece->op);
    return txn_handle_response(piece, response);
}

static void on_failed(struct piece *piece, enum mcomp_outcome outcome, const struct err *reason)
{
    run_promote_step(piece->op);
    role_run.failed(piece, outcome, reason);
}

static void on_lost(struct piece *piece, bool unsent, const struct err *reason)
{
    run_promote_step(piece->op);
    role_run.lost(piece, unsent, reason);
}

static void on_deadline(struct op *op, bool cancelled)
{
    run_promote_step(op);
    role_run.on_time(op, cancelled);
}

/* `done` is not needed, since handling the response either completes or promotes the step. Sending a step allocates no
 * memory. */
const struct role role_step = {.failed = on_failed, .lost = on_lost, .on_time = on_deadline};
