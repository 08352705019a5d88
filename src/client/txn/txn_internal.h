/* SPDX-License-Identifier: Apache-2.0 */
/** Transactions in progress, for txn_….c only. A run is one call of the user: it makes an attempt, and after a conflict and a pause another one. An attempt
 *  drives the state machine of core/txn/coordinator.h: it sends the messages that this decides on, and passes responses to it. The user is answered as soon as
 *  the outcome is known; the attempt continues until each node has acknowledged the decision. Then its lanes are free.
 *
 *      run (op with a callback)  --waits for lanes-->  tries  --conflict-->  pauses  --> waits for lanes ...
 *                                                        |
 *                                  attempt (op without a callback, its pieces) --outcome--> the run ends --> ... --finished--> freed
 *
 *  After conflicts with others of the handle, it first QUEUES until it is its turn (txn_queueing.h).
 *
 *  A transaction on one node is nearly always one request and one response, which the run sends and takes itself (txn_execute.c). It becomes an attempt only
 *  if something else happens. */
#ifndef CLIENT_TXN_TXN_INTERNAL_H
#define CLIENT_TXN_TXN_INTERNAL_H

#include "client/conn/connect.h"
#include "client/op.h"
#include "client/queue.h"
#include "client/txn/sessions.h"
#include "client/txn/txn.h"
#include "client/txn/txn_queueing.h"
#include "core/txn/coordinator.h"

#define ATTEMPT_INLINE 2u /* participants that need no memory of their own */

/** A participant, beside coordinator_part of the same index. */
struct attempt_part {
    struct conn *conn;
    struct lane *lane;
    struct piece *vote;  /* PREPARE or EXECUTE under way, or NULL */
    struct piece *other; /* the latest RESOLVE or DECIDE under way, or NULL; there may be older ones */
    struct txn_answer answer; /* taken, not yet told to the coordinator */
};

struct attempt {
    struct attempt *next_free;
    struct op *op;
    struct run *run; /* NULL: it goes on without a user */
    struct turn *turn; /* owned, once the run has no use for it any more; or NULL */
    struct coordinator coordinator;
    struct coordinator_part *part; /* of these, count each; owned unless they are the ones below */
    struct attempt_part *mine;
    uint32_t count;
    struct coordinator_part part_inline[ATTEMPT_INLINE];
    struct attempt_part mine_inline[ATTEMPT_INLINE];
};

enum run_state { RUN_WAITS, RUN_EXECUTES, RUN_TRIES, RUN_PAUSES, RUN_QUEUES };

struct run {
    struct op *op;
    TAILQ_ENTRY(run) waiting; /* WAITS: in the queue's list */
    struct run *next_free;
    struct mcomp_txn *txn;
    union {
        struct lane *lane;       /* EXECUTES */
        struct attempt *attempt; /* TRIES */
    };
    uint64_t deadline_ns; /* the user's */
    uint64_t pause_ns;    /* PAUSES: its end. QUEUES: when nobody before it seems to get on */
    struct turn *turn;    /* owned; NULL: it needs none */
    uint64_t turns_ended; /* QUEUES: when it looked last */
    uint32_t attempts;
    uint8_t state;        /* enum run_state */
    bool refused;         /* a node refused it for good */
    bool explained;       /* why and why_node are set: what failed last, or a node's refusal */
    bool may_retry;       /* this and the next three: of the attempt that has ended */
    uint8_t outcome;      /* enum coordinator_outcome */
    uint8_t reason;       /* enum lane_reason */
    uint32_t blamed;      /* node that aborted */
    struct txn_answer answer; /* EXECUTES: taken, not yet looked at */
    uint32_t why_node;
    struct err why;

    /* A fetch-and-add or compare-and-swap is a transaction of these: no memory of its own. */
    struct mcomp_txn own;
    struct txn_verdict own_verdict;
    uint64_t *own_before;
    uint8_t own_words[2][ATOMIC_WORD_BYTES];
};

/* ---- txn_run.c ---- */

/** One lane at a node has come free: begin the first that waits for it. */
void transact_lane_free(struct conn *conn);

/** From when on the vote of one node is not waited for, or the answer of the only one, which may wait for a lock nearly until the end. */
uint64_t run_vote_end_ns(const struct run *run);

/** Say why it fails; node: to blame, or MCOMP_NO_NODE. */
void run_explain(struct run *run, uint32_t node, const struct err *why);
#define run_say(run, node, ...) ((run)->why_node = (node), (run)->explained = true, (void)err_set(&(run)->why, __VA_ARGS__))

/** Of role_run. */
void run_on_time(struct op *op, bool cancelled);

/* ---- txn_execute.c: a transaction on one node, as long as all goes well ---- */

/** Send it; the node has a free lane. false: no memory. */
bool execute_start(struct run *run);

/** Its request is an attempt's from now on, run->attempt. ended: it is neither waiting nor under way any more. false: there is no memory for that; the run is
 *  at its end and has called back. */
bool execute_become_attempt(struct run *run, bool ended);

/* ---- txn_attempt.c ---- */

/** Begin the first or another attempt of a run; each of its nodes has a free lane. false: no memory. */
bool attempt_start(struct run *run);

/** Begin with a request that was sent already, or waits to be, in this lane. The run is EXECUTES until then. false: no memory, and nothing has changed. */
bool attempt_adopt(struct run *run, struct piece *piece);

/** The user is answered: go on without his memory. */
void attempt_detach(struct attempt *attempt);

/** Give them up. */
void attempts_close(struct mcomp_queue *queue);

/** Not a byte of any vote was sent yet. */
bool attempt_is_unsent(const struct attempt *attempt);

/** The attempt has an outcome, or none that the user will be told: part them. */
void run_detach(struct run *run, struct attempt *attempt);

/** After run_detach(): call back, or plan another attempt. */
void run_concluded(struct run *run);

/* Of role_attempt, for pieces that were a run's. failed: NOT_DONE: the node refuses. MAYBE: it has said what helps nobody. */
void attempt_done(struct piece *piece);
void attempt_failed(struct piece *piece, enum mcomp_outcome outcome, const struct err *why);
void attempt_lost(struct piece *piece, bool unbegun, const struct err *why);
void attempt_on_time(struct op *op, bool cancelled);

#endif
