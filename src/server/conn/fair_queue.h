/* SPDX-License-Identifier: Apache-2.0 */
/** An intrusive round-robin queue. Each tenant has its own FIFO, or line, and the lines are served one item at a time. It does no locking and
 *  no allocation. */
#ifndef SERVER_CONN_FAIR_QUEUE_H
#define SERVER_CONN_FAIR_QUEUE_H

#include <stddef.h>

struct fair_item {
    struct fair_item *next;
};

/** One tenant's FIFO. Zero-initialize it, and keep it alive while it has items. */
struct fair_fifo {
    struct fair_item *first, *last;
    struct fair_fifo *next; /* Next nonempty line in the queue. */
};

/** The nonempty lines, in serving order. A zeroed queue is empty. */
struct fair_queue {
    struct fair_fifo *first, *last;
};

static inline void fair_queue_append_line(struct fair_queue *queue, struct fair_fifo *line)
{
    line->next = NULL;
    *(queue->first ? &queue->last->next : &queue->first) = line;
    queue->last = line;
}

/** Appends an item to a line. Each line must be used with only one queue. */
static inline void fair_queue_push(struct fair_queue *queue, struct fair_fifo *line, struct fair_item *item)
{
    item->next = NULL;
    if (!line->first)
        fair_queue_append_line(queue, line);
    *(line->first ? &line->last->next : &line->first) = item;
    line->last = item;
}

/** Removes and returns the next item, or NULL if the queue is empty. */
static inline struct fair_item *fair_queue_pop(struct fair_queue *queue)
{
    struct fair_fifo *line = queue->first;
    if (!line)
        return NULL;
    struct fair_item *item = line->first;
    queue->first = line->next;
    line->first = item->next;
    if (line->first)
        fair_queue_append_line(queue, line);
    return item;
}

#endif
