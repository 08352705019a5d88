/* SPDX-License-Identifier: Apache-2.0 */
/** Client-side queueing of conflicting transactions.
 *
 *  Multi-node transactions never wait for each other on the nodes; they abort and retry. If many transactions of one
 *  handle touch the same few words, hardly any succeeds that way. So after a conflict, the handle's transactions on
 *  those lines take turns, in FIFO order.
 *
 *  Turns are advisory: they affect only the number of retries, never correctness. Other handles know nothing about
 *  them. */
#ifndef CLIENT_TXN_TXN_QUEUEING_H
#define CLIENT_TXN_TXN_QUEUEING_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/lock_guard.h"

#define TURN_WORDS                                                                                    \
    16u /* size of a line set, in 64-bit words; lines that hash to the same bit are not distinguished \
         */
#define TURNS_HOT_NS 1000000000u /* queueing stops this long after the last conflict */
/* A waiter proceeds anyway if no transaction ahead of it finishes for this long, since that one's queue may not be
 * running. */
#define TURNS_STALL_NS 200000000u

struct mcomp_queue;
struct mcomp_txn;
struct op;

/** Hashed set of 64-byte lines, the unit that nodes lock. */
struct line_set {
    uint64_t bits[TURN_WORDS];
};

/** A transaction's position in the FIFO, from when it starts waiting until all nodes have finished with it. */
struct txn_turn {
    struct txn_turn *next, *prev; /* in order of arrival */
    struct mcomp_queue *queue;
    struct op *op; /* valid while the transaction waits */
    struct line_set all, changed;
    _Atomic bool granted;
};

/** Queueing state of one handle. Thread-safe. */
struct txn_queueing {
    _Atomic uint64_t until_ns; /* monotonic time at which queueing stops, or 0 if there has been no conflict */
    _Atomic uint64_t ended;    /* number of queued transactions that have finished */
    pthread_mutex_t lock;      /* guards the fields below; held for one pass over the waiters */
    struct txn_turn *first, *last;
    struct line_set hot; /* lines on which conflicts have occurred */
};

/** Records that the transaction had a conflict on `node`. */
void txn_queueing_record_conflict(struct txn_queueing *turns, const struct mcomp_txn *txn, uint32_t node,
                                  uint64_t now_ns);

/** Queues a transaction behind all others that touch the same contended lines. Returns NULL if it need not queue, or if
 *  out of memory. When its turn is granted, the operation's deadline fires if its own queue granted it; otherwise the
 *  queue's wake_fd becomes readable. */
struct txn_turn *turn_enqueue(struct txn_queueing *turns, const struct mcomp_txn *txn, struct op *op);

/** Lets a queued transaction proceed although others are ahead of it. */
void turn_force(struct txn_queueing *turns, struct txn_turn *turn);

/** Removes a transaction from the FIFO, frees `turn`, and unblocks the next ones. `queue` is the queue that the caller
 *  is running. */
void turn_end(struct txn_queueing *turns, struct txn_turn *turn, struct mcomp_queue *queue);

static inline bool txn_queueing_is_active(const struct txn_queueing *turns, uint64_t now_ns)
{
    return now_ns < atomic_load_explicit(&turns->until_ns, memory_order_relaxed);
}

#endif
