/* SPDX-License-Identifier: Apache-2.0 */
/** Lets a test set the clock of read leases. Include it in one file, and link with --wrap=clock_gettime. */
#ifndef TEST_SERVER_LEASE_CLOCK_H
#define TEST_SERVER_LEASE_CLOCK_H

#include "server/replication/read_lease.h"

static _Atomic uint64_t lease_clock_ns = UINT64_C(1000000000000);

int __real_clock_gettime(clockid_t clock, struct timespec *now);
int __wrap_clock_gettime(clockid_t clock, struct timespec *now);

int __wrap_clock_gettime(clockid_t clock, struct timespec *now)
{
    if (clock != CLOCK_BOOTTIME)
        return __real_clock_gettime(clock, now);
    *now = clock_timespec(lease_clock_ns);
    return 0;
}

#endif
