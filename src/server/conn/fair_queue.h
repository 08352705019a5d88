/* SPDX-License-Identifier: Apache-2.0 */
/** An intrusive round-robin queue. Each tenant has its own FIFO, and the FIFOs are served one item at a time. It does
 *  no locking and no allocation. */
#ifndef SERVER_CONN_FAIR_QUEUE_H
#define SERVER_CONN_FAIR_QUEUE_H

#include <stddef.h>

struct fair_item {
    struct fair_item *next;
};

/** One tenant's FIFO. Zero-initialize it, and keep it alive while it has items. */
struct fair_fifo {
    struct fair_item *first, *last;
    struct fair_fifo *next; /* Next nonempty FIFO in the queue. */
};

/** The nonempty FIFOs, in serving order. A zeroed queue is empty. */
struct fair_queue {
    struct fair_fifo *first, *last;
};

static inline void fair_queue_append_fifo(struct fair_queue *queue, struct fair_fifo *fifo)
{
    fifo->next = NULL;
    *(queue->first ? &queue->last->next : &queue->first) = fifo;
    queue->last = fifo;
}

/** Appends an item to a tenant's FIFO. Each FIFO must be used with only one queue. */
static inline void fair_queue_push(struct fair_queue *queue, struct fair_fifo *fifo, struct fair_item *item)
{
    item->next = NULL;
    if (!fifo->first)
        fair_queue_append_fifo(queue, fifo);
    *(fifo->first ? &fifo->last->next : &fifo->first) = item;
    fifo->last = item;
}

/** Removes and returns the next item, or NULL if the queue is empty. */
static inline struct fair_item *fair_queue_pop(struct fair_queue *queue)
{
    struct fair_fifo *fifo = queue->first;
    if (!fifo)
        return NULL;
    struct fair_item *item = fifo->first;
    queue->first = fifo->next;
    fifo->first = item->next;
    if (fifo->first)
        fair_queue_append_fifo(queue, fifo);
    return item;
}

#endif
