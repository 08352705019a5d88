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
        else if (strcmp(argv[3], "grow") == 0)
            status = mcomp_region_grow(grid, argv[4], bytes, MCOMP_NO_TIMEOUT, &error);
        else
            status = mcomp_region_drop(grid, argv[4], MCOMP_NO_TIMEOUT, &error);
        mcomp_close(grid);
    }
    if (status != MCOMP_OK)
        fprintf(stderr, "%s\n", error.text);
    return status != MCOMP_OK;
}
