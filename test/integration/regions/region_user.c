/* SPDX-License-Identifier: Apache-2.0 */
/** A scripted client that keeps a region open while the grid changes, for test_open_regions.py:
 *
 *      region_user CONFIG NAME [retry]
 *
 *  `retry` sets the option retry_writes.
 *  Runs one command for each line of standard input. Prints "OK" and the result, or a status name and an error message.
 *
 *      write TEXT     Writes to the start of the region. `queue TEXT` does that through a call queue.
 *      read           Reads the text there.
 *      fence TEXT     Writes in a transaction that fails if the region was dropped.
 *      change TEXT    Writes in a region transaction.
 *      count          Adds 1 to the counter at COUNT_AT, then 1 more by compare-and-swap. Prints its old value.
 *      expect TEXT    Waits until the region starts with TEXT. `poll TEXT` waits for only 100 ms.
 *      at OFFSET      Adds OFFSET to the offsets of later commands. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mcomp_region.h"
#include "mcomp_txn.h"

#define TIMEOUT_MS 240000
#define COUNT_AT 64
#define FOUND_BYTES 24 /* fits a number, or a text of 5 characters */

/** Runs a command with the argument `text`, and stores its output in `found`. */
typedef enum mcomp_status (*command)(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found,
                                     struct mcomp_error *error);

static enum mcomp_status queued_status;
static uint64_t base_offset;

static void on_completion(void *arg, const struct mcomp_completion *completion)
{
    (void)arg;
    queued_status = completion->status;
}

/** A queued write fails with ABORTED whenever the region may have been dropped. This function then checks the directory
 *  and retries. */
static enum mcomp_status write_queued(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found,
                                      struct mcomp_error *error)
{
    (void)found;
    struct mcomp_queue *queue;
    enum mcomp_status status = mcomp_queue_open(grid, &queue, error);
    if (status != MCOMP_OK)
        return status;
    for (queued_status = MCOMP_ABORTED; queued_status == MCOMP_ABORTED && status == MCOMP_OK;) {
        status = mcomp_region_check(region, TIMEOUT_MS, error);
        if (status == MCOMP_OK)
            status = mcomp_queue_region_write(queue, region, base_offset, text, strlen(text), TIMEOUT_MS, on_completion,
                                              NULL, error);
        while (mcomp_queue_pending(queue))
            mcomp_queue_run(queue, -1);
    }
    mcomp_queue_close(queue);
    return status == MCOMP_OK ? queued_status : status;
}

static enum mcomp_status write_fenced(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found,
                                      struct mcomp_error *error)
{
    (void)found;
    struct mcomp_txn *txn;
    struct mcomp_txn_result result;
    enum mcomp_status status = mcomp_txn_begin(grid, &txn, error);
    if (status != MCOMP_OK)
        return status;
    status = mcomp_region_fence(region, txn, error);
    if (status == MCOMP_OK)
        status = mcomp_txn_write(txn, mcomp_region_info(region)->address, text, strlen(text), error);
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, TIMEOUT_MS, &result, error);
    mcomp_txn_end(txn);
    return status;
}

static enum mcomp_status write_plain(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found,
                                     struct mcomp_error *error)
{
    (void)grid;
    (void)found;
    return mcomp_region_write(region, base_offset, text, strlen(text), TIMEOUT_MS, error);
}

static enum mcomp_status read_text(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found,
                                   struct mcomp_error *error)
{
    (void)grid;
    (void)text;
    return mcomp_region_read(region, base_offset, found, 5, TIMEOUT_MS, error);
}

static enum mcomp_status write_in_txn(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found,
                                      struct mcomp_error *error)
{
    struct mcomp_txn *txn;
    (void)grid;
    (void)found;
    enum mcomp_status status = mcomp_region_txn_begin(region, &txn, error);
    if (status != MCOMP_OK)
        return status;
    status = mcomp_txn_write(txn, base_offset, text, strlen(text), error);
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, TIMEOUT_MS, NULL, error);
    mcomp_txn_end(txn);
    return status;
}

static enum mcomp_status increment_counter(struct mcomp *grid, struct mcomp_region *region, const char *text,
                                           char *found, struct mcomp_error *error)
{
    uint64_t before = 0, other = 0;
    (void)grid;
    (void)text;
    enum mcomp_status status = mcomp_region_fetch_add(region, base_offset + COUNT_AT, 1, &before, TIMEOUT_MS, error);
    if (status == MCOMP_OK)
        status = mcomp_region_compare_and_swap(region, base_offset + COUNT_AT, before + 1, before + 2, &other,
                                               TIMEOUT_MS, error);
    snprintf(found, FOUND_BYTES, "%" PRIu64, other == before + 1 ? before : UINT64_MAX);
    return status;
}

static enum mcomp_status wait_for_text(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found,
                                       struct mcomp_error *error)
{
    (void)grid;
    (void)found;
    return mcomp_region_wait(region, base_offset, text, strlen(text), TIMEOUT_MS, error);
}

static enum mcomp_status wait_briefly(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found,
                                      struct mcomp_error *error)
{
    (void)grid;
    (void)found;
    return mcomp_region_wait(region, base_offset, text, strlen(text), 100, error);
}

static enum mcomp_status set_offset(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found,
                                    struct mcomp_error *error)
{
    (void)grid;
    (void)region;
    (void)found;
    (void)error;
    base_offset = strtoull(text, NULL, 10);
    return MCOMP_OK;
}

static const struct {
    const char *name;
    command run;
} commands[] = {{"write", write_plain},    {"queue", write_queued},  {"read", read_text},
                {"fence", write_fenced},   {"change", write_in_txn}, {"count", increment_counter},
                {"expect", wait_for_text}, {"poll", wait_briefly},   {"at", set_offset}};

static enum mcomp_status run(struct mcomp *grid, struct mcomp_region *region, char *line, char *found,
                             struct mcomp_error *error)
{
    const char *name = strsep(&line, " ");
    for (size_t i = 0; i < sizeof commands / sizeof *commands; i++)
        if (strcmp(name, commands[i].name) == 0)
            return commands[i].run(grid, region, line, found, error);
    snprintf(error->text, sizeof error->text, "there is no command %s", name);
    return MCOMP_INVALID_ARGUMENT;
}

int main(int argc, char **argv)
{
    struct mcomp *grid;
    struct mcomp_region *region;
    struct mcomp_error error = {0};
    char line[4096];
    const struct mcomp_options options = {.retry_writes = argc > 3};
    if (argc < 3 || mcomp_open(&grid, argv[1], &options, &error) != MCOMP_OK ||
        mcomp_region_open(grid, argv[2], &region, TIMEOUT_MS, &error) != MCOMP_OK) {
        fprintf(stderr, "%s\n", error.text);
        return 1;
    }
    setlinebuf(stdout);
    for (puts("OK"); fgets(line, sizeof line, stdin);) {
        char found[FOUND_BYTES] = "";
        line[strcspn(line, "\n")] = 0;
        error.text[0] = 0;
        enum mcomp_status status = run(grid, region, line, found, &error);
        printf("%s %s\n", mcomp_status_name(status), status == MCOMP_OK ? found : error.text);
    }
    mcomp_region_close(region);
    mcomp_close(grid);
    return 0;
}
