/* SPDX-License-Identifier: Apache-2.0 */
/** Congestion control for a handle's multi-node transactions.
 *
 *  Such transactions never wait for each other on the nodes; they abort and retry. If many run at once on a few words,
 *  or on a dictionary with few blocks, hardly any commits. So each set of nodes has a throttle: a FIFO semaphore whose
 *  size shrinks with each conflict and grows with each success. See docs/internals/client-library.md.
 *
 *  Throttles affect only the number of retries, never correctness. All functions are thread-safe. */
#ifndef CLIENT_TXN_TXN_THROTTLE_H
#define CLIENT_TXN_TXN_THROTTLE_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/queue.h>

#include "base/lock_guard.h"

/* A waiter proceeds anyway if no slot is freed for this long, since the holders' queues may not be running. */
#define THROTTLE_STALL_NS 200000000u
/* After this many conflicts, a transaction retries without a slot. It probably needs the locks of a transaction that is
 * in doubt, and must not hold up the others. */
#define THROTTLE_CONFLICTS_MAX 16u

struct mcomp_queue;
struct mcomp_txn;
struct op;

/** A transaction's slot in a throttle, or its position among the waiters. */
struct txn_ticket {
    TAILQ_ENTRY(txn_ticket) link;
    struct txn_throttle *throttle;
    struct mcomp_queue *queue;
    struct op *op; /* Valid while the transaction waits. */
    _Atomic bool is_granted;
};

/** The throttle of one set of nodes. It is reused for another set when it has no tickets. */
struct txn_throttle {
    SLIST_ENTRY(txn_throttle) link;
    uint64_t nodes_hash;
    double limit;              /* Number of slots; at least 1. */
    uint32_t active;           /* Number of granted tickets. */
    bool had_conflict;         /* A holder has met a lock since the throttle was last idle. */
    _Atomic uint64_t releases; /* Counts the slots that were freed. */
    TAILQ_HEAD(, txn_ticket) waiters;
};

/** The throttles of one handle. */
struct txn_throttles {
    pthread_mutex_t lock; /* Guards the list, the throttles and their tickets. */
    SLIST_HEAD(, txn_throttle) list;
};

/** Frees the throttles, which must have no tickets. */
void txn_throttles_destroy(struct txn_throttles *throttles);

/** Returns a new ticket, or NULL if out of memory. A retry queues in front of the other waiters. When a waiting ticket
 *  is granted, the operation's deadline fires if its own queue granted it; otherwise the queue's wake_fd becomes
 *  readable. */
struct txn_ticket *txn_throttle_enter(struct txn_throttles *throttles, const struct mcomp_txn *txn, struct op *op,
                                      bool is_retry);

/** Grants a ticket even if the throttle is full. */
void txn_throttle_force(struct txn_throttles *throttles, struct txn_ticket *ticket);

/** Raises the limit, after the holder of a granted ticket has committed or failed a compare. Returns true if the next
 *  waiter is on another queue. Its requests could overtake the decision, so the slot should be held until that is sent.
 */
bool txn_throttle_record_success(struct txn_throttles *throttles, const struct txn_ticket *ticket);

/** Lowers the limit, after the holder of a granted ticket has met a lock. Returns true if the throttle is now overfull,
 *  so that the transaction should leave it and queue again. */
bool txn_throttle_record_conflict(struct txn_throttles *throttles, const struct txn_ticket *ticket);

/** Frees the ticket, and grants waiting ones. The caller must be running the ticket's queue. */
void txn_throttle_leave(struct txn_throttles *throttles, struct txn_ticket *ticket);

#endif
