/* SPDX-License-Identifier: Apache-2.0 */
/** The worker threads on which the gateway makes blocking calls. They start on demand. For the gateway's thread
 *  only. */
#ifndef SERVER_GATEWAY_BLOCKING_H
#define SERVER_GATEWAY_BLOCKING_H

#include <ev.h>
#include <pthread.h>
#include <stdbool.h>
#include <sys/queue.h>

#include "base/err.h"

#define BLOCKING_THREADS_MAX 32u
#define BLOCKING_GROUP_THREADS_MAX 4u

/** Slow tasks never get the last thread of their group, nor the last quarter of all threads, so quick ones always
 *  advance. */
enum blocking_speed { BLOCKING_QUICK, BLOCKING_SLOW, BLOCKING_SPEEDS };

struct blocking_task {
    void (*work)(struct blocking_task *task); /* runs on a worker thread */
    void (*done)(struct blocking_task *task); /* runs afterwards, on the gateway's thread */
    enum blocking_speed speed;
    bool is_waiting; /* the task waits for a thread, and can still be withdrawn */
    struct blocking_group *group;
    TAILQ_ENTRY(blocking_task) link;
};
TAILQ_HEAD(blocking_tasks, blocking_task);

/** The tasks of one user. Groups take turns. */
struct blocking_group {
    struct blocking_tasks waiting[BLOCKING_SPEEDS];
    unsigned running[BLOCKING_SPEEDS];
    bool is_listed;
    TAILQ_ENTRY(blocking_group) link;
};

struct blocking_pool {
    struct ev_loop *loop;
    ev_async finished_signal;
    TAILQ_HEAD(, blocking_group) groups; /* those with waiting tasks */
    unsigned running[BLOCKING_SPEEDS];
    pthread_t threads[BLOCKING_THREADS_MAX];
    unsigned thread_count;

    pthread_mutex_t lock; /* guards the fields below */
    pthread_cond_t has_work;
    struct blocking_tasks ready, finished;
    unsigned busy; /* tasks that are ready or being worked on */
    bool is_stopped;
};

void blocking_pool_init(struct blocking_pool *pool, struct ev_loop *loop);

/** Starts no further work, and calls no further `done` function. Never waits for a task. Returns false if one is still
 *  running; the pool must then stay allocated until the process exits. */
MUST_CHECK bool blocking_pool_stop(struct blocking_pool *pool);

void blocking_group_init(struct blocking_group *group);

/** Queues a task, whose first three fields are set. Never calls back. Errors: those of pthread_create(3), if the pool
 *  has no thread at all. */
MUST_CHECK enum mcomp_status blocking_submit(struct blocking_pool *pool, struct blocking_group *group,
                                             struct blocking_task *task, struct err *err);

/** Removes a task that is waiting. */
void blocking_withdraw(struct blocking_pool *pool, struct blocking_task *task);

#endif
