/* SPDX-License-Identifier: Apache-2.0 */
/** The durations and the clock of read leases. By answering a message, a backup promises not to take over for a while.
 *  Meanwhile its primary can answer reads on its own. See docs/internals/replication.md.
 *
 *  Partners may run different versions, so the lease must never grow, and the wait must never shrink. The difference
 *  between the two allows for clocks that run at different rates. */
#ifndef SERVER_REPLICATION_READ_LEASE_H
#define SERVER_REPLICATION_READ_LEASE_H

#include "base/clock.h"

#define READ_LEASE_NS UINT64_C(400000000)      /* Counts from when the primary sent the message. */
#define READ_LEASE_WAIT_NS UINT64_C(500000000) /* Counts from when the backup received it. */

/** Returns the time for leases, which keeps running while the machine is suspended. Never cache the result. */
static inline uint64_t read_lease_now_ns(void)
{
    return clock_ns(CLOCK_BOOTTIME);
}

#endif
