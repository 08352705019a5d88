/* SPDX-License-Identifier: Apache-2.0 */
/** Runs: a transaction as its caller sees it, from the call over all attempts to the one outcome. */
#include <inttypes.h>
#include <stdlib.h>

#include "base/le.h"
#include "client/trace.h"
#include "client/txn/single_step.h"
#include "client/txn/txn_internal.h"
#include "client/txn/txn_steps.h"

/* ---- memory ---- */

static struct txn_run *pop_free_run(struct mcomp_queue *queue)
{
    struct txn_run *run = queue->free_runs;
    queue->free_runs = run->next_free;
    return run;
}

static struct txn_run *take_run(struct mcomp_queue *queue)
{
    if (queue->spare_runs == 0)
        return malloc(sizeof(struct txn_run));
    queue->spare_runs--;
    return pop_free_run(queue);
}

static void give_run(struct txn_run *run)
{
    struct mcomp_queue *queue = run->op->queue;
    run->txn->under_way = false;
    run->next_free = queue->free_runs;
    queue->free_runs = run;
    queue->spare_runs++;
}

void transact_close(struct mcomp_queue *queue)
{
    attempts_close(queue);
    for (uint32_t i = 0; i < queue->used_count; i++)
        sessions_close(queue->conns[queue->used_nodes[i]]);
    for (struct txn_run *run = queue->free_runs, *next; run; run = next) {
        next = run->next_free;
        free(run);
    }
    for (struct txn_attempt *attempt = queue->free_attempts, *next; attempt; attempt = next) {
        next = attempt->next_free;
        free(attempt);
    }
}

/* ---- waiting for lanes ---- */

static bool uses(const struct txn_run *run, uint32_t node)
{
    for (uint32_t i = 0; i < run->txn->share_count; i++) {
        if (run->txn->shares[i].node == node)
            return true;
    }
    return false;
}

/** Adds a run to queue->waiting. has_lanes() must have found or created all its connections. */
static void list_waiting(struct mcomp_queue *queue, struct txn_run *run)
{
    TAILQ_INSERT_TAIL(&queue->waiting, run, waiting);
    for (uint32_t i = 0; i < run->txn->share_count; i++)
        queue->conns[run->txn->shares[i].node]->waiting_runs++;
}

static void unlist_waiting(struct mcomp_queue *queue, struct txn_run *run)
{
    TAILQ_REMOVE(&queue->waiting, run, waiting);
    for (uint32_t i = 0; i < run->txn->share_count; i++)
        queue->conns[run->txn->shares[i].node]->waiting_runs--;
}

void txn_set_deadline(struct mcomp_txn *txn, uint64_t deadline_ns)
{
    if (txn->step)
        txn->step->deadline_ns = deadline_ns;
    if (txn->steps)
        txn->steps->queued.deadline_ns = deadline_ns;
}

void run_extend_deadline(struct txn_run *run, uint64_t progress_ns)
{
    if (!run->op->has_default_timeout || run->refused)
        return;
    run->deadline_ns = queue_extended_ns(run->op->queue, run->deadline_ns, progress_ns);
    txn_set_deadline(run->txn, run->deadline_ns);
}

/** Restarts the default timeout of a run that waits for its first lane or in its throttle, if another call has succeeded. */
static void extend_deadline(struct txn_run *run)
{
    if (run->window && (run->attempts == 0 || run->state == RUN_QUEUED))
        run_extend_deadline(run, run->window->progress_ns);
}

/** All nodes have a free lane for it. Otherwise sessions are being opened, at all nodes at once. */
static inline bool has_lanes(struct mcomp_queue *queue, const struct txn_run *run)
{
    bool all = true;
    for (uint32_t i = 0; i < run->txn->share_count; i++) {
        struct conn *conn = conn_get(queue, run->txn->shares[i].node);
        all = conn && conn_has_free_lane(conn) && all;
    }
    return all;
}

/** After has_lanes(): when to try again of ourselves, because at some node no session is being opened; NEVER: a session will come; 0: memory is
 *  too short to open one. */
