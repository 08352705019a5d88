/* SPDX-License-Identifier: Apache-2.0 */
/** A client that crashes while it changes the region directory, for test_regions.py:
 *
 *      region_steps CONFIG STEPS create|grow|drop NAME BYTES
 *
 *  Commits STEPS transactions, and exits with code 9 instead of committing the next one. Exits with 0 if the operation
 *  needed no more than that. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "client/handle.h"
#include "client/regions/directory_access.h"
#include "client/regions/policy.h"
#include "mcomp_region.h"
#include "mcomp_txn.h"

#define DIED 9

static unsigned long steps_left;

enum mcomp_status __real_mcomp_txn_commit(struct mcomp_txn *txn, uint32_t timeout_ms, struct mcomp_txn_result *result,
                                          struct mcomp_error *error);
enum mcomp_status __wrap_mcomp_txn_commit(struct mcomp_txn *txn, uint32_t timeout_ms, struct mcomp_txn_result *result,
                                          struct mcomp_error *error);

enum mcomp_status __wrap_mcomp_txn_commit(struct mcomp_txn *txn, uint32_t timeout_ms, struct mcomp_txn_result *result,
                                          struct mcomp_error *error)
{
    if (steps_left-- == 0)
        _exit(DIED);
    return __real_mcomp_txn_commit(txn, timeout_ms, result, error);
}

/** Grows a region as the directory's node does, or drops it if `bytes` is 0. */
static enum mcomp_status change_region(struct mcomp *grid, const char *name, uint64_t bytes, struct mcomp_error *error)
{
    const struct region_call call = {.grid = grid, .timeout_ms = MCOMP_NO_TIMEOUT, .error = error};
    struct region_key key = {0};
    struct region_entry entry;
    enum mcomp_status status = region_read_entry(&call, name, &entry);
    if (status != MCOMP_OK)
        return status;
    memcpy(key.name, entry.info.name, sizeof key.name);
    key.id = entry.info.id;
    key.created_ns = entry.info.created_ns;
    return bytes ? region_grow_for_user(&call, &key, bytes) : region_drop_for_user(&call, &key, NULL, false);
}

int main(int argc, char **argv)
{
    struct mcomp *grid;
    struct mcomp_error error;
    if (argc != 6)
        return 2;
    steps_left = strtoul(argv[2], NULL, 10);
    uint64_t bytes = strtoull(argv[5], NULL, 10);
    enum mcomp_status status = mcomp_open(&grid, argv[1], NULL, &error);
    if (status == MCOMP_OK) {
        grid->follows_server = true; /* so that this process runs the transactions */
        if (strcmp(argv[3], "create") == 0)
            status = mcomp_region_create(grid, argv[4], bytes, NULL, NULL, MCOMP_NO_TIMEOUT, &error);
        else
            status = change_region(grid, argv[4], strcmp(argv[3], "grow") == 0 ? bytes : 0, &error);
        mcomp_close(grid);
    }
    if (status != MCOMP_OK)
        fprintf(stderr, "%s\n", error.text);
    return status != MCOMP_OK;
}
