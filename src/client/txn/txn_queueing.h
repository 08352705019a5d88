/* SPDX-License-Identifier: Apache-2.0 */
/** Turns: transactions on several nodes never wait for each other there, but fail and try again. Where many of one handle touch the same few words, hardly
 *  any gets through that way. So once one has met another, those of the handle that touch the same words go one after the other, as they come.
 *
 *  Turns are good manners, no locks: nothing depends on them but how often a transaction has to try. Other handles know nothing of them. */
#ifndef CLIENT_TXN_TXN_QUEUEING_H
#define CLIENT_TXN_TXN_QUEUEING_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/lock_guard.h"

#define TURN_WORDS 16u                  /* of 64 bits; each bit stands for all lines that share it by chance */
#define TURNS_HOT_NS 1000000000u        /* so long after the last conflict nobody takes turns any more */
#define TURNS_STANDSTILL_NS 200000000u  /* who waits for so long while nobody's turn ends goes on: a queue that holds it may not be run */

struct mcomp_queue;
struct mcomp_txn;
struct op;

/** Lines of 64 bytes, what nodes lock. */
struct turn_lines {
    uint64_t bits[TURN_WORDS];
};

/** Of one transaction, from its first wait until all nodes have done with it. */
struct turn {
    struct turn *next, *prev; /* in the order of coming */
    struct mcomp_queue *queue;
    struct op *op;            /* while it waits */
    struct turn_lines all, changed;
    _Atomic bool has_come;
};

/** Of a handle. Any thread. */
struct txn_queueing {
    _Atomic uint64_t until_ns; /* when they end, monotonic; 0: there were no conflicts */
    _Atomic uint64_t ended;    /* turns */
    pthread_mutex_t lock;      /* guards the rest; held for as long as it takes to look at all that wait */
    struct turn *first, *last;
    struct turn_lines hot;     /* that transactions have met each other on */
};

/** The transaction has met another one at this node. */
void txn_queueing_note(struct txn_queueing *turns, const struct mcomp_txn *txn, uint32_t node, uint64_t now_ns);

/** Get in line behind all that touch the same lines. NULL: there is no need, or no memory. When its turn comes the operation's deadline does, if its own
 *  queue brings that about; else the queue's wake_fd becomes readable. */
struct turn *turn_take(struct txn_queueing *turns, const struct mcomp_txn *txn, struct op *op);

/** It goes on though others are before it. */
void turn_seize(struct txn_queueing *turns, struct turn *turn);

/** Let the next have theirs. queue: the one that is running. */
void turn_end(struct txn_queueing *turns, struct turn *turn, struct mcomp_queue *queue);

static inline bool txn_queueing_are_taken(const struct txn_queueing *turns, uint64_t now_ns)
{
    return now_ns < atomic_load_explicit(&turns->until_ns, memory_order_relaxed);
}

#endif