static uint64_t retry_ns(const struct mcomp_queue *queue, const struct txn_run *run)
{
    uint64_t at_ns = NEVER;
    for (uint32_t i = 0; i < run->txn->share_count; i++) {
        struct conn *conn = queue->conns[run->txn->shares[i].node];
        if (conn && (sessions_pending_request(conn) || conn_has_free_lane(conn)))
            continue;
        at_ns = earlier(at_ns, conn ? sessions_retry_ns(conn) : 0);
    }
    return at_ns;
}

uint64_t run_vote_end_ns(const struct txn_run *run)
{
    uint64_t now_ns = run->op->queue->now_ns;
    if (run->txn->share_count > 1)
        return now_ns + COORDINATOR_VOTE_NS;
    if (run->deadline_ns == NEVER)
        return NEVER;
    uint64_t left_ns = run->deadline_ns > now_ns ? run->deadline_ns - now_ns : 0;
    return run->deadline_ns - vote_margin_ns(left_ns);
}

void run_record_error(struct txn_run *run, uint32_t node, const struct err *why)
{
    run->error = *why;
    run->error_node = node;
    run->has_error = true;
}

/** Fails the run with the error that run_set_error() has set. Nothing may be in flight. */
static void fail_soon(struct txn_run *run)
{
    run->refused = true;
    run->state = RUN_BACKING_OFF;
    run->pause_ns = 0;
    op_set_deadline(run->op, 0); /* the next run of the queue ends it */
}

