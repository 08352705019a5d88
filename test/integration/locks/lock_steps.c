/* SPDX-License-Identifier: Apache-2.0 */
/** A scripted lock holder for test_locks.py. `lock_steps CONFIG` reads commands, and prints one line for each:
 *
 *      take PLACE [shared] [now] [short|5s]  "taken NUMBER", or a status. Uses the shortest lease, 5 s, or by default
 *                                            the longest. With "swap", it then releases the previous lock.
 *      write ADDRESS TEXT                    The status of a write that is fenced by the lock.
 *      next ADDRESS TEXT                     Waits until ADDRESS holds TEXT, overwrites it with x, and prints the
 *                                            transaction's status.
 *      many ADDRESS N                        Requests the lock N times, more than a node allows one client. Prints the
 *                                            number of refusals and their message, once the first request has been
 *                                            released and the second one granted.
 *      names N                               Takes and releases N distinct names, and prints the last status.
 *      held                                  1 if the library believes that it holds the lock, otherwise 0.
 *      release                               "released" */
#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mcomp_lock.h"

#define WAITING_MAX 16384u /* limit per client and node; see docs/use/locks.md */

static struct mcomp *grid;
static struct mcomp_lock *lock;
static struct mcomp_error error;

static void take_lock(const char *location, const char *flags)
{
    struct mcomp_lock_options options = {.shared = strstr(flags, "shared") != NULL,
                                         .no_wait = strstr(flags, "now") != NULL};
    options.lease_ms = strstr(flags, "short") ? 1000 : strstr(flags, "5s") ? 5000 : 30000;
    struct mcomp_lock *previous = lock;
    enum mcomp_status status =
        isdigit((unsigned char)*location)
            ? mcomp_lock_take(grid, strtoull(location, NULL, 0), &options, &lock, MCOMP_NO_TIMEOUT, &error)
            : mcomp_lock_take_named(grid, location, &options, &lock, MCOMP_NO_TIMEOUT, &error);
    if (strstr(flags, "swap"))
        mcomp_lock_release(previous);
    if (status == MCOMP_OK)
        printf("taken %" PRIu64 "\n", mcomp_lock_number(lock));
    else
        printf("%s\n", mcomp_status_name(status));
}

static void use_names(unsigned long count)
{
    enum mcomp_status status = MCOMP_OK;
    for (unsigned long i = 0; i < count && status == MCOMP_OK; i++) {
        struct mcomp_lock *named;
        char name[32];
        snprintf(name, sizeof name, "order:%lu", i);
        status = mcomp_lock_take_named(grid, name, NULL, &named, MCOMP_NO_TIMEOUT, &error);
        if (status == MCOMP_OK)
            mcomp_lock_release(named);
    }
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

static void wait_and_overwrite(const char *address, const char *text)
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

struct results {
    unsigned taken, refused;
    char message[MCOMP_ERROR_TEXT_BYTES];
};

static void count_result(void *arg, const struct mcomp_completion *completion)
{
    struct results *results = arg;
    results->taken += completion->status == MCOMP_OK;
    results->refused += completion->status != MCOMP_OK;
    if (completion->error)
        snprintf(results->message, sizeof results->message, "%s", completion->error->text);
}

static void take_many(const char *address, unsigned count)
{
    struct mcomp_queue *queue;
    struct mcomp_lock *first = NULL, *other;
    struct results results = {0};
    enum mcomp_status status = mcomp_queue_open(grid, &queue, &error);
    for (unsigned i = 0; i < count && status == MCOMP_OK; i++)
        status = mcomp_queue_lock_take(queue, strtoull(address, NULL, 0), NULL, i == 0 ? &first : &other,
                                       MCOMP_NO_TIMEOUT, count_result, &results, &error);
    if (status != MCOMP_OK) {
        printf("%s\n", error.text);
        return;
    }
    while (results.taken < 1 || results.refused < count - WAITING_MAX)
        mcomp_queue_run(queue, -1);
    mcomp_lock_release(first);
    while (results.taken < 2)
        mcomp_queue_run(queue, -1);
    printf("%u refused: %s\n", results.refused, results.message);
    mcomp_queue_close(queue);
}

int main(int argc, char **argv)
{
    char line[256], command[16], first[64], second[64];
    if (argc != 2 || mcomp_open(&grid, argv[1], NULL, &error) != MCOMP_OK) {
        fprintf(stderr, "%s\n", argc == 2 ? error.text : "usage: lock_steps CONFIG");
        return 2;
    }
    while (fgets(line, sizeof line, stdin)) {
        command[0] = first[0] = second[0] = 0;
        (void)sscanf(line, "%15s %63s %63[^\n]", command, first, second);
        if (strcmp(command, "take") == 0) {
            take_lock(first, second);
        } else if (strcmp(command, "write") == 0) {
            write_fenced(first, second);
        } else if (strcmp(command, "next") == 0) {
            wait_and_overwrite(first, second);
        } else if (strcmp(command, "many") == 0) {
            take_many(first, (unsigned)strtoul(second, NULL, 0));
        } else if (strcmp(command, "names") == 0) {
            use_names(strtoul(first, NULL, 0));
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
