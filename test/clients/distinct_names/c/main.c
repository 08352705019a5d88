/* SPDX-License-Identifier: Apache-2.0 */
/* See test/clients/distinct_names.py. C has no call that drops a dictionary, so "drop" only opens it. */
#include <stdio.h>
#include <string.h>

#include "mcomp_dict.h"
#include "mcomp_jobs.h"
#include "mcomp_lock.h"
#include "mcomp_log.h"
#include "mcomp_region.h"

#define ARGUMENTS_MAX 10000
#define WAIT MCOMP_TIMEOUT_DEFAULT

static struct mcomp_error error;

static const char *use_dictionary(struct mcomp *grid, const char *name)
{
    struct mcomp_dict *dict = NULL;
    struct mcomp_dict_state state;
    const char *result = error.text;
    if (mcomp_dict_open(grid, name, NULL, &dict, WAIT, &error) == MCOMP_OK &&
        mcomp_dict_status(dict, &state, WAIT, &error) == MCOMP_OK &&
        mcomp_dict_add(dict, "uses", 4, mcomp_integer(1), 0, NULL, WAIT, &error) == MCOMP_OK)
        result = state.entries ? "shared" : "ok";
    mcomp_dict_close(dict);
    return result;
}

static const char *use_region(struct mcomp *grid, const char *name)
{
    struct mcomp_region *region = NULL;
    const char *result = error.text;
    uint64_t uses;
    if (mcomp_region_create(grid, name, 8, &(struct mcomp_region_options){.or_open = 1}, &region, WAIT, &error) ==
            MCOMP_OK &&
        mcomp_fetch_add(grid, mcomp_region_info(region)->address, 1, &uses, WAIT, &error) == MCOMP_OK)
        result = uses ? "shared" : "ok";
    mcomp_region_close(region);
    return result;
}

static const char *use_name(struct mcomp *grid, const char *kind, const char *name, struct mcomp_lock **lock)
{
    const struct mcomp_lock_options options = {.no_wait = 1, .lease_ms = 30000};
    struct mcomp_jobs *jobs = NULL;
    struct mcomp_log *log = NULL;
    enum mcomp_status status;
    if (strcmp(kind, "dict") == 0 || strncmp(kind, "drop", 4) == 0)
        return use_dictionary(grid, name);
    if (strcmp(kind, "region") == 0)
        return use_region(grid, name);
    if (strcmp(kind, "jobs") == 0)
        status = mcomp_jobs_open(grid, name, NULL, &jobs, WAIT, &error);
    else if (strcmp(kind, "log") == 0)
        status = mcomp_log_open(grid, name, NULL, &log, WAIT, &error);
    else if (strcmp(kind, "find") == 0)
        status = mcomp_lock_find(grid, name, &(uint64_t){0}, WAIT, &error);
    else
        status = mcomp_lock_take_named(grid, name, &options, lock, WAIT, &error);
    if (status != MCOMP_OK)
        *lock = NULL;
    mcomp_jobs_close(jobs);
    mcomp_log_close(log);
    return status == MCOMP_OK ? "ok" : error.text;
}

int main(int argc, char **argv)
{
    static struct mcomp_lock *held[ARGUMENTS_MAX];
    struct mcomp *grid;
    if (argc < 2 || argc > ARGUMENTS_MAX ||
        mcomp_open(&grid, NULL, &(struct mcomp_options){.timeout_ms = 300000}, &error) != MCOMP_OK)
        return 1;
    mcomp_set_strict_names(grid, strcmp(argv[1], "strict") == 0);
    for (int i = 2; i + 1 < argc; i += 2)
        puts(use_name(grid, argv[i], argv[i + 1], &held[i]));
    for (int i = 0; i < argc; i++)
        mcomp_lock_release(held[i]);
    mcomp_close(grid);
    return 0;
}
