/* SPDX-License-Identifier: Apache-2.0 */
/** Transactions in progress. Private to txn_*.c.
 *
 *  A run is one commit call of the user. It makes an attempt, and after a conflict it backs off and makes another. An
 *  attempt drives the state machine in core/txn/coordinator.h: it sends the messages that the coordinator requests, and
 *  feeds it the responses. The user gets the result as soon as the outcome is known. The attempt continues until every
 *  node has acknowledged the decision, and then frees its lanes.
 *
 *      run (op with a callback)  --waits for lanes-->  tries  --conflict-->  pauses  --> waits for lanes ...
 *                                                        |
 *                    attempt (op without a callback, its pieces) --outcome--> the run ends --> ... --finished--> freed
 *
 *  A run on several nodes first acquires a slot in their throttle (txn_throttle.h).
 *
 *  A single-node transaction nearly always takes one request and one response, which the run handles itself
 *  (txn_execute.c). It becomes an attempt only if something goes wrong. */
#ifndef CLIENT_TXN_TXN_INTERNAL_H
#define CLIENT_TXN_TXN_INTERNAL_H

#include "client/conn/connect.h"
#include "client/op.h"
#include "client/queue.h"
#include "client/txn/sessions.h"
#include "client/txn/txn.h"
#include "client/txn/txn_throttle.h"
#include "core/txn/coordinator.h"

#define ATTEMPT_INLINE 2u /* participants stored inline, without an allocation */

/** Client-side state of a participant, parallel to the coordinator_part with the same index. */
struct attempt_participant {
    struct conn *conn;
    struct lane *lane;
    struct piece *vote;       /* PREPARE or EXECUTE in flight, or NULL */
    struct piece *other;      /* latest RESOLVE or DECIDE in flight, or NULL; older ones may exist */
    struct txn_answer answer; /* received, but not yet passed to the coordinator */
};

struct txn_attempt {
    struct txn_attempt *next_free;
    struct op *op;
    struct txn_run *run;       /* NULL once the user has the result */
    struct txn_ticket *ticket; /* slot in the throttle, owned once the run has handed it over; or NULL */
    struct coordinator coordinator;
    /* this and `participants` have `count` elements; owned unless they point to the inline arrays */
    struct coordinator_part *part;
    struct attempt_participant *participants;
    uint32_t count;
    struct coordinator_part part_inline[ATTEMPT_INLINE];
    struct attempt_participant participants_inline[ATTEMPT_INLINE];
};

enum run_state { RUN_WAITING_FOR_LANES, RUN_FAST_PATH, RUN_ATTEMPTING, RUN_BACKING_OFF, RUN_QUEUED };

struct txn_run {
    struct op *op;
    TAILQ_ENTRY(txn_run) waiting; /* link in the queue's list of runs that are waiting for lanes */
    struct txn_run *next_free;
    struct mcomp_txn *txn;
    union {
        struct lane *lane;           /* in state RUN_FAST_PATH */
        struct txn_attempt *attempt; /* in state RUN_ATTEMPTING */
    };
    struct window *window; /* where the run counts, or NULL */
    uint64_t deadline_ns;  /* the user's deadline */
    /* end of the backoff; in RUN_QUEUED, when to stop waiting if the throttle has not advanced */
    uint64_t pause_ns;
    struct txn_ticket *ticket; /* owned; slot or position in the throttle, or NULL */
    uint64_t releases_seen;    /* value of txn_throttle.releases at the last check, in state RUN_QUEUED */
    uint32_t attempts;
    uint8_t conflicts;        /* attempts that met a lock while the run had a slot in the throttle */
    uint8_t state;            /* enum run_state */
    bool refused;             /* a node rejected the transaction permanently */
    bool has_error;           /* `error` and `error_node` hold the last failure, or a node's rejection */
    bool may_retry;           /* this and the next three fields describe the last attempt */
    uint8_t outcome;          /* enum coordinator_outcome */
    uint8_t reason;           /* enum lane_reason */
    uint32_t aborting_node;   /* node that aborted the transaction */
    struct txn_answer answer; /* fast path: the response, received but not yet processed */
    uint32_t error_node;
    struct err error;

