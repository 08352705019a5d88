/* SPDX-License-Identifier: Apache-2.0 */
/** A transaction on one node: one request and its answer, like a read. What else may happen to it is what attempts are for. */
#include "client/txn/txn_internal.h"

bool execute_start(struct txn_run *run)
{
    const struct txn_share *share = &run->txn->shares[0];
    struct op *op = run->op;
    struct conn *conn = op->queue->conns[share->node];
    struct piece *piece = piece_new(op, conn, WIRE_OP_EXECUTE);
    if (!piece)
        return false;
    piece->length = share->bytes;
    run->lane = lane_acquire(conn);
    run->state = RUN_FAST_PATH;
    op_set_deadline(op, run_vote_end_ns(run));
    if (run->window == &conn->windows[CALL_RENEWAL] || run->window == &conn->windows[CALL_RELEASE])
        conn_append_urgent(conn, piece);
    else
        conn_append(conn, piece);
    return true;
}

/** There is no memory to find out what became of it. The node holds nothing for a transaction that it executes, so nobody else needs to know.
 *  ended: the request is neither waiting nor under way any more. */
static void give_up(struct txn_run *run, bool ended)
{
    struct piece *piece = TAILQ_FIRST(&run->op->pieces);
    bool sent = piece->state != PIECE_WAITING;
    run_set_error(run, MCOMP_NO_NODE, MCOMP_RESOURCE_EXHAUSTED, "out of memory%s", sent ? " while determining the outcome of the transaction" : "");
    if (ended)
        piece_drop(piece);
    else
        op_withdraw_piece(piece);
    lane_release(run->lane, !sent);
    run->refused = true;
    run->may_retry = false;
    run->outcome = sent ? COORDINATOR_UNKNOWN : COORDINATOR_ABORTED;
    run->reason = LANE_REASON_NONE;
    run_conclude(run);
}

bool execute_become_attempt(struct txn_run *run, bool ended)
{
    if (attempt_adopt(run, TAILQ_FIRST(&run->op->pieces)))
        return true;
    give_up(run, ended);
    return false;
}

static void out_of_memory(struct op *op)
{
    run_set_error(op->run, MCOMP_NO_NODE, MCOMP_RESOURCE_EXHAUSTED, "out of memory while sending");
    op->run->refused = true;
    op_set_deadline(op, 0);
}

static void done(struct piece *piece)
{
    struct txn_run *run = piece->op->run;
    bool committed = run->answer.says == TXN_COMMITTED;
    if (!committed && run->answer.says != TXN_ABORTED) {
        const struct txn_answer answer = run->answer;
        if (execute_become_attempt(run, true)) {
            run->attempt->participants[0].answer = answer;
            attempt_done(piece);
        }
        return;
    }
    struct conn *conn = piece->conn;
    run->outcome = committed ? COORDINATOR_COMMITTED : COORDINATOR_ABORTED;
    run->reason = (uint8_t)run->answer.reason;
    run->may_retry = run->answer.reason != LANE_COMPARE;
    run->aborting_node = conn->node;
    piece_drop(piece);
    lane_release(run->lane, true);
    transact_lane_free(conn);
    run_conclude(run);
}

static void failed(struct piece *piece, enum mcomp_outcome outcome, const struct err *why)
{
    if (execute_become_attempt(piece->op->run, true))
        attempt_failed(piece, outcome, why);
}

static void lost(struct piece *piece, bool unbegun, const struct err *why)
{
    if (execute_become_attempt(piece->op->run, true))
        attempt_lost(piece, unbegun, why);
}

const struct role role_run = {.done = done, .failed = failed, .lost = lost, .out_of_memory = out_of_memory, .on_time = run_on_deadline};
