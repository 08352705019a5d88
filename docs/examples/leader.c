/* SPDX-License-Identifier: Apache-2.0 */
/** Leader election. Start several processes, each with a name: one leads and counts while the others wait. If the
 *  leader is killed, another takes over. */
#include <mcomp_lock.h>
#include <mcomp_region.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

static struct mcomp_error error;

static void check(enum mcomp_status status)
{
    if (status == MCOMP_OK)
        return;
    fprintf(stderr, "%s\n", error.text);
    exit(1);
}

/* Counts for as long as this process is the leader. */
static void lead(struct mcomp_region *counter, const struct mcomp_lock *leader, const char *name)
{
    const struct timespec interval = {.tv_nsec = 100000000};
    struct mcomp_txn *txn;
    uint64_t count;
    check(mcomp_region_txn_begin(counter, &txn, &error));
    for (;;) {
        check(mcomp_region_read(counter, 0, &count, sizeof count, MCOMP_TIMEOUT_DEFAULT, &error));
        count++;
        mcomp_txn_reset(txn);
        check(mcomp_lock_fence(leader, txn, &error));
        check(mcomp_txn_write(txn, 0, &count, sizeof count, &error));
        if (mcomp_txn_commit(txn, MCOMP_TIMEOUT_DEFAULT, NULL, &error) == MCOMP_ABORTED)
            break; /* another process has become the leader; nothing was written */
        printf("%s %llu\n", name, (unsigned long long)count);
        fflush(stdout);
        nanosleep(&interval, NULL);
    }
    mcomp_txn_end(txn);
}

int main(int argc, char **argv)
{
    const struct mcomp_region_options or_open = {.or_open = 1};
    struct mcomp *grid;
    struct mcomp_region *counter;
    struct mcomp_lock *leader;
    uint64_t lock_address;
    if (argc != 2)
        return fprintf(stderr, "usage: leader NAME\n"), 2;
    check(mcomp_open(&grid, NULL, NULL, &error));
    check(mcomp_region_create(grid, "count", 8, &or_open, &counter, MCOMP_TIMEOUT_DEFAULT, &error));
    check(mcomp_lock_find(grid, "counter", &lock_address, MCOMP_TIMEOUT_DEFAULT, &error));
    for (;;) {
        /* blocks until we are the leader */
        check(mcomp_lock_take(grid, lock_address, &(struct mcomp_lock_options){.name = argv[1]}, &leader,
                              MCOMP_NO_TIMEOUT, &error));
        lead(counter, leader, argv[1]);
        mcomp_lock_release(leader);
    }
}
