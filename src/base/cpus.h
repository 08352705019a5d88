/* SPDX-License-Identifier: Apache-2.0 */
/** How many CPUs this process can use. */
#ifndef BASE_CPUS_H
#define BASE_CPUS_H

#include <stdint.h>

/** Returns the CPUs in the calling thread's affinity mask, or fewer if a control group has a lower quota. At least 1.
 */
uint32_t cpus_count_usable(void);

/** Returns the lowest CPU quota of the process's control groups, rounded up, or UINT64_MAX. `proc` and `root` stand
 *  for /proc and /sys/fs/cgroup. */
uint64_t cpus_read_quota(const char *proc, const char *root);

#endif
