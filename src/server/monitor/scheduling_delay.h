/* SPDX-License-Identifier: Apache-2.0 */
/** Measures scheduling delay: how long a runnable thread waits for a CPU, for whatever reason. Request latencies do not
 *  show it, because they start when the thread receives the request. */
#ifndef SERVER_MONITOR_SCHEDULING_DELAY_H
#define SERVER_MONITOR_SCHEDULING_DELAY_H

#include <stdatomic.h>
#include <stdint.h>

#define DELAY_SECONDS 10u

/** Recent delays of one thread. That thread writes it, and any may read it. Zero-initialize it. */
struct delay {
    _Atomic uint64_t worst[DELAY_SECONDS]; /* Worst delay of each second, as second << 32 | microseconds. */
};

/** Records how late a periodic timer fired, and sets *due_ns to its next expiry. *due_ns must be 0 on the first
 *  call. */
void delay_record(struct delay *delay, uint64_t *due_ns, uint64_t now_ns, uint64_t interval_ns);

/** Returns the longest delay of the last DELAY_SECONDS, in nanoseconds. */
uint64_t delay_worst_ns(const struct delay *delay, uint64_t now_ns);

#endif
