/* SPDX-License-Identifier: Apache-2.0 */
#include "client/txn/txn_throttle.h"

#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/minmax.h"
#include "client/op.h"
#include "client/txn/txn.h"

/* Until the first conflict, a success raises the limit by 1. Then it raises the limit by this fraction, but by no more
 * than GROWTH_MAX. A conflict lowers it by 1. */
#define GROWTH_FACTOR (1.0 / 32)
#define GROWTH_MAX 0.25
#define LIMIT_FIRST 16.0 /* Without steps, transactions seldom conflict, and the limit starts at LIMIT_MAX. */
#define LIMIT_MAX 256.0  /* More slots would only need more sessions. */

/* ---- waking a queue ---- */

/** Creates the queue's wake_fd if it has none. Returns false on failure. */
static bool ensure_wake_fd(struct mcomp_queue *queue)
{
    if (queue->wake_fd >= 0)
        return true;
    int fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = queue};
    if (fd >= 0 && queue->epoll_fd >= 0 && epoll_ctl(queue->epoll_fd, EPOLL_CTL_ADD, fd, &event) != 0) {
        close(fd);
        return false;
    }
    queue->wake_fd = fd;
    return fd >= 0;
}

/** Wakes a queue so that it checks which of its waiting transactions may proceed. Thread-safe. */
static void wake_queue(const struct mcomp_queue *queue)
{
    const uint64_t one = 1;
    (void)!write(queue->wake_fd, &one, sizeof one); /* fails only if a wakeup is already pending */
}

/* ---- throttles; the lock is held ---- */

/** Finds or creates the throttle for the transaction's nodes. Returns NULL if out of memory. */
static struct txn_throttle *get_throttle(struct txn_throttles *throttles, const struct mcomp_txn *txn)
{
    struct txn_throttle *throttle, *idle = NULL;
    uint64_t nodes_hash = txn_hash_nodes(txn);
    for (throttle = SLIST_FIRST(&throttles->list); throttle; throttle = SLIST_NEXT(throttle, link)) {
        if (throttle->active == 0)
            idle = throttle;
        else if (throttle->nodes_hash == nodes_hash)
            return throttle;
    }
    if (!idle) {
        if (!(idle = calloc(1, sizeof *idle)))
            return NULL;
        TAILQ_INIT(&idle->waiters);
        SLIST_INSERT_HEAD(&throttles->list, idle, link);
    }
    idle->nodes_hash = nodes_hash;
    idle->limit = txn->steps ? LIMIT_FIRST : LIMIT_MAX;
    idle->had_conflict = false;
    return idle;
}

static bool has_free_slot(const struct txn_throttle *throttle)
{
    return throttle->active + 1 <= throttle->limit;
}

static void grant(struct txn_ticket *ticket)
{
    ticket->throttle->active++;
    atomic_store_explicit(&ticket->is_granted, true, memory_order_release);
}

/** Fills the free slots. `queue` is the queue that the caller is running. */
static void grant_waiters(struct txn_throttle *throttle, const struct mcomp_queue *queue)
{
    for (struct txn_ticket *ticket; has_free_slot(throttle) && (ticket = TAILQ_FIRST(&throttle->waiters));) {
        TAILQ_REMOVE(&throttle->waiters, ticket, link);
        grant(ticket);
        if (ticket->queue == queue)
            op_set_timer(ticket->op, 0);
        else
            wake_queue(ticket->queue);
    }
}

/* ---- interface ---- */

void txn_throttles_destroy(struct txn_throttles *throttles)
{
    for (struct txn_throttle *throttle; (throttle = SLIST_FIRST(&throttles->list));) {
        MC_ASSERT(throttle->active == 0);
        SLIST_REMOVE_HEAD(&throttles->list, link);
        free(throttle);
    }
    pthread_mutex_destroy(&throttles->lock);
}

struct txn_ticket *txn_throttle_enter(struct txn_throttles *throttles, const struct mcomp_txn *txn, struct op *op,
                                      bool is_retry)
{
    struct txn_ticket *ticket = malloc(sizeof *ticket);
    LOCK_GUARD(&throttles->lock);
    struct txn_throttle *throttle = ticket ? get_throttle(throttles, txn) : NULL;
    bool must_wait = throttle && (!has_free_slot(throttle) || !TAILQ_EMPTY(&throttle->waiters));
    if (!throttle || (must_wait && !ensure_wake_fd(op->queue))) {
        free(ticket);
        return NULL;
    }
    *ticket = (struct txn_ticket){.throttle = throttle, .queue = op->queue, .op = op};
    if (!must_wait)
        grant(ticket);
    else if (is_retry)
        TAILQ_INSERT_HEAD(&throttle->waiters, ticket, link);
    else
        TAILQ_INSERT_TAIL(&throttle->waiters, ticket, link);
    return ticket;
}

void txn_throttle_force(struct txn_throttles *throttles, struct txn_ticket *ticket)
{
    LOCK_GUARD(&throttles->lock);
    if (atomic_load_explicit(&ticket->is_granted, memory_order_relaxed))
        return;
    TAILQ_REMOVE(&ticket->throttle->waiters, ticket, link);
    grant(ticket);
}

bool txn_throttle_record_success(struct txn_throttles *throttles, const struct txn_ticket *ticket)
{
    struct txn_throttle *throttle = ticket->throttle;
    LOCK_GUARD(&throttles->lock);
    const struct txn_ticket *next = TAILQ_FIRST(&throttle->waiters);
    const double growth = throttle->had_conflict ? MIN(throttle->limit * GROWTH_FACTOR, GROWTH_MAX) : 1;
    if (next)
        throttle->limit = MIN(throttle->limit + growth, LIMIT_MAX);
    return next && next->queue != ticket->queue;
}

bool txn_throttle_record_conflict(struct txn_throttles *throttles, const struct txn_ticket *ticket)
{
    struct txn_throttle *throttle = ticket->throttle;
    LOCK_GUARD(&throttles->lock);
    double used = MIN(throttle->active, throttle->limit);
    throttle->limit = used > 2 ? used - 1 : 1;
    throttle->had_conflict = true;
    return throttle->active > throttle->limit;
}

void txn_throttle_leave(struct txn_throttles *throttles, struct txn_ticket *ticket)
{
    struct txn_throttle *throttle = ticket->throttle;
    LOCK_GUARD(&throttles->lock);
    if (atomic_load_explicit(&ticket->is_granted, memory_order_relaxed)) {
        throttle->active--;
        atomic_fetch_add_explicit(&throttle->releases, 1, memory_order_relaxed);
    } else {
        TAILQ_REMOVE(&throttle->waiters, ticket, link);
    }
    grant_waiters(throttle, ticket->queue);
    free(ticket);
}
