/* SPDX-License-Identifier: Apache-2.0 */
/** A program that keeps one handle open while the grid grows.
 *
 *      join_user CONFIG_OR_URL
 *
 *  For each line on standard input it refreshes the handle, uses the last node, and prints "NODES SIZE TOTAL_NODES
 *  TOTAL_SIZE BEFORE". BEFORE is the status of a read just past the previously known nodes, made before the refresh. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mcomp_txn.h"

#define TIMEOUT_MS 240000u

static struct mcomp_error error;

static void check(enum mcomp_status status)
{
    if (status == MCOMP_OK)
        return;
    fprintf(stderr, "%s\n", error.text);
    exit(1);
}

/** Writes across the boundary to the last node, reads it back, and adds 1 to a word on the first and on the last node
 *  in one transaction. */
static void use_last_node(struct mcomp *grid)
{
    uint64_t base = mcomp_total_size(grid) - mcomp_segment_size(grid);
    char back[8];
    struct mcomp_txn *txn;
    check(mcomp_write(grid, base - 4, "boundary", 8, TIMEOUT_MS, &error));
    check(mcomp_read(grid, base - 4, back, 8, TIMEOUT_MS, &error));
    if (memcmp(back, "boundary", 8) != 0)
        exit(1);
    check(mcomp_txn_begin(grid, &txn, &error));
    check(mcomp_txn_add(txn, 64, 1, NULL, &error));
    check(mcomp_txn_add(txn, base + 64, 1, NULL, &error));
    check(mcomp_txn_commit(txn, TIMEOUT_MS, NULL, &error));
    mcomp_txn_end(txn);
}

int main(int argc, char **argv)
{
    struct mcomp *grid;
    char line[16], byte;
    if (argc != 2)
        return 2;
    check(mcomp_open(&grid, argv[1], &(struct mcomp_options){.timeout_ms = TIMEOUT_MS}, &error));
    while (fgets(line, sizeof line, stdin)) {
        enum mcomp_status before = mcomp_read(grid, mcomp_total_size(grid), &byte, 1, TIMEOUT_MS, &error);
        check(mcomp_refresh_nodes(grid, TIMEOUT_MS, &error));
        use_last_node(grid);
        printf("%" PRIu32 " %" PRIu64 " %" PRIu32 " %" PRIu64 " %s\n", mcomp_nodes(grid), mcomp_size(grid),
               mcomp_total_nodes(grid), mcomp_total_size(grid), mcomp_status_name(before));
        fflush(stdout);
    }
    mcomp_close(grid);
    return 0;
}
