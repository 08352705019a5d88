/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/blocking.h"

#include "base/lock_guard.h"

/* ---- worker threads ---- */

/** Returns the next task, or NULL if the thread should exit. */
static struct blocking_task *await_task_locked(struct blocking_pool *pool)
{
    while (!pool->is_stopped && TAILQ_EMPTY(&pool->ready))
        pthread_cond_wait(&pool->has_work, &pool->lock);
    return pool->is_stopped ? NULL : TAILQ_FIRST(&pool->ready);
}

/** Inherits the signal mask of the gateway's thread. */
static void *run_worker(void *arg)
{
    struct blocking_pool *pool = arg;
    pthread_setname_np(pthread_self(), "grpc-worker");
    LOCK_GUARD(&pool->lock);
    for (struct blocking_task *task; (task = await_task_locked(pool));) {
        TAILQ_REMOVE(&pool->ready, task, link);
        pthread_mutex_unlock(&pool->lock);
        task->work(task);
        pthread_mutex_lock(&pool->lock);
        pool->busy--;
        TAILQ_INSERT_TAIL(&pool->finished, task, link);
        if (!pool->is_stopped)
            ev_async_send(pool->loop, &pool->finished_signal);
    }
    return NULL;
}

static enum mcomp_status start_thread(struct blocking_pool *pool, struct err *err)
{
    int failure = pthread_create(&pool->threads[pool->thread_count], NULL, run_worker, pool);
    if (failure)
        return err_thread(err, failure, "cannot start a worker thread of the gateway");
    pool->thread_count++;
    return MCOMP_OK;
}

/* ---- scheduling ---- */

static bool has_capacity(const unsigned running[BLOCKING_SPEEDS], unsigned threads, enum blocking_speed speed)
{
    return running[BLOCKING_QUICK] + running[BLOCKING_SLOW] < threads &&
           (speed == BLOCKING_QUICK || running[BLOCKING_SLOW] < threads - threads / 4);
}

/** Returns the group's task that may start now, or NULL. If both kinds are waiting, they share the threads. */
static struct blocking_task *select_task(const struct blocking_pool *pool, const struct blocking_group *group)
{
    enum blocking_speed speed =
        group->running[BLOCKING_SLOW] < group->running[BLOCKING_QUICK] ? BLOCKING_SLOW : BLOCKING_QUICK;
    for (unsigned i = 0; i < BLOCKING_SPEEDS; i++, speed = speed == BLOCKING_SLOW ? BLOCKING_QUICK : BLOCKING_SLOW)
        if (!TAILQ_EMPTY(&group->waiting[speed]) && has_capacity(pool->running, BLOCKING_THREADS_MAX, speed) &&
            has_capacity(group->running, BLOCKING_GROUP_THREADS_MAX, speed))
            return TAILQ_FIRST(&group->waiting[speed]);
    return NULL;
}

/** Moves the group to the end of the list, or off the list if it has no waiting task. */
static void relist_group(struct blocking_pool *pool, struct blocking_group *group)
{
    if (group->is_listed)
        TAILQ_REMOVE(&pool->groups, group, link);
    group->is_listed = !TAILQ_EMPTY(&group->waiting[BLOCKING_QUICK]) || !TAILQ_EMPTY(&group->waiting[BLOCKING_SLOW]);
    if (group->is_listed)
        TAILQ_INSERT_TAIL(&pool->groups, group, link);
}

void blocking_withdraw(struct blocking_pool *pool, struct blocking_task *task)
{
    MC_ASSERT(task->is_waiting);
    TAILQ_REMOVE(&task->group->waiting[task->speed], task, link);
    task->is_waiting = false;
    relist_group(pool, task->group);
}

static void start_task(struct blocking_pool *pool, struct blocking_task *task)
{
    blocking_withdraw(pool, task);
    task->group->running[task->speed]++;
    pool->running[task->speed]++;
    pthread_mutex_lock(&pool->lock);
    TAILQ_INSERT_TAIL(&pool->ready, task, link);
    bool needs_thread = ++pool->busy > pool->thread_count && !pool->is_stopped;
    pthread_mutex_unlock(&pool->lock);
    pthread_cond_signal(&pool->has_work);
    if (needs_thread)
        (void)start_thread(pool, NULL); /* if that fails, the task waits for one of the existing threads */
}

static void start_tasks(struct blocking_pool *pool)
{
    for (struct blocking_group *group = TAILQ_FIRST(&pool->groups); group;) {
        struct blocking_task *task = select_task(pool, group);
        if (task)
            start_task(pool, task);
        group = task ? TAILQ_FIRST(&pool->groups) : TAILQ_NEXT(group, link);
    }
}

enum mcomp_status blocking_submit(struct blocking_pool *pool, struct blocking_group *group, struct blocking_task *task,
                                  struct err *err)
{
    enum mcomp_status status = pool->thread_count > 0 || pool->is_stopped ? MCOMP_OK : start_thread(pool, err);
    if (status != MCOMP_OK)
        return status;
    task->group = group;
    task->is_waiting = true;
    TAILQ_INSERT_TAIL(&group->waiting[task->speed], task, link);
    if (!group->is_listed)
        relist_group(pool, group);
    start_tasks(pool);
    return MCOMP_OK;
}

static struct blocking_task *pop_finished(struct blocking_pool *pool)
{
    LOCK_GUARD(&pool->lock);
    struct blocking_task *task = TAILQ_FIRST(&pool->finished);
    if (task)
        TAILQ_REMOVE(&pool->finished, task, link);
    return task;
}

static void on_finished(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    struct blocking_pool *pool = watcher->data;
    for (struct blocking_task *task; (task = pop_finished(pool));) {
        task->group->running[task->speed]--;
        pool->running[task->speed]--;
        start_tasks(pool);
        task->done(task);
    }
}

/* ---- life cycle ---- */

void blocking_group_init(struct blocking_group *group)
{
    *group = (struct blocking_group){0};
    TAILQ_INIT(&group->waiting[BLOCKING_QUICK]);
    TAILQ_INIT(&group->waiting[BLOCKING_SLOW]);
}

void blocking_pool_init(struct blocking_pool *pool, struct ev_loop *loop)
{
    *pool = (struct blocking_pool){.loop = loop};
    TAILQ_INIT(&pool->groups);
    TAILQ_INIT(&pool->ready);
    TAILQ_INIT(&pool->finished);
    pthread_mutex_init(&pool->lock, NULL);
    pthread_cond_init(&pool->has_work, NULL);
    ev_async_init(&pool->finished_signal, on_finished);
    pool->finished_signal.data = pool;
    ev_async_start(loop, &pool->finished_signal);
}

bool blocking_pool_stop(struct blocking_pool *pool)
{
    pthread_mutex_lock(&pool->lock);
    pool->is_stopped = true;
    bool is_idle = pool->busy == 0;
    pthread_mutex_unlock(&pool->lock);
    pthread_cond_broadcast(&pool->has_work);
    ev_async_stop(pool->loop, &pool->finished_signal);
    for (unsigned i = 0; i < pool->thread_count; i++) {
        if (is_idle)
            pthread_join(pool->threads[i], NULL);
        else
            pthread_detach(pool->threads[i]);
    }
    return is_idle;
}
