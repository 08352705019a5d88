/* SPDX-License-Identifier: Apache-2.0 */
#include "cpu_clock.h"

#include <time.h>

long cpu_clock_step_ns;

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker chooses these names */
int __real_clock_gettime(clockid_t clock, struct timespec *time);
int __wrap_clock_gettime(clockid_t clock, struct timespec *time);

int __wrap_clock_gettime(clockid_t clock, struct timespec *time)
{
    static _Thread_local long now_ns;
    if (clock != CLOCK_THREAD_CPUTIME_ID)
        return __real_clock_gettime(clock, time);
    now_ns += cpu_clock_step_ns;
    *time = (struct timespec){.tv_sec = 1 + now_ns / 1000000000, .tv_nsec = now_ns % 1000000000};
    return 0;
}
/* NOLINTEND(bugprone-reserved-identifier) */
