/* SPDX-License-Identifier: Apache-2.0 */
/** Somebody who has a lock, for test_locks.py. `lock_steps CONFIG` reads commands and answers each with a line:
 *
 *      take PLACE [shared] [now] [short|5s]  "taken NUMBER", or a status; short: with the shortest lease; else it is the longest
 *      write ADDRESS TEXT                    what became of a transaction with the lock's fence
 *      next ADDRESS TEXT                     waits until TEXT is there, and overwrites it with x; what became of that transaction
 *      many ADDRESS N                        asks N times for the lock, which is more than a node lets one client wait for. How many were refused, and
 *                                            the message; the others wait, and the second has got it after the first was released
 *      held                                  whether it believes that it has the lock: 0 or 1
 *      release                               "released" */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mcomp_lock.h"

#define WAITING_MAX 16384u /* of one client at a node, as docs/locks.md says */

static struct mcomp *grid;
static struct mcomp_lock *lock;
static struct mcomp_error error;

static void take(const char *place, const char *how)
{
    struct mcomp_lock_options options = {.shared = strstr(how, "shared") != NULL, .no_wait = strstr(how, "now") != NULL};
    options.lease_ms = strstr(how, "short") ? 1000 : strstr(how, "5s") ? 5000 : 30000;
    uint64_t address;
    enum mcomp_status status = mcomp_lock_find(grid, place, &address, MCOMP_NO_TIMEOUT, &error);
    if (status == MCOMP_OK)
        status = mcomp_lock_take(grid, address, &options, &lock, MCOMP_NO_TIMEOUT, &error);
    if (status == MCOMP_OK)
        printf("taken %" PRIu64 "\n", mcomp_lock_number(lock));
    else
        printf("%s\n", mcomp_status_name(status));
}

static void write_fenced(const char *address, const char *text)
{
    struct mcomp_txn *txn;
    enum mcomp_status status = mcomp_txn_begin(grid, &txn, &error);
    if (status == MCOMP_OK)
        status = mcomp_lock_fence(lock, txn, &error);
    if (status == MCOMP_OK)
        status = mcomp_txn_write(txn, strtoull(address, NULL, 0), text, strlen(text), &error);
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, MCOMP_NO_TIMEOUT, NULL, &error);
    printf("%s\n", mcomp_status_name(status));
    mcomp_txn_end(txn);
}

static void take_next(const char *address, const char *text)
{
    struct mcomp_txn *txn;
    uint64_t at = strtoull(address, NULL, 0);
    char taken[64];
    memset(taken, 'x', sizeof taken);
    enum mcomp_status status = mcomp_txn_begin(grid, &txn, &error);
    mcomp_txn_wait(txn, 60000);
    if (status == MCOMP_OK)
        status = mcomp_txn_compare(txn, at, text, strlen(text), &error);
    if (status == MCOMP_OK)
        status = mcomp_txn_write(txn, at, taken, strlen(text), &error);
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, MCOMP_NO_TIMEOUT, NULL, &error);
    printf("%s\n", mcomp_status_name(status));
    mcomp_txn_end(txn);
}

struct answers {
    unsigned taken, refused;
    char why[MCOMP_ERROR_TEXT_BYTES];
};

static void count_answer(void *arg, const struct mcomp_completion *completion)
{
    struct answers *answers = arg;
    answers->taken += completion->status == MCOMP_OK;
    answers->refused += completion->status != MCOMP_OK;
    if (completion->error)
        snprintf(answers->why, sizeof answers->why, "%s", completion->error->text);
}

static void take_many(const char *address, unsigned count)
{
    struct mcomp_queue *queue;
    struct mcomp_lock *first = NULL, *other;
    struct answers answers = {0};
    enum mcomp_status status = mcomp_queue_open(grid, &queue, &error);
    for (unsigned i = 0; i < count && status == MCOMP_OK; i++)
        status = mcomp_queue_lock_take(queue, strtoull(address, NULL, 0), NULL, i == 0 ? &first : &other, MCOMP_NO_TIMEOUT, count_answer, &answers, &error);
    if (status != MCOMP_OK) {
        printf("%s\n", error.text);
        return;
    }
    while (answers.taken < 1 || answers.refused < count - WAITING_MAX)
        mcomp_queue_run(queue, -1);
    mcomp_lock_release(first);
    while (answers.taken < 2)
        mcomp_queue_run(queue, -1);
    printf("%u refused: %s\n", answers.refused, answers.why);
    mcomp_queue_close(queue);
}

int main(int argc, char **argv)
{
    char line[256], command[16], first[64], rest[64];
    if (argc != 2 || mcomp_open(&grid, argv[1], NULL, &error) != MCOMP_OK) {
        fprintf(stderr, "%s\n", argc == 2 ? error.text : "usage: lock_steps CONFIG");
        return 2;
    }
    while (fgets(line, sizeof line, stdin)) {
        command[0] = first[0] = rest[0] = 0;
        (void)sscanf(line, "%15s %63s %63[^\n]", command, first, rest);
        if (strcmp(command, "take") == 0) {
            take(first, rest);
        } else if (strcmp(command, "write") == 0) {
            write_fenced(first, rest);
        } else if (strcmp(command, "next") == 0) {
            take_next(first, rest);
        } else if (strcmp(command, "many") == 0) {
            take_many(first, (unsigned)strtoul(rest, NULL, 0));
        } else if (strcmp(command, "held") == 0) {
            printf("%d\n", mcomp_lock_is_held(lock));
        } else {
            mcomp_lock_release(lock);
            printf("released\n");
        }
        fflush(stdout);
    }
    mcomp_close(grid);
    return 0;
}
