/* SPDX-License-Identifier: Apache-2.0 */
/** Internal interface of a queue: setup, teardown and its event loop. */
#ifndef CLIENT_QUEUE_H
#define CLIENT_QUEUE_H

#include "client/engine.h"

/** Creates a queue. A `pooled` queue serves synchronous calls and has no descriptors of its own. Unlike with
 *  mcomp_queue_open(), a call on a structure that is full or has moved fails with ABORTED, and the caller refreshes it.
 *  Errors: RESOURCE_EXHAUSTED, UNAVAILABLE. */
MUST_CHECK enum mcomp_status queue_open(struct mcomp *grid, bool pooled, struct mcomp_queue **queue,
                                        struct mcomp_error *error);

/* ---- interrupt.c ---- */

/** Ends the calls early that were submitted with this callback argument. Each calls back from a later run of the queue.
 *  A transaction or step gets its true outcome, for which its node must answer: OK if it had committed. Any other call
 *  fails with CANCELLED; a request that it has sent stays at its node. */
void queue_interrupt_call(struct mcomp_queue *queue, const void *arg);

/* ---- pool.c ---- */

void pool_close(struct mcomp *grid);

/** Borrows a queue from the pool, waiting until `deadline_ns`. Set `is_long_poll` if the node may hold the request
 * until something changes. Errors: DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status pool_acquire(struct mcomp *grid, struct mcomp_queue **queue, bool is_long_poll,
                                          uint32_t timeout_ms, uint64_t deadline_ns, struct mcomp_error *error);
void pool_release(struct mcomp_queue *queue);

/* ---- txn_run.c and txn_attempt.c: the transactions of a queue ---- */

void transact_open(struct mcomp_queue *queue);

/** Abandons all attempts and sessions, and frees their memory. No transaction may be running. */
void transact_close(struct mcomp_queue *queue);

/** Call when the queue is woken: resumes the transactions that have been granted a slot (txn_throttle.h). */
void transact_resume_unblocked(struct mcomp_queue *queue);

/** Unblocks the transactions that are queued behind attempts whose commit or abort has been sent, because this queue
 *  may not run for a while. */
void attempts_release_tickets(struct mcomp_queue *queue);

/** Call when no caller waits for the transaction attempts any more. The next run of the queue then resolves their
 *  outcome immediately. */
void attempts_expedite(struct mcomp_queue *queue);

/** Ends the queue's transactions early, such as a take that waits for a job. Unlike after mcomp_queue_cancel(), each
 *  callback still gets the true outcome: OK if the node had committed. */
void transact_interrupt(struct mcomp_queue *queue);

/** Like transact_interrupt(), for one transaction. */
void run_interrupt(struct txn_run *run);

/** Turns an operation with role_step into a run; see single_step.h. */
void run_promote_step(struct op *op);

/* ---- run.c ---- */

/** Runs the queue until a callback sets *done. Blocks forever unless the operation has a deadline. */
void queue_run_until(struct mcomp_queue *queue, const bool *done);

/** Like queue_run_until(), but also returns at a time of clock_mono_ns(). */
void queue_run_until_time(struct mcomp_queue *queue, const bool *done, uint64_t until_ns);

/** Like queue_run_until(), but cancels the queue's operations soon after another thread sets *cancel. */
void queue_run_until_cancelled(struct mcomp_queue *queue, const bool *done, const _Atomic bool *cancel);

#endif
