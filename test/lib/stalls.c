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
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

#define ATTEMPTS_MAX 3
#define THREADS_MAX 256
/* A stall excuses an attempt if it lasts for at least a 16th of the timeout. That is half of the shortest time limit,
 * since some tests use an eighth of their timeout. */
#define TIMEOUT_PER_STALL 16

enum { SCHEDSTAT_RAN = 0, SCHEDSTAT_WAITED = 1, STAT_STOLEN = 8 }; /* fields of files in /proc */

/** A sample of this process's CPU time, and of how long its threads have waited for a CPU. */
struct sample {
    int64_t time_ns;   /* Monotonic. */
    int64_t ran_ns;    /* CPU time of all threads. */
    int64_t stolen_ms; /* How long the hypervisor has withheld an average CPU. */
    size_t threads;
    struct {
        long id;
        int64_t waited_ns; /* How long the thread has waited for a CPU. */
    } thread[THREADS_MAX];
};

static struct sample at_start;
static int attempts;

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

static int64_t read_clock_ns(clockid_t clock)
{
    struct timespec time;
    assert_int_equal(clock_gettime(clock, &time), 0);
    return time.tv_sec * INT64_C(1000000000) + time.tv_nsec;
}

static void take_sample(struct sample *sample)
{
    glob_t threads;
    sample->time_ns = read_clock_ns(CLOCK_MONOTONIC_RAW);
    sample->ran_ns = read_clock_ns(CLOCK_PROCESS_CPUTIME_ID);
    sample->stolen_ms =
        read_field("/proc/stat", STAT_STOLEN) * 1000 / sysconf(_SC_CLK_TCK) / sysconf(_SC_NPROCESSORS_ONLN);
    assert_int_equal(glob("/proc/self/task/*", 0, NULL, &threads), 0);
    sample->threads = threads.gl_pathc < THREADS_MAX ? threads.gl_pathc : THREADS_MAX;
    for (size_t i = 0; i < sample->threads; i++) {
        sample->thread[i].id = strtol(strrchr(threads.gl_pathv[i], '/') + 1, NULL, 10);
        sample->thread[i].waited_ns = read_waited_ns(threads.gl_pathv[i]);
    }
    globfree(&threads);
}

/** Returns the longest time that any one thread has waited for a CPU since the start of the attempt. It counts only
 *  with the share of the CPUs' time that this process has not used itself. */
static int64_t measure_stall_ms(void)
{
    struct sample now;
    cpu_set_t cpus;
    int64_t longest_ns = 0;
    take_sample(&now);
    for (size_t i = 0; i < now.threads; i++) {
        int64_t waited_ns = now.thread[i].waited_ns;
        for (size_t j = 0; j < at_start.threads; j++)
            if (at_start.thread[j].id == now.thread[i].id)
                waited_ns -= at_start.thread[j].waited_ns;
        longest_ns = waited_ns > longest_ns ? waited_ns : longest_ns;
    }
    assert_int_equal(sched_getaffinity(0, sizeof cpus, &cpus), 0);
    double own_share =
        (double)(now.ran_ns - at_start.ran_ns) / (double)(now.time_ns - at_start.time_ns) / CPU_COUNT(&cpus);
    return (int64_t)((double)longest_ns * (1 - own_share) / 1e6) + now.stolen_ms - at_start.stolen_ms;
}

uint32_t stalls_start(uint32_t timeout_ms)
{
    attempts = 1;
    take_sample(&at_start);
    return timeout_ms;
}

uint32_t stalls_repeat(const char *test, uint32_t timeout_ms)
{
    char line[256];
    long long stalled_ms = measure_stall_ms();
    snprintf(line, sizeof line, "%s: late with a timeout of %u ms (stalled for %lld ms)", test, timeout_ms, stalled_ms);
    if (stalled_ms < timeout_ms / TIMEOUT_PER_STALL)
        fail_msg("%s: no stall explains this", line);
    if (attempts++ == ATTEMPTS_MAX)
        fail_msg("%s: late in every attempt", line);
    fprintf(stderr, "repeating %s\n", line);
    const char *path = getenv("MCOMP_TEST_REPEATS");
    FILE *file = path ? fopen(path, "ae") : NULL;
    if (file) {
        fprintf(file, "%s\n", line);
        fclose(file);
    }
    take_sample(&at_start);
    return 4 * timeout_ms;
}
