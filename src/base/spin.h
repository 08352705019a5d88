/* SPDX-License-Identifier: Apache-2.0 */
/** Adaptive spinning: decides whether a thread polls for an event before it sleeps.
 *
 *  DESIGN. Waking a sleeping core takes longer than most waits between a node's two processes, especially in a virtual
 *  machine. So a thread whose last wait was short polls for a while first, like KVM's halt polling, and yields the CPU
 *  between polls. If polling times out, or the core had other work, the thread backs off and sleeps immediately for a
 *  while. The backoff doubles after each failure and halves after each success. */
#ifndef BASE_SPIN_H
#define BASE_SPIN_H

#include <stdbool.h>
#include <stdint.h>

#define SPIN_NS UINT64_C(100000) /* maximum polling time per wait */
#define SPIN_BACKOFF_MIN_NS UINT64_C(1000000)
#define SPIN_BACKOFF_MAX_NS UINT64_C(1000000000)

/** Spin state of one thread. Zero-initialize before use. */
struct spin {
    uint64_t started_ns; /* start of the current wait, or 0 if not waiting */
    uint64_t backoff_until_ns, backoff_ns;
    bool polling;
    bool was_short; /* the last wait was short */
};

/** Starts or restarts a wait. Returns true if the caller should poll, false if it should sleep immediately. */
bool spin_begin(struct spin *spin, uint64_t now_ns);

/** Call after an unsuccessful poll; yields the CPU. Returns true to poll again, false to sleep. */
bool spin_continue(struct spin *spin, uint64_t now_ns);

/** Ends the wait once the event has arrived, whether by polling or sleeping. Does nothing if no wait is in progress. */
void spin_end(struct spin *spin, uint64_t now_ns);

#endif
