/* SPDX-License-Identifier: Apache-2.0 */
/** A client that has opened a region, while the grid changes under it; for test_open_regions.py:
 *
 *      region_user CONFIG NAME
 *
 *  Each line of standard input is done, and answered by one on standard output: OK and what was read, or the name of a status and a text.
 *
 *      write TEXT     to its first bytes; also with a queue: queue TEXT
 *      read           the text there
 *      fence TEXT     write it by a transaction that fails if the region is gone
 *      change TEXT    the same by a transaction on the region
 *      count          add 1 to the number at COUNT_AT, and swap it for the next one; its value before
 *      expect TEXT    wait until the first bytes are these; hurry TEXT: not for long
 *      at OFFSET      from now on, all of this is done so many bytes later */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mcomp_region.h"
#include "mcomp_txn.h"

#define TIMEOUT_MS 240000
#define COUNT_AT 64
#define FOUND_BYTES 24 /* room for a number, or a text of 5 characters */

/** text: what follows the command. found: what is told of it. */
typedef enum mcomp_status (*command)(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found, struct mcomp_error *error);

static enum mcomp_status came;
static uint64_t at;

static void on_end(void *arg, const struct mcomp_completion *completion)
{
    (void)arg;
    came = completion->status;
}

/** A queue asks for a look at the directory whenever it is not certain that the region is there. */
static enum mcomp_status write_queued(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found, struct mcomp_error *error)
{
    (void)found;
    struct mcomp_queue *queue;
    enum mcomp_status status = mcomp_queue_open(grid, &queue, error);
    if (status != MCOMP_OK)
        return status;
    for (came = MCOMP_ABORTED; came == MCOMP_ABORTED && status == MCOMP_OK;) {
        status = mcomp_region_check(region, TIMEOUT_MS, error);
        if (status == MCOMP_OK)
            status = mcomp_queue_region_write(queue, region, at, text, strlen(text), TIMEOUT_MS, on_end, NULL, error);
        while (mcomp_queue_pending(queue))
            mcomp_queue_run(queue, -1);
    }
    mcomp_queue_close(queue);
    return status == MCOMP_OK ? came : status;
}

static enum mcomp_status write_fenced(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found, struct mcomp_error *error)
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

static enum mcomp_status write_plain(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found, struct mcomp_error *error)
{
    (void)grid;
    (void)found;
    return mcomp_region_write(region, at, text, strlen(text), TIMEOUT_MS, error);
}

static enum mcomp_status read_text(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found, struct mcomp_error *error)
{
    (void)grid;
    (void)text;
    return mcomp_region_read(region, at, found, 5, TIMEOUT_MS, error);
}

static enum mcomp_status change(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found, struct mcomp_error *error)
{
    struct mcomp_txn *txn;
    (void)grid;
    (void)found;
    enum mcomp_status status = mcomp_region_txn_begin(region, &txn, error);
    if (status != MCOMP_OK)
        return status;
    status = mcomp_txn_write(txn, at, text, strlen(text), error);
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, TIMEOUT_MS, NULL, error);
    mcomp_txn_end(txn);
    return status;
}

static enum mcomp_status count(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found, struct mcomp_error *error)
{
    uint64_t before = 0, other = 0;
    (void)grid;
    (void)text;
    enum mcomp_status status = mcomp_region_fetch_add(region, at + COUNT_AT, 1, &before, TIMEOUT_MS, error);
    if (status == MCOMP_OK)
        status = mcomp_region_compare_and_swap(region, at + COUNT_AT, before + 1, before + 2, &other, TIMEOUT_MS, error);
    snprintf(found, FOUND_BYTES, "%" PRIu64, other == before + 1 ? before : UINT64_MAX);
    return status;
}

static enum mcomp_status expect(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found, struct mcomp_error *error)
{
    (void)grid;
    (void)found;
    return mcomp_region_wait(region, at, text, strlen(text), TIMEOUT_MS, error);
}

static enum mcomp_status hurry(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found, struct mcomp_error *error)
{
    (void)grid;
    (void)found;
    return mcomp_region_wait(region, at, text, strlen(text), 100, error);
}

static enum mcomp_status move_on(struct mcomp *grid, struct mcomp_region *region, const char *text, char *found, struct mcomp_error *error)
{
    (void)grid;
    (void)region;
    (void)found;
    (void)error;
    at = strtoull(text, NULL, 10);
    return MCOMP_OK;
}

static const struct {
    const char *name;
    command run;
} commands[] = {{"write", write_plain}, {"queue", write_queued}, {"read", read_text}, {"fence", write_fenced}, {"change", change}, {"count", count},
                {"expect", expect}, {"hurry", hurry}, {"at", move_on}};

static enum mcomp_status run(struct mcomp *grid, struct mcomp_region *region, char *line, char *found, struct mcomp_error *error)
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
    if (argc != 3 || mcomp_open(&grid, argv[1], NULL, &error) != MCOMP_OK || mcomp_region_open(grid, argv[2], &region, TIMEOUT_MS, &error) != MCOMP_OK) {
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