    /* Inline storage for the transaction of a step, fetch-and-add or compare-and-swap, which avoids an allocation. */
    struct mcomp_txn own;
    struct txn_verdict own_verdict;
    uint64_t *own_before;
    uint8_t own_words[2][ATOMIC_WORD_BYTES];
};

/* ---- txn_run.c ---- */

/** Call when a lane on a node becomes free: starts the first transaction that is waiting for one. */
void transact_lane_free(struct conn *conn);

/** Returns the deadline for a node's vote. A single-node transaction may wait for a lock on the node, so its vote may
 *  take until shortly before the user's deadline. */
uint64_t run_vote_end_ns(const struct txn_run *run);

/** Sets the deadline until which a queued transaction follows its structures. */
void txn_set_deadline(struct mcomp_txn *txn, uint64_t deadline_ns);

/** Restarts the run's timeout at `progress_ns`, if it is the default one. */
void run_extend_deadline(struct txn_run *run, uint64_t progress_ns);

/** Records why the run failed. `node` is the node at fault, or MCOMP_NO_NODE. */
void run_record_error(struct txn_run *run, uint32_t node, const struct err *reason);
#define run_set_error(run, node, ...) \
    ((run)->error_node = (node), (run)->has_error = true, (void)err_set(&(run)->error, __VA_ARGS__))

/** Deadline handler of role_run. */
void run_on_deadline(struct op *op, bool cancelled);

/* ---- txn_execute.c: fast path for single-node transactions ---- */

/** Sends the transaction. The node must have a free lane. Returns false if out of memory. */
bool execute_start(struct txn_run *run);

/** Leaves the fast path: hands the request over to a new run->attempt. Set `ended` if the request is no longer queued
 *  or in flight. Returns false if out of memory; the run has then completed and called back. */
bool execute_become_attempt(struct txn_run *run, bool ended);

/* ---- txn_attempt.c ---- */

/** Starts one attempt to commit the transaction. Each of its nodes must have a free lane. Returns false if out of
 *  memory. */
bool attempt_start(struct txn_run *run);

/** Starts an attempt from a fast-path request that is already queued or sent. The run must be in state RUN_FAST_PATH.
 *  Returns false, having changed nothing, if out of memory. */
bool attempt_adopt(struct txn_run *run, struct piece *piece);

/** Drops the attempt's references to the user's buffers, so that it can continue after the user has the result. */
void attempt_detach(struct txn_attempt *attempt);

/** Makes the next run of the queue resolve the attempt's outcome. Votes that have not been sent never will be. */
void attempt_expedite(struct txn_attempt *attempt);

/** Abandons all attempts of a queue. */
void attempts_close(struct mcomp_queue *queue);

/** Returns true if no byte of the attempt's Prepare or Execute requests has been sent yet. */
bool attempt_is_unsent(const struct txn_attempt *attempt);

/** Separates a run from its attempt, once the outcome is known or will not be reported to the user. */
void run_detach(struct txn_run *run, struct txn_attempt *attempt);

/** Call after run_detach(): completes the run, or schedules another attempt. */
void run_conclude(struct txn_run *run);

/* Callbacks for the requests of an attempt, including those taken over from the fast path. In attempt_failed(),
 * NOT_DONE means that the node rejected the request, and MAYBE that its response was inconclusive. */
void attempt_done(struct piece *piece);
void attempt_failed(struct piece *piece, enum mcomp_outcome outcome, const struct err *reason);
void attempt_lost(struct piece *piece, bool unsent, const struct err *reason);
void attempt_on_deadline(struct op *op, bool cancelled);

#endif
