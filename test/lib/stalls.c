/* SPDX-License-Identifier: Apache-2.0 */
#include "lib/stalls.h"

#include <glob.h>
#include <sched.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#define STALL_MS_MIN 15 /* Half of the shortest timeout that a test uses. */

enum { SCHEDSTAT_RAN = 0, SCHEDSTAT_WAITED = 1, STAT_STOLEN = 8 }; /* fields of files in /proc */

static int64_t stalled_before_ms;

/** Returns a field of the file's first line as a number, or 0. Fields are separated by spaces, and counted from 0. */
static int64_t read_field(const char *path, int index)
{
    char line[256], *field = NULL, *rest;
    FILE *file = fopen(path, "re");
    if (!file)
        return 0;
    if (fgets(line, sizeof line, file))
        field = strtok_r(line, " ", &rest);
    fclose(file);
    for (; field && index > 0; index--)
        field = strtok_r(NULL, " ", &rest);
    return field ? strtoll(field, NULL, 10) : 0;
}

static bool is_runnable(const char *thread_directory)
{
    char path[64], line[256];
    snprintf(path, sizeof path, "%s/stat", thread_directory);
    FILE *file = fopen(path, "re");
    if (!file)
        return false;
    bool runnable = fgets(line, sizeof line, file) && strstr(line, ") R ");
    fclose(file);
    return runnable;
}

/** Returns how long a thread has waited for a CPU. The kernel counts a wait when it ends, so this lets it end first. */
static int64_t read_waited_ns(const char *thread_directory)
{
    char path[64];
    snprintf(path, sizeof path, "%s/schedstat", thread_directory);
    int64_t ran_ns = read_field(path, SCHEDSTAT_RAN);
    while (ran_ns > 0 && is_runnable(thread_directory) && read_field(path, SCHEDSTAT_RAN) == ran_ns)
        sched_yield();
    return read_field(path, SCHEDSTAT_WAITED);
}

/** Returns how long this process's threads have waited for a CPU, or for the hypervisor to run an average CPU. */
static int64_t read_stalled_ms(void)
{
    glob_t threads;
    int64_t waited_ns = 0, stolen_ms = read_field("/proc/stat", STAT_STOLEN) * 1000 / sysconf(_SC_CLK_TCK);
    assert_int_equal(glob("/proc/self/task/*", 0, NULL, &threads), 0);
    for (size_t i = 0; i < threads.gl_pathc; i++)
        waited_ns += read_waited_ns(threads.gl_pathv[i]);
    globfree(&threads);
    return waited_ns / 1000000 + stolen_ms / sysconf(_SC_NPROCESSORS_ONLN);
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
