/* SPDX-License-Identifier: Apache-2.0 */
#include "lib/stalls.h"

#include <glob.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define STALL_MS_MIN 15 /* Half of the shortest timeout that a test uses. */

static int64_t stalled_before_ms;

/** Adds up the numbers that follow `prefix` in the first line of all files that match `pattern`. */
static int64_t sum_counters(const char *pattern, const char *prefix)
{
    glob_t found;
    int64_t sum = 0;
    if (glob(pattern, 0, NULL, &found) != 0)
        return 0;
    for (size_t i = 0; i < found.gl_pathc; i++) {
        char line[256];
        FILE *file = fopen(found.gl_pathv[i], "re");
        if (!file)
            continue;
        const char *match = fgets(line, sizeof line, file) ? strstr(line, prefix) : NULL;
        sum += match ? strtoll(match + strlen(prefix), NULL, 10) : 0;
        fclose(file);
    }
    globfree(&found);
    return sum;
}

/** Returns the machine's total pressure stall time. Without that kernel feature, returns the time that this process's
 *  threads have waited for a CPU. */
static int64_t read_stalled_ms(void)
{
    int64_t pressure_us = sum_counters("/proc/pressure/*", "total=");
    return pressure_us ? pressure_us / 1000 : sum_counters("/proc/self/task/*/schedstat", " ") / 1000000;
}

uint32_t stalls_start(uint32_t timeout_ms)
{
    stalled_before_ms = read_stalled_ms();
    return timeout_ms;
}

uint32_t stalls_repeat(const char *test, uint32_t timeout_ms)
{
    char line[256];
    long long stalled_ms = read_stalled_ms() - stalled_before_ms;
    snprintf(line, sizeof line, "%s: late with a timeout of %u ms (stalled for %lld ms)", test, timeout_ms, stalled_ms);
    if (stalled_ms < STALL_MS_MIN)
        fail_msg("%s: no stall explains this", line);
    fprintf(stderr, "repeating %s\n", line);
    const char *path = getenv("MCOMP_TEST_REPEATS");
    FILE *file = path ? fopen(path, "ae") : NULL;
    if (file) {
        fprintf(file, "%s\n", line);
        fclose(file);
    }
    return stalls_start(4 * timeout_ms);
}
