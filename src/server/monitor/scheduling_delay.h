/* SPDX-License-Identifier: Apache-2.0 */
/** How late a thread runs that has something to do: the time for which it did not get the processor, whatever the reason is. Latencies cannot show that, since
 *  they begin when the thread receives a request. */
#ifndef SERVER_MONITOR_SCHEDULING_DELAY_H
#define SERVER_MONITOR_SCHEDULING_DELAY_H

#include <stdatomic.h>
#include <stdint.h>

#define DELAY_SECONDS 10u

/** Of one thread, which writes it; any may read. Zeroed: it was never late. */
struct delay {
    _Atomic uint64_t worst[DELAY_SECONDS]; /* of one second: its number << 32 | microseconds */
};

/** A timer ran out now, and will again after interval_ns as its loop has it. *due_ns belongs to it; 0: this is its beginning. */
void delay_note(struct delay *delay, uint64_t *due_ns, uint64_t now_ns, uint64_t interval_ns);

/** The longest delay in the last DELAY_SECONDS, in nanoseconds. */
uint64_t delay_worst_ns(const struct delay *delay, uint64_t now_ns);

#endif
