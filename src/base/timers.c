/* SPDX-License-Identifier: Apache-2.0 */
#include "base/timers.h"

#include <stdlib.h>

#include "base/err.h"

#define CAPACITY_MIN 64u

bool timers_reserve(struct timers *timers, uint32_t count)
{
    if (count < timers->capacity)
        return true;
    uint32_t capacity = count < CAPACITY_MIN / 2 ? CAPACITY_MIN : 2 * count;
    struct timer **heap = realloc(timers->heap, capacity * sizeof(struct timer *));
    if (!heap)
        return false;
    timers->heap = heap;
    timers->capacity = capacity;
    return true;
}

void timers_free(struct timers *timers)
{
    free(timers->heap);
    *timers = (struct timers){0};
}

static void heap_store(struct timers *timers, uint32_t index, struct timer *timer)
{
    timers->heap[index] = timer;
    timer->heap_index = index;
}

/** Inserts the timer at the vacant heap position, then sifts it up or down. */
static void heap_sift(struct timers *timers, uint32_t index, struct timer *timer)
{
    for (; index > 1 && timers->heap[index / 2]->due_ns > timer->due_ns; index /= 2)
        heap_store(timers, index, timers->heap[index / 2]);
    for (uint32_t child; (child = 2 * index) <= timers->count; index = child) {
        child += child < timers->count && timers->heap[child + 1]->due_ns < timers->heap[child]->due_ns;
        if (timers->heap[child]->due_ns >= timer->due_ns)
            break;
        heap_store(timers, index, timers->heap[child]);
    }
    heap_store(timers, index, timer);
}

void timers_set(struct timers *timers, struct timer *timer, uint64_t due_ns)
{
    timer->due_ns = due_ns;
    if (timer->heap_index == 0) {
        MC_ASSERT(timers->count + 1 < timers->capacity);
        timer->heap_index = ++timers->count;
    }
    heap_sift(timers, timer->heap_index, timer);
}

void timers_stop(struct timers *timers, struct timer *timer)
{
    if (timer->heap_index == 0)
        return;
    struct timer *last = timers->heap[timers->count--];
    if (last != timer)
        heap_sift(timers, timer->heap_index, last);
    timer->heap_index = 0;
}

struct timer *timers_pop_expired(struct timers *timers, uint64_t now_ns)
{
    if (timers_next_due_ns(timers) > now_ns)
        return NULL;
    struct timer *timer = timers->heap[1];
    timers_stop(timers, timer);
    return timer;
}
