/* SPDX-License-Identifier: Apache-2.0 */
/** Attempts: what the coordinator says is sent, what is answered is told to it. */
#include <stdlib.h>
#include <string.h>

#include "client/conn/send.h"
#include "client/trace.h"
#include "client/txn/txn_internal.h"

#define LONG_ANSWER_BYTES (64u << 10)

/* ---- beginning and end ---- */

static struct txn_attempt *take_attempt(struct mcomp_queue *queue)
{
    struct txn_attempt *attempt = queue->free_attempts;
    if (attempt)
        queue->free_attempts = attempt->next_free;
    else
        attempt = malloc(sizeof *attempt);
    return attempt;
}

static void give_attempt(struct mcomp_queue *queue, struct txn_attempt *attempt)
{
    if (attempt->part != attempt->part_inline)
        free(attempt->part);
    if (attempt->participants != attempt->participants_inline)
        free(attempt->participants);
    attempt->next_free = queue->free_attempts;
    queue->free_attempts = attempt;
}

static bool take_parts(struct txn_attempt *attempt, uint32_t count)
{
    attempt->count = count;
    attempt->part = attempt->part_inline;
    attempt->participants = attempt->participants_inline;
    if (count <= ATTEMPT_INLINE) {
        memset(attempt->participants, 0, count * sizeof *attempt->participants);
        return true;
    }
    attempt->part = malloc(count * sizeof *attempt->part);
    attempt->participants = calloc(count, sizeof *attempt->participants);
    return attempt->part && attempt->participants;
}

static void pump(struct txn_attempt *attempt);

/** An attempt with nothing sent yet and no lanes. NULL: no memory. */
static struct txn_attempt *new_attempt(struct txn_run *run)
{
    struct mcomp_queue *queue = run->op->queue;
    struct mcomp_txn *txn = run->txn;
    struct txn_attempt *attempt = take_attempt(queue);
    if (!attempt)
        return NULL;
    struct op *op = take_parts(attempt, txn->share_count) ? op_internal(queue, &role_attempt) : NULL;
    if (!op) {
        give_attempt(queue, attempt);
        return NULL;
    }
    attempt->op = op;
    attempt->run = run;
    attempt->ticket = NULL;
    op->attempt = attempt;
    for (uint32_t i = 0; i < attempt->count; i++)
        attempt->participants[i].conn = queue->conns[txn->shares[i].node];
    return attempt;
}

static void use_lane(struct txn_attempt *attempt, uint32_t index, struct lane *lane)
{
    attempt->participants[index].lane = lane;
    attempt->part[index].who = (struct lane_participant){attempt->participants[index].conn->node, lane_id(lane)};
}

bool attempt_start(struct txn_run *run)
{
    struct txn_attempt *attempt = new_attempt(run);
    if (!attempt)
        return false;
    for (uint32_t i = 0; i < attempt->count; i++)
        use_lane(attempt, i, lane_acquire(attempt->participants[i].conn));
    coordinator_start(&attempt->coordinator, attempt->part, attempt->count, run_vote_end_ns(run), run->deadline_ns);
    run->attempt = attempt;
    run->state = RUN_ATTEMPTING;
    pump(attempt);
    return true;
}

bool attempt_adopt(struct txn_run *run, struct piece *piece)
{
    struct txn_attempt *attempt = new_attempt(run);
    uint32_t index;
    if (!attempt)
        return false;
    use_lane(attempt, 0, run->lane);
    coordinator_start(&attempt->coordinator, attempt->part, 1, run->op->deadline_ns, run->deadline_ns);
    enum txn_message message = coordinator_next(&attempt->coordinator, run->op->queue->now_ns, &index);
    MC_ASSERT(message == TXN_EXECUTE && index == 0);
    TAILQ_REMOVE(&run->op->pieces, piece, of_op);
    TAILQ_INSERT_TAIL(&attempt->op->pieces, piece, of_op);
    piece->op = attempt->op;
    attempt->participants[0].vote = piece;
    run->attempt = attempt;
    run->state = RUN_ATTEMPTING;
    run->op->deadline_ns = NEVER; /* the attempt keeps it */
    op_set_deadline(attempt->op, coordinator_next_ns(&attempt->coordinator));
    return true;
}

