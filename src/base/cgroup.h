/* SPDX-License-Identifier: Apache-2.0 */
/** The control groups of this process, by which containers and services are limited. */
#ifndef BASE_CGROUP_H
#define BASE_CGROUP_H

#include <stdint.h>

/** Returns the limit that a group's directory sets, or UINT64_MAX if it has none. `version` is 1 or 2. */
typedef uint64_t cgroup_limit_reader(const char *directory, unsigned version);

/** Returns the lowest limit of the process's group and its ancestors, or UINT64_MAX. `proc` and `root` stand for /proc
 *  and /sys/fs/cgroup. `controller`, such as "cpu", selects the hierarchy in version 1. Any thread. */
uint64_t cgroup_find_lowest(const char *proc, const char *root, const char *controller,
                            cgroup_limit_reader *read_limit);

#endif
