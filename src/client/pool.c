/* SPDX-License-Identifier: Apache-2.0 */
/** Pool of queues for synchronous calls. Each call borrows one. */
#include <inttypes.h>

#include "client/queue.h"

static void close_idle_queues(struct mcomp *grid)
{
    for (struct mcomp_queue *queue = grid->idle, *next; queue; queue = next) {
        next = queue->next_idle;
        mcomp_queue_close(queue);
    }
    grid->idle = NULL;
}

void mcomp_set_protect_structures(struct mcomp *grid, int protect)
{
    if (grid->protect_structures != (protect != 0))
        close_idle_queues(grid); /* A connection states its choice once, in Hello. */
    grid->protect_structures = protect;
}

void pool_close(struct mcomp *grid)
{
    close_idle_queues(grid);
    pthread_cond_destroy(&grid->calls.released);
    pthread_cond_destroy(&grid->long_polls.released);
    pthread_mutex_destroy(&grid->lock);
}

/** Waits until the budget admits another call. Sets *queue to an idle queue, or to NULL if the caller must create one.
 *  Returns false on timeout. */
static bool wait_for_queue(struct mcomp *grid, struct pool_budget *budget, struct mcomp_queue **queue,
                           uint64_t deadline_ns)
{
    LOCK_GUARD(&grid->lock);
    while (budget->used >= grid->max_sessions && clock_cond_wait(&budget->released, &grid->lock, deadline_ns))
        ;
    if (budget->used >= grid->max_sessions)
        return false;
    budget->used++;
    *queue = grid->idle;
    if (grid->idle)
        grid->idle = grid->idle->next_idle;
    return true;
}

static void release_budget_locked(struct pool_budget *budget)
{
    budget->used--;
    pthread_cond_signal(&budget->released);
}

enum mcomp_status pool_acquire(struct mcomp *grid, struct mcomp_queue **queue, bool is_long_poll, uint32_t timeout_ms,
                               uint64_t deadline_ns, struct mcomp_error *error)
{
    struct pool_budget *budget = is_long_poll && grid->has_poll_budget ? &grid->long_polls : &grid->calls;
    if (!wait_for_queue(grid, budget, queue, deadline_ns))
        return error_set(error, MCOMP_DEADLINE_EXCEEDED, 0, MCOMP_NO_NODE,
                         "all %" PRIu32 " sessions of this handle were busy for %" PRIu32 " ms (see max_sessions)",
                         grid->max_sessions, timeout_ms);
    enum mcomp_status status = *queue ? MCOMP_OK : queue_open(grid, true, queue, error);
    if (status == MCOMP_OK) {
        (*queue)->budget = budget;
        return MCOMP_OK;
    }
    LOCK_GUARD(&grid->lock);
    release_budget_locked(budget);
    return status;
}

void pool_release(struct mcomp_queue *queue)
{
    struct mcomp *grid = queue->grid;
    if (queue->internal > 0)
        /* the queue may now be idle for a long time, so it must not block other transactions */
        attempts_release_tickets(queue);
    LOCK_GUARD(&grid->lock);
    queue->next_idle = grid->idle;
    grid->idle = queue;
    release_budget_locked(queue->budget);
}
