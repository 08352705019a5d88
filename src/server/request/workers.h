/* SPDX-License-Identifier: Apache-2.0 */
/** Worker threads for requests that are slow or may block. They share one queue, served round-robin by tenant, so
 *  requests of one connection may run concurrently. */
#ifndef SERVER_REQUEST_WORKERS_H
#define SERVER_REQUEST_WORKERS_H

#include <stdint.h>

#include "base/err.h"
#include "server/conn/fair_queue.h"

struct executor;
struct node;
struct stats;
struct workers;

/** A unit of work, embedded as the first member of the struct that it operates on. */
struct task {
    struct fair_item queue_link; /* Link in the workers' queue. */
    struct fair_fifo *fifo;      /* The tenant's FIFO, or NULL for the server's own tasks. */
    struct task *next;           /* Free for the task's owner to use while it is not queued. */
    /* Called on a worker. Takes back ownership of the task. */
    void (*run)(struct task *task, const struct executor *executor);
};

/** Starts `count` workers. Worker i uses redo record, restore gate slot and log ring number first_writer + i. */
MUST_CHECK enum mcomp_status workers_start(struct workers **workers, const struct node *node, uint32_t count,
                                           uint32_t first_writer, struct err *err);

/** Queues a task, which the workers own until it runs. Thread-safe; does not block. */
void workers_submit(struct workers *workers, struct task *task);

/** Returns the number of queued tasks. Thread-safe. */
uint32_t workers_queue_length(struct workers *workers);

/** Returns a worker's statistics. */
const struct stats *workers_stats(const struct workers *workers, uint32_t worker);

/** Lets the workers drain the queue, then stops and frees them. Accepts NULL. */
void workers_stop(struct workers *workers);

#endif