static void release_ticket(struct txn_attempt *attempt)
{
    if (attempt->ticket)
        txn_throttle_leave(&attempt->op->queue->grid->throttles, attempt->ticket);
    attempt->ticket = NULL;
}

static void end_attempt(struct txn_attempt *attempt, bool finished)
{
    struct mcomp_queue *queue = attempt->op->queue;
    MC_ASSERT(!attempt->run);
    queue->orphans--;
    TRACE(queue, "transaction: %s", finished ? "all nodes are through with it" : "left to the nodes");
    release_ticket(attempt);
    op_end_internal(attempt->op);
    for (uint32_t i = 0; i < attempt->count; i++)
        lane_release(attempt->participants[i].lane, finished);
    for (uint32_t i = 0; finished && i < attempt->count; i++) /* Only now can a run on the same nodes start. */
        transact_lane_free(attempt->participants[i].conn);
    give_attempt(queue, attempt);
}

/* ---- all of a queue ---- */

/** The next attempt from operation *i on, or NULL. */
static struct txn_attempt *next_attempt(const struct mcomp_queue *queue, size_t *i)
{
    struct op *op;
    while ((op = op_at(queue, (*i)++)))
        if (op->used && op->role == &role_attempt)
            return op->attempt;
    return NULL;
}

void attempts_release_tickets(struct mcomp_queue *queue)
{
    struct txn_attempt *attempt;
    for (size_t i = 0; (attempt = next_attempt(queue, &i));)
        release_ticket(attempt);
}

void attempt_expedite(struct txn_attempt *attempt)
{
    attempt->coordinator.vote_end_ns = 0; /* what is not sent will never be */
    op_set_deadline(attempt->op, 0);
}

void attempts_expedite(struct mcomp_queue *queue)
{
    struct txn_attempt *attempt;
    for (size_t i = 0; (attempt = next_attempt(queue, &i));)
        attempt_expedite(attempt);
}

void attempts_close(struct mcomp_queue *queue)
{
    struct txn_attempt *attempt;
    for (size_t i = 0; (attempt = next_attempt(queue, &i));)
        end_attempt(attempt, coordinator_abandon(&attempt->coordinator));
}

/* ---- sending ---- */

/** A vote that waits to be sent is not asked for after all. */
static void withdraw_vote(struct txn_attempt *attempt, uint32_t index)
{
    struct attempt_participant *mine = &attempt->participants[index];
    if (!mine->vote || mine->vote->state != PIECE_WAITING)
        return;
    if (attempt->run && !attempt->run->refused) {
        struct err why;
        conn_describe_timeout(mine->vote, attempt->run->op->timeout_ms, &why);
        run_record_error(attempt->run, mine->conn->node, &why);
    }
    op_withdraw_piece(mine->vote);
    mine->vote = NULL;
    coordinator_on_unsent(&attempt->coordinator, index);
}

/** There was no memory to send a vote: the next run of the queue gives the attempt up. */
static void out_of_memory(struct op *op)
{
    struct txn_attempt *attempt = op->attempt;
    if (!attempt->run)
        return; /* what is sent now is sent again */
    run_set_error(attempt->run, MCOMP_NO_NODE, MCOMP_RESOURCE_EXHAUSTED, "out of memory while sending");
    attempt->run->refused = true;
    attempt_expedite(attempt);
}

static void send_vote(struct txn_attempt *attempt, uint32_t index, enum txn_message message)
{
    struct attempt_participant *mine = &attempt->participants[index];
    bool wanted = attempt->run && !mine->vote; /* without the user there are no items to send any more */
    struct piece *piece = !wanted ? NULL : piece_new(attempt->op, mine->conn, message == TXN_EXECUTE ? WIRE_OP_EXECUTE : WIRE_OP_PREPARE);
    if (!piece) {
        coordinator_on_unsent(&attempt->coordinator, index);
        if (wanted)
            out_of_memory(attempt->op);
        return;
    }
    piece->txn.part = index;
    piece->length = attempt->run->txn->shares[index].bytes;
    mine->vote = piece;
    conn_append(mine->conn, piece);
}

