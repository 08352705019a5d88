/* SPDX-License-Identifier: Apache-2.0 */
/** A job queue. Start as many workers as you like, and kill them at any time: no job is lost, and none is counted
 *  twice.
 *
 *      job_queue put 1000    enqueues the numbers from 1 to 1000
 *      job_queue work        adds the square of each number to a total, forever */
#include <mcomp_dict.h>
#include <mcomp_jobs.h>
#include <mcomp_txn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static struct mcomp_error error;

static void check(enum mcomp_status status)
{
    if (status == MCOMP_OK)
        return;
    fprintf(stderr, "%s\n", error.text);
    exit(1);
}

static void work(struct mcomp *grid, struct mcomp_jobs *squares)
{
    struct mcomp_dict *totals;
    struct mcomp_txn *txn;
    struct mcomp_job job = {0};
    check(mcomp_dict_open(grid, "squares", NULL, &totals, MCOMP_TIMEOUT_DEFAULT, &error));
    check(mcomp_txn_begin(grid, &txn, &error));
    for (;;) {
        check(mcomp_jobs_take(squares, MCOMP_NO_TIMEOUT, 0, &job, MCOMP_TIMEOUT_DEFAULT, &error));
        mcomp_txn_reset(txn);
        check(mcomp_txn_jobs_done(txn, squares, &job, &error));
        check(mcomp_txn_dict_add(txn, totals, "total", 5, mcomp_integer(job.value.integer * job.value.integer), 0, NULL,
                                 &error));
        /* completes and counts the job atomically */
        enum mcomp_status status = mcomp_txn_commit(txn, MCOMP_TIMEOUT_DEFAULT, NULL, &error);
        /* NOT_FOUND: we stalled for so long that another worker got the job */
        if (mcomp_txn_refused(txn, NULL) != MCOMP_NOT_FOUND)
            check(status);
    }
}

int main(int argc, char **argv)
{
    struct mcomp *grid;
    struct mcomp_jobs *squares;
    if (argc < 2 || (strcmp(argv[1], "work") != 0 && argc != 3))
        return fprintf(stderr, "usage: job_queue put COUNT | work\n"), 2;
    check(mcomp_open(&grid, NULL, NULL, &error));
    check(mcomp_jobs_open(grid, "squares", NULL, &squares, MCOMP_TIMEOUT_DEFAULT, &error));
    if (strcmp(argv[1], "work") == 0)
        work(grid, squares);
    long count = strtol(argv[2], NULL, 10);
    for (long number = 1; number <= count; number++)
        check(mcomp_jobs_put(squares, mcomp_integer(number), 0, NULL, MCOMP_TIMEOUT_DEFAULT, &error));
    mcomp_jobs_close(squares);
    mcomp_close(grid);
    return 0;
}
