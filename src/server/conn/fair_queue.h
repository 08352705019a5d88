/* SPDX-License-Identifier: Apache-2.0 */
/** A queue in which tenants take turns: each has a line of its own, first in first out, and after one item of a line comes one of the next. It has no lock, and
 *  no memory of its own. */
#ifndef SERVER_CONN_FAIR_QUEUE_H
#define SERVER_CONN_FAIR_QUEUE_H

#include <stddef.h>

struct fair_item {
    struct fair_item *next;
};

/** Zeroed: empty. Has to exist as long as it has items. */
struct fair_line {
    struct fair_item *first, *last;
    struct fair_line *next; /* in the queue, while it has items */
};

/** Zeroed: empty. */
struct fair_queue {
    struct fair_line *first, *last;
};

static inline void fair_append(struct fair_queue *queue, struct fair_line *line)
{
    line->next = NULL;
    *(queue->first ? &queue->last->next : &queue->first) = line;
    queue->last = line;
}

/** A line belongs to one queue. */
static inline void fair_put(struct fair_queue *queue, struct fair_line *line, struct fair_item *item)
{
    item->next = NULL;
    if (!line->first)
        fair_append(queue, line);
    *(line->first ? &line->last->next : &line->first) = item;
    line->last = item;
}

/** NULL: there is none. */
static inline struct fair_item *fair_take(struct fair_queue *queue)
{
    struct fair_line *line = queue->first;
    if (!line)
        return NULL;
    struct fair_item *item = line->first;
    queue->first = line->next;
    line->first = item->next;
    if (line->first)
        fair_append(queue, line);
    return item;
}

#endif
