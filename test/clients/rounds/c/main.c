/* SPDX-License-Identifier: Apache-2.0 */
/** Uses a grid during an upgrade. See test/compat/releases/running_programs.py. */
#include <stdio.h>
#include <stdlib.h>

#include "mcomp_dict.h"
#include "mcomp_jobs.h"
#include "mcomp_lock.h"
#include "mcomp_log.h"

#define TIMEOUT_MS 240000

static struct mcomp_error error;

static void check(enum mcomp_status status)
{
    if (status == MCOMP_OK)
        return;
    fprintf(stderr, "%s\n", error.text);
    exit(1);
}

int main(int argc, char **argv)
{
    const struct mcomp_options options = {.timeout_ms = TIMEOUT_MS};
    struct mcomp *grid;
    struct mcomp_dict *values;
    struct mcomp_jobs *queue;
    struct mcomp_log *log;
    char line[32], key[32];
    check(mcomp_open(&grid, argv[argc - 1], &options, &error));
    check(mcomp_dict_open(grid, "values", NULL, &values, TIMEOUT_MS, &error));
    check(mcomp_jobs_open(grid, "c", NULL, &queue, TIMEOUT_MS, &error));
    check(mcomp_log_open(grid, "c", NULL, &log, TIMEOUT_MS, &error));
    while (fgets(line, sizeof line, stdin)) {
        long number = strtol(line, NULL, 10);
        struct mcomp_value value = mcomp_integer(number), sum = {0};
        struct mcomp_lock *lock;
        size_t key_bytes = (size_t)snprintf(key, sizeof key, "c %ld", number);
        check(mcomp_lock_take_named(grid, "turn", NULL, &lock, TIMEOUT_MS, &error));
        check(mcomp_dict_put(values, key, key_bytes, value, 0, MCOMP_PUT_ALWAYS, NULL, TIMEOUT_MS, &error));
        mcomp_lock_release(lock);
        check(mcomp_jobs_put(queue, value, 0, NULL, TIMEOUT_MS, &error));
        check(mcomp_log_append(log, value, NULL, TIMEOUT_MS, &error));
        check(mcomp_dict_add(values, "c", 1, mcomp_integer(1), 0, &sum, TIMEOUT_MS, &error));
        printf("%lld\n", (long long)sum.integer);
        fflush(stdout);
    }
    return 0;
}
