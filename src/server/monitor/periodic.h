/* SPDX-License-Identifier: Apache-2.0 */
/** Runs a function repeatedly on a thread of its own, so that it may hang on a disk without delaying anything else. */
#ifndef SERVER_MONITOR_PERIODIC_H
#define SERVER_MONITOR_PERIODIC_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

/** Must be static, like all data that `run` uses, because the thread may outlive periodic_stop(). */
struct periodic {
    const char *name;
    uint64_t (*run)(void); /* Returns the pause before its next call, in nanoseconds. */
    pthread_t thread;
    pthread_cond_t stopped;
    bool is_running, is_idle;
};

/** Starts the thread, once `name` and `run` are set. Returns false if that fails. */
bool periodic_start(struct periodic *task);

/** Stops the thread, if it was started. Does not wait for a call in progress. */
void periodic_stop(struct periodic *task);

#endif
