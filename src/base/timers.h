/* SPDX-License-Identifier: Apache-2.0 */
/** A min-heap of timers, which are embedded in the caller's structs. Not thread-safe. */
#ifndef BASE_TIMERS_H
#define BASE_TIMERS_H

#include <stdbool.h>
#include <stdint.h>

struct timer {
    uint64_t due_ns;
    uint32_t heap_index; /* 1-based heap index, or 0 if the timer is stopped */
    uint32_t kind;       /* caller-defined tag that identifies the enclosing struct */
};

struct timers {
    struct timer **heap; /* owned; heap[1] expires first */
    uint32_t count, capacity;
};

/** Reserves space for `count` running timers, so that timers_set() cannot fail. Returns false if out of memory. */
bool timers_reserve(struct timers *timers, uint32_t count);
void timers_free(struct timers *timers);

/** Starts the timer, or reschedules it if it is already running. */
void timers_set(struct timers *timers, struct timer *timer, uint64_t due_ns);
/** Stops the timer. Does nothing if it is not running. */
void timers_stop(struct timers *timers, struct timer *timer);

/** Returns the earliest expiry time, or UINT64_MAX if no timer is running. */
static inline uint64_t timers_next_due_ns(const struct timers *timers)
{
    return timers->count ? timers->heap[1]->due_ns : UINT64_MAX;
}

/** Stops and returns the earliest timer if it has expired. Otherwise returns NULL. */
struct timer *timers_pop_expired(struct timers *timers, uint64_t now_ns);

#endif