/** To ask twice would bring it twice, over a way that may be slow. */
static bool has_long_answer(const struct txn_attempt *attempt, uint32_t index, enum txn_message message)
{
    return message == TXN_RESOLVE && attempt->run && attempt->run->txn->shares[index].answer_bytes > LONG_ANSWER_BYTES;
}

static void send_other(struct txn_attempt *attempt, uint32_t index, enum txn_message message)
{
    struct attempt_participant *mine = &attempt->participants[index];
    enum wire_op kind = message == TXN_RESOLVE ? WIRE_OP_RESOLVE : WIRE_OP_DECIDE;
    bool commit = message == TXN_COMMIT;
    withdraw_vote(attempt, index);
    if (message == TXN_ABORT && attempt->part[index].sends == 0) { /* it has not heard of it, and never will */
        const struct txn_answer never = {.says = TXN_ABORTED, .reason = LANE_TOLD};
        coordinator_on_answer(&attempt->coordinator, index, TXN_ABORT, &never);
        return;
    }
    bool same = mine->other && mine->other->kind == kind && mine->other->txn.commit == commit;
    if (same && mine->other->state == PIECE_WAITING)
        return; /* it is about to be sent */
    if ((same || mine->vote) && has_long_answer(attempt, index, message))
        return; /* which is on its way, and takes its time */
    if (mine->other && mine->other->state == PIECE_WAITING)
        op_withdraw_piece(mine->other);
    /* One that was sent long ago stays under way: its answer is as good. */
    mine->other = piece_new(attempt->op, mine->conn, kind);
    if (!mine->other)
        return;
    mine->other->txn.part = index;
    mine->other->txn.commit = commit;
    if (kind == WIRE_OP_DECIDE)
        conn_append_decide(mine->conn, mine->other);
    else
        conn_append(mine->conn, mine->other);
}

/** Send what is to be sent, tell what is to be told. The attempt may be freed. */
static void pump(struct txn_attempt *attempt)
{
    struct coordinator *coordinator = &attempt->coordinator;
    struct op *op = attempt->op;
    struct mcomp_queue *queue = op->queue;
    enum txn_message message;
    uint32_t index;
    while ((message = coordinator_next(coordinator, queue->now_ns, &index)) != TXN_NOTHING) {
        if (message == TXN_PREPARE || message == TXN_EXECUTE)
            send_vote(attempt, index, message);
        else
            send_other(attempt, index, message);
    }
    struct txn_run *run = coordinator->outcome != COORDINATOR_RUNS ? attempt->run : NULL;
    bool finished = coordinator->finished;
    if (run)
        run_detach(run, attempt);
    if (finished)
        end_attempt(attempt, true);
    else
        op_set_deadline(op, coordinator_next_ns(coordinator));
    if (run)
        run_conclude(run); /* calls back, and may begin others */
}

void attempt_detach(struct txn_attempt *attempt)
{
    attempt->run = NULL;
    attempt->op->queue->orphans++;
    for (uint32_t i = 0; i < attempt->count; i++) {
        struct attempt_participant *mine = &attempt->participants[i];
        withdraw_vote(attempt, i);
        if (mine->vote)
            conn_copy_unsent(mine->conn, mine->vote);
    }
}

bool attempt_is_unsent(const struct txn_attempt *attempt)
{
    for (uint32_t i = 0; i < attempt->count; i++) {
        const struct piece *vote = attempt->participants[i].vote;
        if (attempt->part[i].sends > (vote && vote->state == PIECE_WAITING ? 1u : 0u))
            return false;
    }
    return true;
}

void attempt_on_deadline(struct op *op, bool cancelled)
{
    (void)cancelled; /* it has no caller */
    struct txn_attempt *attempt = op->attempt;
    uint64_t now_ns = op->queue->now_ns;
    if (attempt->coordinator.phase == COORDINATOR_VOTING && now_ns >= attempt->coordinator.vote_end_ns) {
        for (uint32_t i = 0; i < attempt->count; i++)
            withdraw_vote(attempt, i); /* what was never sent makes the outcome certain */
    }
    coordinator_on_time(&attempt->coordinator, now_ns);
    pump(attempt);
}

/* ---- answers ---- */

