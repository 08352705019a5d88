/* SPDX-License-Identifier: Apache-2.0 */
/** Slows down the migration thread's bulk work. At full speed, copying or zeroing a part occupies a CPU and the
 *  journal's disk, and the requests of clients queue up until it ends. */
#ifndef SERVER_MIGRATION_PACING_H
#define SERVER_MIGRATION_PACING_H

#include <stdbool.h>
#include <stdint.h>

struct migration_shared;

/** A thread-safe callback that returns how many requests the node has answered. */
struct request_counter {
    uint64_t (*get)(const void *arg);
    const void *arg;
};

/** Tracks the duration of the current step, and whether clients were active during it. Used only by the migration
 *  thread. */
struct pacer {
    struct migration_shared *shared; /* borrowed */
    struct request_counter counter;
    uint64_t requests; /* the counter's value when the previous step ended */
    uint64_t step_start_ns;
};

/** Starts a series of steps. */
void pacer_start(struct pacer *pacer);

/** Ends a step, and pauses for twice as long as it took, unless a demand is or becomes urgent. Returns true if it
 *  paused. */
bool pacer_pause(struct pacer *pacer);

/** Like pacer_pause(), but pauses only if clients are using this node. */
bool pacer_yield(struct pacer *pacer);

#endif
