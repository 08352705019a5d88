/* SPDX-License-Identifier: Apache-2.0 */
#include "base/cpus.h"

#include <limits.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/cgroup.h"
#include "base/minmax.h"

#define LINE_BYTES 64u

/** Returns the number at this index in a file's first line, or 0 if there is none. */
static long long read_number(const char *directory, const char *name, unsigned index)
{
    char path[PATH_MAX], line[LINE_BYTES];
    FILE *file = snprintf(path, sizeof path, "%s/%s", directory, name) < (int)sizeof path ? fopen(path, "re") : NULL;
    if (!file)
        return 0;
    char *at = fgets(line, sizeof line, file);
    fclose(file);
    long long number = 0;
    for (unsigned i = 0; at && i <= index; i++)
        number = strtoll(at, &at, 10);
    return number;
}

/** Reads one group's quota. Without a limit, its file has -1 in version 1, and "max" in version 2. */
static uint64_t read_quota(const char *directory, unsigned version)
{
    long long quota_us = read_number(directory, version == 1 ? "cpu.cfs_quota_us" : "cpu.max", 0);
    long long period_us =
        version == 1 ? read_number(directory, "cpu.cfs_period_us", 0) : read_number(directory, "cpu.max", 1);
    return quota_us > 0 && period_us > 0 ? (uint64_t)((quota_us - 1) / period_us) + 1 : UINT64_MAX;
}

uint64_t cpus_read_quota(const char *proc, const char *root)
{
    return cgroup_find_lowest(proc, root, "cpu", read_quota);
}

uint32_t cpus_count_usable(void)
{
    cpu_set_t mask; /* Too small for a machine with over 1,024 CPUs. */
    long count = sched_getaffinity(0, sizeof mask, &mask) == 0 ? CPU_COUNT(&mask) : sysconf(_SC_NPROCESSORS_ONLN);
    uint64_t quota = cpus_read_quota("/proc", "/sys/fs/cgroup");
    return count < 1 ? 1 : (uint32_t)MIN((uint64_t)count, quota);
}