static enum txn_message message_of(const struct piece *piece)
{
    if (piece->kind == WIRE_OP_DECIDE)
        return piece->txn.commit ? TXN_COMMIT : TXN_ABORT;
    return piece->kind == WIRE_OP_EXECUTE ? TXN_EXECUTE : piece->kind == WIRE_OP_PREPARE ? TXN_PREPARE : TXN_RESOLVE;
}

static void drop(struct txn_attempt *attempt, struct piece *piece)
{
    struct attempt_participant *mine = &attempt->participants[piece->txn.part];
    if (mine->vote == piece)
        mine->vote = NULL;
    if (mine->other == piece)
        mine->other = NULL;
    piece_drop(piece);
}

void attempt_done(struct piece *piece)
{
    struct txn_attempt *attempt = piece->op->attempt;
    enum txn_message message = message_of(piece);
    uint32_t index = piece->txn.part;
    struct attempt_participant *mine = &attempt->participants[index];
    drop(attempt, piece);
    if (mine->answer.says == TXN_NO_SESSION)
        mine->lane->session->state = SESSION_DEAD;
    coordinator_on_answer(&attempt->coordinator, index, message, &mine->answer);
    pump(attempt);
}

void attempt_failed(struct piece *piece, enum mcomp_outcome outcome, const struct err *why)
{
    struct txn_attempt *attempt = piece->op->attempt;
    enum txn_message message = message_of(piece);
    uint32_t index = piece->txn.part;
    bool is_vote = message == TXN_PREPARE || message == TXN_EXECUTE;
    bool sent = piece->state != PIECE_WAITING;
    if (attempt->run)
        run_record_error(attempt->run, attempt->participants[index].conn->node, why);
    drop(attempt, piece);
    const struct mcomp_txn *txn = attempt->run ? attempt->run->txn : NULL;
    bool moved = why->code == MCOMP_NOT_FOUND && txn && (txn->step || txn->steps); /* the dictionary; the node has done nothing */
    if (is_vote && (outcome == MCOMP_NOT_DONE || moved) && attempt->part[index].sends == 1) {
        /* It was asked once, and has not voted. */
        const struct txn_answer refusal = {.says = TXN_ABORTED, .reason = LANE_TOLD};
        if (attempt->run)
            attempt->run->refused = true;
        coordinator_on_answer(&attempt->coordinator, index, message, &refusal);
    } else if (is_vote && !sent) {
        coordinator_on_unsent(&attempt->coordinator, index);
    } else if (is_vote && (why->code == MCOMP_ABORTED || why->code == MCOMP_UNIMPLEMENTED || moved)) {
        /* The region's epoch is old, the dictionary is elsewhere, or an older server has taken over, so the node would refuse every other one, too. But an
         * earlier one may have been executed: query its outcome. */
        attempt->coordinator.vote_end_ns = 0;
        coordinator_on_time(&attempt->coordinator, attempt->op->queue->now_ns);
    }
    pump(attempt);
}

void attempt_lost(struct piece *piece, bool unbegun, const struct err *why)
{
    struct txn_attempt *attempt = piece->op->attempt;
    uint32_t index = piece->txn.part;
    bool is_vote = attempt->participants[index].vote == piece;
    if (attempt->run)
        run_record_error(attempt->run, attempt->participants[index].conn->node, why);
    drop(attempt, piece);
    if (is_vote && unbegun)
        coordinator_on_unsent(&attempt->coordinator, index);
    coordinator_on_connected(&attempt->coordinator, index);
    pump(attempt);
}

/** Once the user has been told, a vote is not sent again: the items are his, and may be gone. */
static bool may_wait(const struct piece *piece)
{
    return piece->op->attempt->run || (piece->kind != WIRE_OP_PREPARE && piece->kind != WIRE_OP_EXECUTE);
}

static uint64_t end_ns(const struct piece *piece)
{
    return piece->kind == WIRE_OP_EXECUTE ? piece->op->attempt->coordinator.vote_end_ns : NEVER;
}

const struct role role_attempt = {.done = attempt_done,
                                  .failed = attempt_failed,
                                  .lost = attempt_lost,
                                  .may_wait = may_wait,
                                  .end_ns = end_ns,
                                  .out_of_memory = out_of_memory,
                                  .on_time = attempt_on_deadline};
