/* SPDX-License-Identifier: Apache-2.0 */
/** Fills one array from several processes, and prints its sum. Start it four times: each process claims different rows.
 *  If one is killed, another redoes its rows. */
#include <mcomp_lock.h>
#include <mcomp_region.h>
#include <stdio.h>
#include <stdlib.h>

enum { ROWS = 1000, COLUMNS = 1000, PARTS = 50, PART_ROWS = ROWS / PARTS };

static struct mcomp_error error;

static void check(enum mcomp_status status)
{
    if (status == MCOMP_OK)
        return;
    fprintf(stderr, "%s\n", error.text);
    exit(1);
}

/* Fills the rows of one part and marks it as done, unless another process holds its lock. */
static void fill(struct mcomp *grid, struct mcomp_region *table, struct mcomp_region *done, struct mcomp_region *locks,
                 uint64_t part)
{
    static double rows[PART_ROWS][COLUMNS];
    const uint64_t one = 1;
    struct mcomp_lock *lock;
    struct mcomp_txn *txn;
    uint64_t lock_address;
    check(mcomp_region_address(locks, part * sizeof one, sizeof one, &lock_address, &error));
    enum mcomp_status status = mcomp_lock_take(grid, lock_address, &(struct mcomp_lock_options){.no_wait = 1}, &lock,
                                               MCOMP_TIMEOUT_DEFAULT, &error);
    if (status == MCOMP_DEADLINE_EXCEEDED)
        return;
    check(status);
    for (uint64_t row = 0; row < PART_ROWS; row++)
        for (uint64_t column = 0; column < COLUMNS; column++)
            rows[row][column] = (double)((part * PART_ROWS + row) * column);
    check(mcomp_region_write(table, part * sizeof rows, rows, sizeof rows, MCOMP_TIMEOUT_DEFAULT, &error));
    check(mcomp_region_txn_begin(done, &txn, &error));
    check(mcomp_lock_fence(lock, txn, &error));
    check(mcomp_txn_write(txn, part * sizeof one, &one, sizeof one, &error));
    /* ABORTED: we stalled, and another process took over */
    if ((status = mcomp_txn_commit(txn, MCOMP_TIMEOUT_DEFAULT, NULL, &error)) != MCOMP_ABORTED)
        check(status);
    mcomp_txn_end(txn);
    mcomp_lock_release(lock);
}

int main(void)
{
    static double table_now[ROWS][COLUMNS];
    const struct mcomp_region_options or_open = {.or_open = 1};
    const struct mcomp_region_options numbers = {
        .or_open = 1, .type = "<f8", .shape = (uint64_t[]){ROWS, COLUMNS}, .dimensions = 2};
    const struct mcomp_region_options flags = {
        .or_open = 1, .type = "<u8", .shape = (uint64_t[]){PARTS}, .dimensions = 1};
    struct mcomp *grid;
    struct mcomp_region *table, *done, *locks;
    uint64_t is_done[PARTS], missing = PARTS;
    double sum = 0;
    check(mcomp_open(&grid, NULL, NULL, &error));
    check(mcomp_region_create(grid, "table", 0, &numbers, &table, MCOMP_TIMEOUT_DEFAULT, &error));
    check(mcomp_region_create(grid, "table.done", 0, &flags, &done, MCOMP_TIMEOUT_DEFAULT, &error));
    check(mcomp_region_create(grid, "table.locks", sizeof is_done, &or_open, &locks, MCOMP_TIMEOUT_DEFAULT, &error));
    while (missing > 0) {
        check(mcomp_region_read(done, 0, is_done, sizeof is_done, MCOMP_TIMEOUT_DEFAULT, &error));
        missing = 0;
        for (uint64_t part = 0; part < PARTS; part++)
            if (!is_done[part]) {
                fill(grid, table, done, locks, part);
                missing++;
            }
    }
    check(mcomp_region_read(table, 0, table_now, sizeof table_now, MCOMP_TIMEOUT_DEFAULT, &error));
    for (int row = 0; row < ROWS; row++)
        for (int column = 0; column < COLUMNS; column++)
            sum += table_now[row][column];
    printf("%.1f\n", sum);
    mcomp_region_close(locks);
    mcomp_region_close(done);
    mcomp_region_close(table);
    mcomp_close(grid);
    return 0;
}
