/* SPDX-License-Identifier: Apache-2.0 */
/** Threads for what takes long or has to sleep. They have one queue, in which tenants take turns. So requests of one connection may run side by side. */
#ifndef SERVER_REQUEST_WORKERS_H
#define SERVER_REQUEST_WORKERS_H

#include <stdint.h>

#include "base/err.h"
#include "server/conn/fair_queue.h"

struct executor;
struct node;
struct stats;
struct workers;

/** Something for a worker to do: the first member of what it is about. */
struct task {
    struct fair_item place;                                     /* the queue's */
    struct fair_line *line;                                     /* of its tenant; NULL: the server's own */
    struct task *next;                                          /* of whoever has it when it is not in the queue */
    void (*run)(struct task *task, const struct executor *with); /* on a worker, which gives the task back to it */
};

/** Worker i uses redo record, entry in the restore gate and log ring first_writer + i. */
MUST_CHECK enum mcomp_status workers_start(struct workers **workers, const struct node *node, uint32_t count, uint32_t first_writer, struct err *err);

/** Any thread; does not wait. The task is the workers' until it runs. */
void workers_put(struct workers *workers, struct task *task);

/** Tasks that have not begun. Any thread. */
uint32_t workers_waiting(struct workers *workers);

/** Counters of worker i. */
const struct stats *workers_stats(const struct workers *workers, uint32_t worker);

/** Let the workers finish the queue, and end them. NULL is allowed. */
void workers_stop(struct workers *workers);

#endif
