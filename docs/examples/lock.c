/* SPDX-License-Identifier: Apache-2.0 */
/** Increments a shared counter 25 times. Any number of processes can run at once, since only the holder of the lock
 *  reads and writes the counter. */
#include <stdio.h>
#include <stdlib.h>

#include "mcomp_lock.h"
#include "mcomp_region.h"

static struct mcomp_error error;

static void check(enum mcomp_status status)
{
    if (status == MCOMP_OK)
        return;
    fprintf(stderr, "%s\n", error.text);
    exit(1);
}

int main(void)
{
    const struct mcomp_region_options or_open = {.or_open = 1};
    struct mcomp *grid;
    struct mcomp_region *region;
    struct mcomp_lock *lock;
    struct mcomp_txn *txn;
    uint64_t count;
    check(mcomp_open(&grid, NULL, NULL, &error));
    check(mcomp_region_create(grid, "counter", 8, &or_open, &region, MCOMP_TIMEOUT_DEFAULT, &error));
    check(mcomp_region_txn_begin(region, &txn, &error));
    for (int i = 0; i < 25; i++) {
        check(mcomp_lock_take_named(grid, "counter.lock", NULL, &lock, MCOMP_NO_TIMEOUT, &error));
        check(mcomp_region_read(region, 0, &count, 8, MCOMP_TIMEOUT_DEFAULT, &error));
        count++;
        mcomp_txn_reset(txn);
        check(mcomp_lock_fence(lock, txn, &error)); /* the commit fails if the lock has been lost */
        check(mcomp_txn_write(txn, 0, &count, 8, &error));
        check(mcomp_txn_commit(txn, MCOMP_TIMEOUT_DEFAULT, NULL, &error));
        mcomp_lock_release(lock);
    }
    printf("%llu\n", (unsigned long long)count);
    mcomp_txn_end(txn);
    mcomp_region_close(region);
    mcomp_close(grid);
    return 0;
}