static void out_of_memory(struct txn_run *run)
{
    run_set_error(run, MCOMP_NO_NODE, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    fail_soon(run);
}

/** Fails the run and returns false if it exceeds the max_message of a node, which may be less than ours. That node would close the connection at each
 *  attempt. */
static bool fits_nodes(struct txn_run *run)
{
    const struct mcomp_txn *txn = run->txn;
    for (const struct txn_share *share = txn->shares; share < txn->shares + txn->share_count; share++) {
        const struct conn *conn = run->op->queue->conns[share->node];
        uint64_t bytes = share->bytes + (txn->steps ? share->step_bytes : 0);
        if (bytes <= conn->max_response || conn->state != CONN_READY)
            continue;
        run_set_error(run, share->node, MCOMP_INVALID_ARGUMENT,
                "the request has %" PRIu64 " bytes, and the node's server.max_message is %" PRIu64 ": send less at a time, or raise that setting",
                bytes, conn->max_response);
        fail_soon(run);
        return false;
    }
    return true;
}

/** A node has just refused a session, and will not be asked for one yet. */
static void explain_pause(struct txn_run *run)
{
    for (uint32_t i = 0; i < run->txn->share_count; i++) {
        const struct conn *conn = run->op->queue->conns[run->txn->shares[i].node];
        if (sessions_retry_ns(conn) > 0 && sessions_error(conn)->code != MCOMP_OK)
            run_record_error(run, conn->node, sessions_error(conn));
    }
}

void transact_resume_unblocked(struct mcomp_queue *queue)
{
    struct op *op;
    for (size_t i = 0; (op = op_at(queue, i)); i++) {
        if (op->used && op->role == &role_run && op->run->state == RUN_QUEUED && atomic_load_explicit(&op->run->ticket->is_granted, memory_order_acquire))
            op_set_deadline(op, 0);
    }
}

void run_interrupt(struct txn_run *run)
{
    run_set_error(run, MCOMP_NO_NODE, MCOMP_CANCELLED, "the transaction was interrupted");
    run->refused = true;
    if (run->state == RUN_ATTEMPTING)
        attempt_expedite(run->attempt);
    else
        op_set_deadline(run->op, 0);
}

void transact_interrupt(struct mcomp_queue *queue)
{
    struct op *op;
    for (size_t i = 0; (op = op_at(queue, i)); i++) {
        if (op->used && op->role == &role_step)
            run_promote_step(op);
        if (op->used && op->role == &role_run)
            run_interrupt(op->run);
    }
    attempts_expedite(queue);
}

static void leave_throttle(struct txn_run *run)
{
    if (run->ticket)
        txn_throttle_leave(&run->op->queue->grid->throttles, run->ticket);
    run->ticket = NULL;
}

/** Returns true if a multi-node run may make an attempt. Otherwise it waits for a slot in its throttle. */
static bool pass_throttle(struct txn_run *run)
{
    struct mcomp_queue *queue = run->op->queue;
    struct txn_throttles *throttles = &queue->grid->throttles;
    bool is_new = !run->ticket;
    if (is_new && run->txn->attempts == 0 && run->conflicts < THROTTLE_CONFLICTS_MAX)
        run->ticket = txn_throttle_enter(throttles, run->txn, run->op, run->attempts > 0);
    if (!run->ticket || atomic_load_explicit(&run->ticket->is_granted, memory_order_acquire))
        return true;
    uint64_t releases = atomic_load_explicit(&run->ticket->throttle->releases, memory_order_relaxed);
    if (is_new || releases != run->releases_seen) {
        run->releases_seen = releases;
        run->pause_ns = queue->now_ns + THROTTLE_STALL_NS;
    } else if (queue->now_ns >= run->pause_ns) {
        txn_throttle_force(throttles, run->ticket);
        return true;
    }
    run->state = RUN_QUEUED;
    run->reason = LANE_BUSY; /* should its time be over first */
    TRACE(queue, "transaction: waits for earlier ones on the same nodes");
    op_set_deadline(run->op, earlier(run->pause_ns, run->deadline_ns));
    return false;
}

static void try(struct txn_run *run)
{
    struct mcomp_queue *queue = run->op->queue;
    if (run->txn->share_count > 1 && !pass_throttle(run))
        return;
    if (!has_lanes(queue, run)) {
        run->pause_ns = retry_ns(queue, run);
        if (run->pause_ns == 0) {
            out_of_memory(run);
            return;
        }
        run->state = run->pause_ns == NEVER ? RUN_WAITING_FOR_LANES : RUN_BACKING_OFF;
        TRACE(queue, "transaction: waits for a session");
        if (run->state == RUN_WAITING_FOR_LANES)
            list_waiting(queue, run);
        else
            explain_pause(run);
        op_set_timer(run->op, earlier(run->pause_ns, run->deadline_ns));
        return;
    }
    if (!fits_nodes(run))
        return;
    run->op->deadline_ns = NEVER; /* an attempt keeps it */
    run->attempts++;
    txn_forget(run->txn);
    if (!(run->txn->share_count == 1 ? execute_start(run) : attempt_start(run)))
        out_of_memory(run);
}

/** Try a run that waits, unless it still does so with reason: a session is coming. Else nobody would ever wake it. Returns whether it has begun. */
static bool try_waiting(struct mcomp_queue *queue, struct txn_run *run)
{
    if (run->refused) /* it was interrupted, and its timer is about to end it */
        return false;
    bool has_all = has_lanes(queue, run);
    if (!has_all && retry_ns(queue, run) == NEVER)
        return false;
    unlist_waiting(queue, run);
    extend_deadline(run);
    try(run);
    return has_all;
}

/** Tries the runs that wait for a node, until its lanes are taken and another session is being opened. */
static void lanes_came(struct conn *conn)
{
    struct mcomp_queue *queue = conn->queue;
    for (struct txn_run *run = TAILQ_FIRST(&queue->waiting), *next; run; run = next) {
        next = TAILQ_NEXT(run, waiting);
        if (!uses(run, conn->node) || run->refused)
            continue;
        if (!conn_has_free_lane(conn) && sessions_pending_request(conn))
            return;
        (void)try_waiting(queue, run);
    }
}

void transact_lane_free(struct conn *conn)
{
    struct mcomp_queue *queue = conn->queue;
    const struct window *blocked = NULL; /* Its runs all need a node that has no lane. */
    for (struct txn_run *run = TAILQ_FIRST(&queue->waiting), *next; run && conn->waiting_runs > 0; run = next) {
        next = TAILQ_NEXT(run, waiting);
        if ((blocked && run->window == blocked) || run->refused || !uses(run, conn->node))
            continue;
        if (try_waiting(queue, run))
            return;
        if (run->state == RUN_WAITING_FOR_LANES)
            blocked = run->window;
    }
}

static void pause_run(struct txn_run *run)
{
    struct mcomp_queue *queue = run->op->queue;
    run->state = RUN_BACKING_OFF;
    TRACE(queue, "transaction: pauses");
    run->pause_ns = queue->now_ns + coordinator_pause_ns(run->attempts ? run->attempts : 1, queue_random(queue));
    op_set_timer(run->op, earlier(run->pause_ns, run->deadline_ns));
}

static void finish(struct txn_run *run, enum mcomp_txn_outcome outcome);

static void no_session(struct mcomp_queue *queue, struct conn *conn)
{
    const struct err *why = sessions_error(conn);
    bool for_good = why->code != MCOMP_RESOURCE_EXHAUSTED && why->code != MCOMP_UNAVAILABLE;
    for (struct txn_run *run = TAILQ_FIRST(&queue->waiting), *next; run; run = next) {
        next = TAILQ_NEXT(run, waiting);
        if (!uses(run, conn->node))
            continue;
        unlist_waiting(queue, run);
        run_record_error(run, conn->node, why);
        if (for_good) {
            finish(run, MCOMP_TXN_NOT_DONE); /* calls back, which may submit more, at the end of the list */
            continue;
        }
        run->state = RUN_BACKING_OFF;
        run->pause_ns = sessions_retry_ns(conn);
        op_set_timer(run->op, earlier(run->pause_ns, run->deadline_ns));
    }
}

static void on_session(struct conn *conn, bool opened)
{
    if (opened)
        lanes_came(conn);
    else
        no_session(conn->queue, conn);
}

void transact_open(struct mcomp_queue *queue)
{
    TAILQ_INIT(&queue->waiting);
    queue->on_session = on_session;
}

/* ---- beginning ---- */

void run_refuse(const struct submission *wanted, struct mcomp_error *error)
{
    txn_spans(wanted->txn, MCOMP_NOT_DONE, error);
}

static void init_run(struct txn_run *run, struct op *op, uint64_t deadline_ns)
{
    op->run = run;
    run->op = op;
    run->deadline_ns = deadline_ns;
    run->attempts = 0;
    run->refused = run->has_error = false;
    run->state = RUN_BACKING_OFF;
    run->ticket = NULL;
    run->conflicts = 0;
    run->reason = LANE_REASON_NONE; /* its time may be over before the first attempt */
    run->aborting_node = MCOMP_NO_NODE;
}

static struct txn_run *new_run(struct op *op, const struct submission *wanted)
{
    struct txn_run *run = take_run(op->queue);
    if (!run)
        return NULL;
    init_run(run, op, wanted->deadline_ns);
    run->window = wanted->window;
    if (run->window)
        run->window->calls++;
    return run;
}

static void begin(struct txn_run *run, struct mcomp_txn *txn)
{
    struct mcomp_queue *queue = run->op->queue;
    run->txn = txn;
    txn->under_way = true;
    if (!queue->running)
        queue->now_ns = clock_mono_ns();
    if (txn->share_count > 0) {
        try(run);
        return;
    }
    txn_forget(txn);
    run->pause_ns = 0;
    op_set_deadline(run->op, 0); /* nothing to do: the next run of the queue says so */
}

bool run_plan(struct op *op, const struct submission *wanted)
{
    struct txn_run *run = new_run(op, wanted);
    if (run)
        begin(run, wanted->txn);
    return run;
}

static struct mcomp_txn *build_step_txn(struct txn_run *run, struct dict_request *request)
{
    txn_init_step(&run->own, run->op->queue->grid, request, request->part.address, request->part.length, request->bytes);
    return &run->own;
}

bool run_plan_step(struct op *op, const struct submission *submission)
{
    struct txn_run *run = new_run(op, submission);
    if (run)
        begin(run, build_step_txn(run, submission->dict));
    return run;
}

void run_promote_step(struct op *op)
{
    struct dict_request *request = op->dict;
    struct txn_run *run = pop_free_run(op->queue);
    MC_ASSERT(op->role == &role_step);
    op->role = &role_run;
    init_run(run, op, op->deadline_ns + op->margin_ns);
    run->txn = build_step_txn(run, request);
    run->txn->under_way = true;
    run->attempts = 1;
    run->lane = op->lane;
    run->window = &op->lane->session->conn->windows[request->call_class];
    run->state = RUN_FAST_PATH;
    TAILQ_FIRST(&op->pieces)->kind = WIRE_OP_EXECUTE;
}

/** A word's transaction, without any memory but the run's. */
static struct mcomp_txn *own_txn(struct txn_run *run)
{
    struct mcomp_txn *txn = &run->own;
    txn_init(txn, run->op->queue->grid);
    txn->verdicts = &run->own_verdict;
    txn->befores = &run->own_before;
    txn->verdict_capacity = txn->before_capacity = 1;
    return txn;
}

bool run_plan_add(struct op *op, const struct submission *wanted)
{
    struct txn_run *run = new_run(op, wanted);
    if (!run)
        return false;
    struct mcomp_txn *txn = own_txn(run);
    enum mcomp_status status = mcomp_txn_add(txn, wanted->address, wanted->operand, &op->value, NULL);
    MC_ASSERT(status == MCOMP_OK); /* it was checked, and there is room */
    begin(run, txn);
    return true;
}

bool run_plan_swap(struct op *op, const struct submission *wanted)
{
    struct txn_run *run = new_run(op, wanted);
    if (!run)
        return false;
    struct mcomp_txn *txn = own_txn(run);
    le64_put(run->own_words[0], wanted->operand);
    le64_put(run->own_words[1], wanted->desired);
    op->value = wanted->operand; /* what is found when it swaps */
    enum mcomp_status status = mcomp_txn_compare(txn, wanted->address, run->own_words[0], ATOMIC_WORD_BYTES, NULL);
    if (status == MCOMP_OK)
        status = mcomp_txn_write(txn, wanted->address, run->own_words[1], ATOMIC_WORD_BYTES, NULL);
    MC_ASSERT(status == MCOMP_OK);
    begin(run, txn);
    return true;
}

/* ---- the end ---- */

/** Nothing may be used of the run after this. */
static void finish(struct txn_run *run, enum mcomp_txn_outcome outcome)
{
    struct op *op = run->op;
    struct mcomp_txn *txn = run->txn;
    leave_throttle(run);
    if (run->window) {
        run->window->calls--;
        if (outcome == MCOMP_TXN_COMMITTED || outcome == MCOMP_TXN_COMPARE_FAILED)
            run->window->progress_ns = op->queue->now_ns;
    }
    txn->result.outcome = outcome;
    txn->result.attempts = run->attempts;
    if (outcome != MCOMP_TXN_COMMITTED) {
        MC_ASSERT(run->has_error);
        op_record_failure(op, run->error_node == MCOMP_NO_NODE ? NULL : op->queue->conns[run->error_node], &run->error);
    }
    struct mcomp_error *error = op->status == MCOMP_OK ? NULL : op_error(op);
    if (error)
        txn_spans(txn, outcome == MCOMP_TXN_UNKNOWN ? MCOMP_MAYBE : MCOMP_NOT_DONE, error);
    give_run(run);
    op_finish(op, error);
}

/** The caller waits for bytes, or for a value before an add, of this share. */
static bool has_answer(const struct mcomp_txn *txn, struct txn_share *share)
{
    const struct txn_item *items = share_items(share);
    bool wanted = txn->step;
    for (uint32_t i = 0; i < share->item_count && !wanted; i++)
        wanted = txn_is_mark(&items[i]) || items[i].kind == TXN_ITEM_READ || (items[i].kind == TXN_ITEM_ADD && txn->befores[items[i].number]);
    return wanted;
}

/** It is committed, and a node that the caller wants an answer of had forgotten it before it could be asked. */
static void find_lost_answer(struct txn_run *run, const struct txn_attempt *attempt)
{
    for (uint32_t i = 0; i < attempt->count; i++) {
        if (attempt->part[i].answered || !has_answer(run->txn, &run->txn->shares[i]))
            continue;
        run_set_error(run, attempt->part[i].who.node, MCOMP_UNAVAILABLE, "the transaction was committed, but the data it read there is no longer available");
        run->outcome = COORDINATOR_UNKNOWN;
        return;
    }
}

void run_detach(struct txn_run *run, struct txn_attempt *attempt)
{
    const struct coordinator *coordinator = &attempt->coordinator;
    run->outcome = (uint8_t)coordinator->outcome;
    run->reason = (uint8_t)coordinator->reason;
    run->aborting_node = attempt->part[coordinator->part_aborted].who.node;
    run->may_retry = coordinator_may_retry(coordinator);
    for (uint32_t i = 0; i < attempt->count && run->outcome == COORDINATOR_UNKNOWN; i++) {
        struct attempt_participant *mine = &attempt->participants[i];
        struct piece *piece = mine->other ? mine->other : mine->vote;
        if (attempt->part[i].state != PART_ASKED || !piece)
            continue;
        struct err why;
        conn_describe_timeout(piece, run->op->timeout_ms, &why);
        run_record_error(run, mine->conn->node, &why);
        break;
    }
    if (run->outcome == COORDINATOR_COMMITTED)
        find_lost_answer(run, attempt);
    run->attempt = NULL;
    bool succeeded = run->outcome == COORDINATOR_COMMITTED || (run->outcome == COORDINATOR_ABORTED && run->reason == LANE_COMPARE);
    if (run->ticket && succeeded && txn_throttle_record_success(&run->op->queue->grid->throttles, run->ticket)) {
        attempt->ticket = run->ticket;
        run->ticket = NULL;
    }
    attempt_detach(attempt);
}

/** Returns true for a fetch-and-add or compare-and-swap. */
static bool is_word_operation(const struct txn_run *run)
{
    return run->txn == &run->own && !run->own.step;
}

/** A swap that found another value says which, as long as the node tells it. */
static bool take_found(struct txn_run *run)
{
    if (!is_word_operation(run))
        return true;
    if (!run->own.judged || !run->own_verdict.known)
        return false;
    run->op->value = le64_get(run->own_verdict.found);
    return true;
}

static void compare_failed(struct txn_run *run)
{
    if (is_word_operation(run)) {
        finish(run, MCOMP_TXN_COMMITTED); /* to who asked for a swap, that is a success */
        return;
    }
    if (run->txn->step) { /* dict_request.c says why */
        run_set_error(run, MCOMP_NO_NODE, MCOMP_ABORTED, "a condition of the step does not hold; nothing was changed");
        finish(run, MCOMP_TXN_COMPARE_FAILED);
        return;
    }
    if (run->txn->steps && run->txn->steps->refusal) {
        run_set_error(run, MCOMP_NO_NODE, MCOMP_ABORTED, "change %" PRIu32 " of a dictionary or queue was refused: %s; nothing was changed",
                run->txn->steps->refused, run->txn->steps->refusal_text);
        finish(run, MCOMP_TXN_COMPARE_FAILED);
        return;
    }
    txn_judge(run->txn);
    uint32_t first = 0;
    while (run->txn->judged && run->txn->verdicts[first].result != MCOMP_TXN_DIFFERED)
        first++;
    if (run->txn->judged)
        run_set_error(run, MCOMP_NO_NODE, MCOMP_ABORTED, "compare %" PRIu32 " found other bytes; nothing was changed", first);
    else
        run_set_error(run, run->aborting_node, MCOMP_ABORTED, "a compare found other bytes, but the node did not say which; nothing was changed");
    finish(run, MCOMP_TXN_COMPARE_FAILED);
}

/** Nothing was done, and there will be no other attempt. */
static void give_up(struct txn_run *run)
{
    bool conflict = run->reason == LANE_BUSY || run->reason == LANE_FROZEN || run->reason == LANE_FORCED;
    if (run->refused) {
        finish(run, MCOMP_TXN_NOT_DONE);
    } else if (conflict) {
        const char *cause = run->reason == LANE_FORCED ? "a request was lost, or a node was too slow" : "conflicts with other transactions or a snapshot";
        run_set_error(run, MCOMP_NO_NODE, MCOMP_ABORTED, "%s; attempts: %" PRIu32, cause, run->attempts);
        finish(run, MCOMP_TXN_CONFLICT);
    } else {
        if (run->reason == LANE_MEMORY)
            run_set_error(run, run->aborting_node, MCOMP_RESOURCE_EXHAUSTED, "no room for the transaction; attempts: %" PRIu32, run->attempts);
        else if (!run->has_error)
            run_set_error(run, run->aborting_node, MCOMP_UNAVAILABLE, "the session was lost, or requests failed; attempts: %" PRIu32, run->attempts);
        finish(run, MCOMP_TXN_NOT_DONE);
    }
}

void run_conclude(struct txn_run *run)
{
    const struct mcomp_txn *txn = run->txn;
    uint64_t now_ns = run->op->queue->now_ns;
    if (run->outcome == COORDINATOR_COMMITTED) {
        finish(run, MCOMP_TXN_COMMITTED);
        return;
    }
    if (run->outcome == COORDINATOR_UNKNOWN) {
        if (!run->has_error)
            run_set_error(run, MCOMP_NO_NODE, MCOMP_DEADLINE_EXCEEDED, "the outcome is still unknown after %" PRIu32 " ms", run->op->timeout_ms);
        else if (run->error.code == MCOMP_NOT_FOUND || run->error.code == MCOMP_ABORTED) /* of a repetition; callers take these to mean that nothing was done */
            run_set_error(run, run->error_node, MCOMP_UNAVAILABLE, "it may have been done: the answer was lost, and regions of the node have changed since");
        finish(run, MCOMP_TXN_UNKNOWN);
        return;
    }
    if (run->reason == LANE_COMPARE && take_found(run)) {
        compare_failed(run);
        return;
    }
    bool again = run->may_retry || run->reason == LANE_COMPARE;
    bool bounded = txn->attempts > 0 && run->attempts >= txn->attempts;
    if (run->refused || !again || bounded || now_ns >= run->deadline_ns) {
        give_up(run);
        return;
    }
    if (run->reason == LANE_BUSY && run->ticket) {
        bool is_overfull = txn_throttle_record_conflict(&run->op->queue->grid->throttles, run->ticket);
        if (++run->conflicts == THROTTLE_CONFLICTS_MAX || is_overfull)
            leave_throttle(run);
    }
    pause_run(run);
}

/** Why it still waits for a lane. */
static void explain_waiting(struct txn_run *run)
{
    struct mcomp_queue *queue = run->op->queue;
    for (uint32_t i = 0; i < run->txn->share_count; i++) {
        struct conn *conn = queue->conns[run->txn->shares[i].node];
        const struct piece *piece = conn ? sessions_pending_request(conn) : NULL;
        if (!piece)
            continue;
        struct err why;
        conn_describe_timeout(piece, run->op->timeout_ms, &why);
        run_record_error(run, conn->node, &why);
        return;
    }
    if (!run->has_error)
        run_set_error(run, MCOMP_NO_NODE, MCOMP_DEADLINE_EXCEEDED, "timed out after %" PRIu32 " ms waiting for a session", run->op->timeout_ms);
}

static void cancel(struct txn_run *run)
{
    if (run->state == RUN_FAST_PATH && !execute_become_attempt(run, false))
        return;
    struct txn_attempt *attempt = run->state == RUN_ATTEMPTING ? run->attempt : NULL;
    bool unsent = !attempt || attempt_is_unsent(attempt);
    if (run->state == RUN_WAITING_FOR_LANES)
        unlist_waiting(run->op->queue, run);
    if (attempt)
        run_detach(run, attempt);
    run_set_error(run, MCOMP_NO_NODE, MCOMP_CANCELLED, "cancelled before the transaction was complete");
    finish(run, unsent ? MCOMP_TXN_NOT_DONE : MCOMP_TXN_UNKNOWN);
}

/** The session that was asked for its sake is not wanted any more, if nobody else waits for it. */
static void stop_waiting(struct txn_run *run)
{
    struct mcomp_queue *queue = run->op->queue;
    unlist_waiting(queue, run);
    for (uint32_t i = 0; i < run->txn->share_count; i++) {
        struct conn *conn = queue->conns[run->txn->shares[i].node];
        if (conn->waiting_runs == 0)
            sessions_cancel_opening(conn);
    }
}

void run_on_deadline(struct op *op, bool cancelled)
{
    struct txn_run *run = op->run;
    uint64_t now_ns = op->queue->now_ns;
    extend_deadline(run);
    if (cancelled) {
        cancel(run);
    } else if (run->state == RUN_FAST_PATH) {
        if (execute_become_attempt(run, false))
            attempt_on_deadline(run->attempt->op, false);
    } else if (run->state == RUN_WAITING_FOR_LANES && !run->refused && now_ns < run->deadline_ns) {
        op_set_deadline(op, run->deadline_ns);
    } else if (run->state == RUN_WAITING_FOR_LANES) {
        if (!run->refused)
            explain_waiting(run);
        stop_waiting(run);
        finish(run, run->error.code == MCOMP_ABORTED ? MCOMP_TXN_CONFLICT : MCOMP_TXN_NOT_DONE);
    } else if (run->txn->share_count == 0) {
        finish(run, MCOMP_TXN_COMMITTED);
    } else if (run->refused || now_ns >= run->deadline_ns) {
        give_up(run);
    } else {
        try(run);
    }
}
