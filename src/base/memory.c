/* SPDX-License-Identifier: Apache-2.0 */
#include "base/memory.h"

#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>

#include "base/cgroup.h"
#include "base/units.h"

#define LINE_BYTES 1024u /* longer lines are cut, and then mean nothing to us */
#define NO_LIMIT (UINT64_C(1) << 60) /* version 1 says "no limit" by a number near 2^63 */

/** One of the two kinds of control groups that there are: what its files are called. */
struct kind {
    const char *limit, *usage;
    const char *inactive, *active; /* in memory.stat: pages of files */
};

static const struct kind kinds[] = { /* by version */
    [2] = {"memory.max", "memory.current", "inactive_file", "active_file"},
    [1] = {"memory.limit_in_bytes", "memory.usage_in_bytes", "total_inactive_file", "total_active_file"},
};

/** The number in a file that holds nothing else. */
static bool read_number(const char *folder, const char *name, uint64_t *value)
{
    char path[PATH_MAX];
    if (snprintf(path, sizeof path, "%s/%s", folder, name) >= (int)sizeof path)
        return false;
    FILE *file = fopen(path, "re");
    if (!file)
        return false;
    bool got = fscanf(file, "%" SCNu64, value) == 1;
    fclose(file);
    return got;
}

/** Sum of the numbers behind two words, each at the beginning of a line ("MemAvailable:", "inactive_file"); false if one of them is missing. */
static bool read_sum(const char *folder, const char *name, const char *first, const char *second, uint64_t *sum)
{
    char path[PATH_MAX], line[LINE_BYTES], word[64];
    if (snprintf(path, sizeof path, "%s/%s", folder, name) >= (int)sizeof path)
        return false;
    FILE *file = fopen(path, "re");
    if (!file)
        return false;
    unsigned found = 0;
    uint64_t value;
    *sum = 0;
    while (found < 2 && fgets(line, sizeof line, file)) {
        if (sscanf(line, "%63s %" SCNu64, word, &value) != 2 || (strcmp(word, first) != 0 && strcmp(word, second) != 0))
            continue;
        *sum += value;
        found++;
    }
    fclose(file);
    return found == 2;
}

/** What the limit of this group leaves; UINT64_MAX: it has none. */
static uint64_t left_in(const char *folder, unsigned version)
{
    const struct kind *kind = &kinds[version];
    uint64_t limit, usage, files;
    if (!read_number(folder, kind->limit, &limit) || limit >= NO_LIMIT || !read_number(folder, kind->usage, &usage))
        return UINT64_MAX;
    if (!read_sum(folder, "memory.stat", kind->inactive, kind->active, &files))
        files = 0;
    uint64_t taken = usage > files ? usage - files : 0;
    return limit > taken ? limit - taken : 0;
}

struct memory_free memory_free_in(const char *proc, const char *cgroup)
{
    uint64_t kib, machine = UINT64_MAX, limits = cgroup_find_lowest(proc, cgroup, "memory", left_in);
    if (read_sum(proc, "meminfo", "MemAvailable:", "SwapFree:", &kib))
        machine = kib * 1024;
    return (struct memory_free){.bytes = limits < machine ? limits : machine, .by_limit = limits < machine};
}

struct memory_free memory_free_now(void)
{
    return memory_free_in("/proc", "/sys/fs/cgroup");
}

enum mcomp_status memory_check(uint64_t bytes, const char *what, struct err *err)
{
    char needed[UNITS_TEXT_BYTES], left[UNITS_TEXT_BYTES];
    struct memory_free now = memory_free_now();
    if (now.bytes >= bytes + MEMORY_MARGIN_BYTES)
        return MCOMP_OK;
    units_format_bytes(bytes + MEMORY_MARGIN_BYTES, needed);
    units_format_bytes(now.bytes, left);
    return err_set(err, MCOMP_RESOURCE_EXHAUSTED, now.by_limit ? "%s needs %s of memory, and the memory limit of this process leaves %s: raise it (MemoryMax=, "
                                                                 "docker run --memory=…, mem_limit)"
                                                               : "%s needs %s of memory, and this machine has %s left", what, needed, left);
}
