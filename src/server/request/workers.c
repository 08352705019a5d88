/* SPDX-License-Identifier: Apache-2.0 */
#include "server/request/workers.h"

#include <stdlib.h>
#include <string.h>

#include "base/lock_guard.h"
#include "server/request/execute.h"

struct worker {
    struct workers *workers; /* borrowed */
    struct executor executor;
    pthread_t thread;
    struct arena arena;
    struct stats stats;
};

struct workers {
    uint32_t started;
    pthread_mutex_t lock; /* Guards the fields below. */
    pthread_cond_t changed;
    struct fair_queue queue;
    struct fair_fifo internal; /* Tasks that belong to no tenant. */
    uint32_t waiting;
    bool stopping;
    struct worker worker[];
};

static void *worker_main(void *arg)
{
    struct worker *worker = arg;
    struct workers *workers = worker->workers;
    (void)pthread_setname_np(pthread_self(), "worker");
    pthread_mutex_lock(&workers->lock);
    for (;;) {
        struct task *task = (struct task *)fair_queue_pop(&workers->queue);
        if (!task && workers->stopping)
            break;
        if (!task) {
            pthread_cond_wait(&workers->changed, &workers->lock);
            continue;
        }
        workers->waiting--;
        pthread_mutex_unlock(&workers->lock);
        task->run(task, &worker->executor);
        pthread_mutex_lock(&workers->lock);
    }
    pthread_mutex_unlock(&workers->lock);
    return NULL;
}

enum mcomp_status workers_start(struct workers **out, const struct node *node, uint32_t count, uint32_t first_writer,
                                struct err *err)
{
    size_t bytes = sizeof(struct workers) + count * sizeof(struct worker);
    struct workers *workers = aligned_alloc(_Alignof(struct workers), bytes);
    if (!workers)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for %u workers", count);
    memset(workers, 0, bytes);
    pthread_mutex_init(&workers->lock, NULL);
    pthread_cond_init(&workers->changed, NULL);
    for (uint32_t i = 0; i < count; i++) {
        struct worker *worker = &workers->worker[i];
        worker->workers = workers;
        worker->executor = (struct executor){.node = node,
                                             .writer = first_writer + i,
                                             .arena = &worker->arena,
                                             .stats = &worker->stats,
                                             .may_sleep = true};
        arena_init(&worker->arena);
        int rc = pthread_create(&worker->thread, NULL, worker_main, worker);
        if (rc != 0) {
            workers_stop(workers);
            return err_thread(err, rc, "start worker thread %u", i);
        }
        workers->started++;
    }
    *out = workers;
    return MCOMP_OK;
}

void workers_submit(struct workers *workers, struct task *task)
{
    LOCK_GUARD(&workers->lock);
    MC_ASSERT(!workers->stopping);
    fair_queue_push(&workers->queue, task->fifo ? task->fifo : &workers->internal, &task->queue_link);
    workers->waiting++;
    pthread_cond_signal(&workers->changed);
}

uint32_t workers_queue_length(struct workers *workers)
{
    LOCK_GUARD(&workers->lock);
    return workers->waiting;
}

const struct stats *workers_stats(const struct workers *workers, uint32_t worker)
{
    return &workers->worker[worker].stats;
}

void workers_stop(struct workers *workers)
{
    if (!workers)
        return;
    pthread_mutex_lock(&workers->lock);
    workers->stopping = true;
    pthread_cond_broadcast(&workers->changed);
    pthread_mutex_unlock(&workers->lock);
    for (uint32_t i = 0; i < workers->started; i++) {
        pthread_join(workers->worker[i].thread, NULL);
        arena_close(&workers->worker[i].arena);
    }
    pthread_cond_destroy(&workers->changed);
    pthread_mutex_destroy(&workers->lock);
    free(workers);
}
