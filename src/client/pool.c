/* SPDX-License-Identifier: Apache-2.0 */
/** Pool of queues for synchronous calls. Each call borrows one. */
#include <inttypes.h>

#include "client/queue.h"

static void close_idle_queues(struct mcomp *grid)
{
    for (struct mcomp_queue *queue = grid->idle, *next; queue; queue = next) {
        next = queue->next_idle;
        mcomp_queue_close(queue);
        grid->pooled--;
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
    pthread_cond_destroy(&grid->queue_returned);
    pthread_mutex_destroy(&grid->lock);
}

/** Waits for an idle queue. Sets *queue to NULL if the caller may create one, which is then already counted. Returns
 *  false on timeout. */
static bool wait_for_queue(struct mcomp *grid, struct mcomp_queue **queue, uint64_t deadline_ns)
{
    LOCK_GUARD(&grid->lock);
    while (!grid->idle && grid->pooled >= grid->max_sessions &&
           clock_cond_wait(&grid->queue_returned, &grid->lock, deadline_ns))
        ;
    *queue = grid->idle;
    bool found = grid->idle || grid->pooled < grid->max_sessions;
    if (grid->idle)
        grid->idle = grid->idle->next_idle;
    else
        grid->pooled += found;
    return found;
}

enum mcomp_status pool_acquire(struct mcomp *grid, struct mcomp_queue **queue, uint32_t timeout_ms,
                               uint64_t deadline_ns, struct mcomp_error *error)
{
    if (!wait_for_queue(grid, queue, deadline_ns))
        return error_set(error, MCOMP_DEADLINE_EXCEEDED, 0, MCOMP_NO_NODE,
                         "all %" PRIu32 " sessions of this handle were busy for %" PRIu32 " ms (see max_sessions)",
                         grid->max_sessions, timeout_ms);
    enum mcomp_status status = *queue ? MCOMP_OK : queue_open(grid, true, queue, error);
    if (status != MCOMP_OK) {
        pthread_mutex_lock(&grid->lock);
        grid->pooled--;
        pthread_cond_signal(&grid->queue_returned);
        pthread_mutex_unlock(&grid->lock);
    }
    return status;
}

void pool_release(struct mcomp_queue *queue)
{
    struct mcomp *grid = queue->grid;
    if (queue->internal > 0)
        /* the queue may now be idle for a long time, so it must not block other transactions */
        attempts_release_lines(queue);
    LOCK_GUARD(&grid->lock);
    queue->next_idle = grid->idle;
    grid->idle = queue;
    pthread_cond_signal(&grid->queue_returned);
}
