/* SPDX-License-Identifier: Apache-2.0 */
/** Makes the calls of the plays with libmcomp, for test_plays.py:
 *
 *      calls CONFIG
 *
 *  Each line of standard input is a call: operation, time-out in milliseconds, and its arguments. An empty line makes those before it, together; then each is
 *  told by a line of JSON on standard output. Bytes are hexadecimal, - stands for none.
 *
 *      read TIMEOUT ADDRESS LENGTH                    status TIMEOUT NODE
 *      write TIMEOUT ADDRESS DATA                     multi TIMEOUT (r ADDRESS LENGTH | w ADDRESS DATA)…
 *      fetch_add TIMEOUT ADDRESS DELTA                transact TIMEOUT ATTEMPTS (c ADDRESS EXPECTED | r ADDRESS LENGTH | w ADDRESS DATA | a ADDRESS DELTA)…
 *      compare_and_swap TIMEOUT ADDRESS EXPECTED DESIRED
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mcomp_txn.h"

#define CALLS_MAX 32u
#define ITEMS_MAX 64u
#define LENGTH_MAX (1u << 24)
#define CONNECT_MS 240000u /* the nodes may be slow */

struct item {
    char kind; /* as in the lines above */
    uint64_t address;
    size_t length;
    uint8_t *bytes; /* owned */
    uint64_t delta, before;
};

struct call {
    char name[32];
    uint32_t timeout_ms;
    struct item items[ITEMS_MAX];
    uint32_t item_count;
    struct mcomp_txn *txn; /* owned; NULL: it is none */
    bool done;
    enum mcomp_status status;
    uint64_t value;
    struct mcomp_error error;
};

static void fail(const char *what, const char *text)
{
    fprintf(stderr, "calls: %s: %s\n", what, text);
    exit(2);
}

static void *allocate(size_t bytes)
{
    void *made = calloc(bytes + 1, 1);
    if (!made)
        fail("memory", "there is none");
    return made;
}

/* ---- reading lines ---- */

static const char *next_word(char **line)
{
    const char *word = strsep(line, " ");
    if (!word || !*word)
        fail("a line", "too few words");
    return word;
}

static uint64_t next_number(char **line)
{
    return strtoull(next_word(line), NULL, 10);
}

static void take_bytes(struct item *item, const char *digits)
{
    item->length = *digits == '-' ? 0 : strlen(digits) / 2;
    item->bytes = allocate(item->length);
    for (size_t i = 0; i < item->length; i++) {
        const char pair[3] = {digits[2 * i], digits[2 * i + 1], 0};
        item->bytes[i] = (uint8_t)strtoul(pair, NULL, 16);
    }
}

static void take_item(struct call *call, char kind, char **line)
{
    if (call->item_count == ITEMS_MAX)
        fail(call->name, "too many items");
    struct item *item = &call->items[call->item_count++];
    item->kind = kind;
    item->address = next_number(line);
    if (kind == 'r') {
        item->length = next_number(line);
        item->bytes = allocate(item->length < LENGTH_MAX ? item->length : 0); /* longer ones leave the grid */
    } else if (kind == 'a') {
        item->delta = next_number(line);
    } else {
        take_bytes(item, next_word(line));
    }
}

static void take_items(struct call *call, char **line)
{
    while (*line)
        take_item(call, *next_word(line), line);
}

/* ---- making calls ---- */

static void complete(void *arg, const struct mcomp_completion *completion)
{
    struct call *call = arg;
    call->done = true;
    call->status = completion->status;
    call->value = completion->value;
    if (completion->error)
        call->error = *completion->error;
}

static enum mcomp_status submit_multi(struct mcomp_queue *queue, struct call *call)
{
    struct mcomp_range ranges[ITEMS_MAX];
    for (uint32_t i = 0; i < call->item_count; i++) {
        const struct item *item = &call->items[i];
        ranges[i] = (struct mcomp_range){item->kind == 'r' ? MCOMP_RANGE_READ : MCOMP_RANGE_WRITE, item->address, item->length, item->bytes};
    }
    return mcomp_queue_multi(queue, ranges, call->item_count, call->timeout_ms, complete, call, &call->error);
}

static enum mcomp_status add_item(struct call *call, struct item *item)
{
    switch (item->kind) {
    case 'c':
        return mcomp_txn_compare(call->txn, item->address, item->bytes, item->length, &call->error);
    case 'r':
        return mcomp_txn_read(call->txn, item->address, item->bytes, item->length, &call->error);
    case 'w':
        return mcomp_txn_write(call->txn, item->address, item->bytes, item->length, &call->error);
    default:
        return mcomp_txn_add(call->txn, item->address, item->delta, &item->before, &call->error);
    }
}

static enum mcomp_status submit_transaction(struct mcomp *grid, struct mcomp_queue *queue, struct call *call, uint32_t attempts)
{
    enum mcomp_status status = mcomp_txn_begin(grid, &call->txn, &call->error);
    if (status == MCOMP_OK)
        mcomp_txn_attempts(call->txn, attempts);
    for (uint32_t i = 0; i < call->item_count && status == MCOMP_OK; i++)
        status = add_item(call, &call->items[i]);
    return status == MCOMP_OK ? mcomp_queue_txn(queue, call->txn, call->timeout_ms, complete, call, &call->error) : status;
}

static void ask_status(struct mcomp *grid, struct call *call, uint32_t node)
{
    struct mcomp_node_status told;
    call->status = mcomp_node_status(grid, node, &told, call->timeout_ms, &call->error);
    call->done = true;
    if (call->status != MCOMP_OK)
        return;
    printf("{\"status\": \"OK\", \"node\": {\"node\": %" PRIu32 ", \"segmentSize\": \"%" PRIu64 "\", \"segmentId\": \"%" PRIu64 "\", \"server\": \"%s\", "
           "\"processId\": \"%" PRIu64 "\", \"prepared\": %" PRIu32 ", \"read\": {\"count\": \"%" PRIu64 "\", \"errors\": \"%" PRIu64
           "\", \"bytes\": \"%" PRIu64 "\"}}}\n",
           told.node, told.segment_size, told.segment_id, told.server, told.process_id, told.prepared, told.read.count, told.read.errors, told.read.bytes);
    *call->name = 0; /* told */
}

static void submit(struct mcomp *grid, struct mcomp_queue *queue, struct call *call, char *line)
{
    enum mcomp_status status = MCOMP_OK;
    snprintf(call->name, sizeof call->name, "%s", next_word(&line));
    call->timeout_ms = (uint32_t)next_number(&line);
    struct item *item = call->items;
    if (strcmp(call->name, "status") == 0) {
        ask_status(grid, call, (uint32_t)next_number(&line));
    } else if (strcmp(call->name, "read") == 0) {
        take_item(call, 'r', &line);
        status = mcomp_queue_read(queue, item->address, item->bytes, item->length, call->timeout_ms, complete, call, &call->error);
    } else if (strcmp(call->name, "write") == 0) {
        take_item(call, 'w', &line);
        status = mcomp_queue_write(queue, item->address, item->bytes, item->length, call->timeout_ms, complete, call, &call->error);
    } else if (strcmp(call->name, "fetch_add") == 0) {
        take_item(call, 'a', &line);
        status = mcomp_queue_fetch_add(queue, item->address, item->delta, call->timeout_ms, complete, call, &call->error);
    } else if (strcmp(call->name, "compare_and_swap") == 0) {
        take_item(call, 'a', &line);
        status = mcomp_queue_compare_and_swap(queue, item->address, item->delta, next_number(&line), call->timeout_ms, complete, call, &call->error);
    } else if (strcmp(call->name, "multi") == 0) {
        take_items(call, &line);
        status = submit_multi(queue, call);
    } else if (strcmp(call->name, "transact") == 0) {
        uint32_t attempts = (uint32_t)next_number(&line);
        take_items(call, &line);
        status = submit_transaction(grid, queue, call, attempts);
    } else {
        fail(call->name, "no such call");
    }
    if (status != MCOMP_OK) {
        call->status = status;
        call->done = true;
    }
}

/* ---- telling ---- */

static void put_hex(const uint8_t *bytes, size_t length)
{
    putchar('"');
    for (size_t i = 0; i < length; i++)
        printf("%02x", bytes[i]);
    putchar('"');
}

static void put_text(const char *text)
{
    putchar('"');
    for (; *text; text++) {
        if (*text == '"' || *text == '\\')
            putchar('\\');
        putchar(*text);
    }
    putchar('"');
}

static void put_compare(const struct call *call, uint32_t number, size_t length)
{
    const void *found;
    enum mcomp_txn_compare_result result = mcomp_txn_compare_found(call->txn, number, &found);
    printf("%s{\"differed\": %s, \"found\": ", number ? ", " : "", result == MCOMP_TXN_DIFFERED ? "true" : "false");
    if (found)
        put_hex(found, length);
    else
        printf("null");
    putchar('}');
}

static void put_lists(const struct call *call)
{
    const char *comma = "";
    uint32_t compares = 0;
    printf(", \"reads\": [");
    for (uint32_t i = 0; i < call->item_count; i++) {
        if (call->items[i].kind != 'r' || call->status != MCOMP_OK)
            continue;
        printf("%s", comma);
        put_hex(call->items[i].bytes, call->items[i].length);
        comma = ", ";
    }
    printf("], \"adds\": [");
    comma = "";
    for (uint32_t i = 0; i < call->item_count; i++) {
        if (call->items[i].kind != 'a')
            continue;
        printf("%s\"%" PRIu64 "\"", comma, call->items[i].before);
        comma = ", ";
    }
    printf("], \"compares\": [");
    for (uint32_t i = 0; call->txn && i < call->item_count; i++) {
        if (call->items[i].kind == 'c')
            put_compare(call, compares++, call->items[i].length);
    }
    putchar(']');
}

static void tell(const struct call *call)
{
    bool unknown = false;
    if (!*call->name)
        return;
    printf("{\"status\": \"%s\", \"value\": \"%" PRIu64 "\"", mcomp_status_name(call->status), call->value);
    put_lists(call);
    if (call->txn)
        printf(", \"outcome\": %d", (int)mcomp_txn_outcome(call->txn).outcome);
    if (call->status != MCOMP_OK) {
        for (uint32_t i = 0; i < call->error.span_count; i++)
            unknown = unknown || call->error.spans[i].outcome == MCOMP_MAYBE;
        printf(", \"unknown\": %s, \"text\": ", unknown ? "true" : "false");
        put_text(call->error.text);
    }
    printf("}\n");
}

static void forget(struct call *call)
{
    mcomp_txn_end(call->txn);
    for (uint32_t i = 0; i < call->item_count; i++)
        free(call->items[i].bytes);
    memset(call, 0, sizeof *call);
}

static void conclude(struct mcomp_queue *queue, struct call *calls, uint32_t count)
{
    while (mcomp_queue_pending(queue) > 0)
        mcomp_queue_run(queue, -1);
    for (uint32_t i = 0; i < count; i++) {
        if (!calls[i].done)
            fail(calls[i].name, "was never called back");
        tell(&calls[i]);
        forget(&calls[i]);
    }
    fflush(stdout);
}

int main(int argc, char **argv)
{
    static struct call calls[CALLS_MAX];
    uint32_t count = 0;
    struct mcomp *grid;
    struct mcomp_queue *queue;
    struct mcomp_error error;
    const struct mcomp_options patient = {.connect_timeout_ms = CONNECT_MS};
    char *line = NULL;
    size_t room = 0;
    if (argc != 2)
        fail("usage", "calls CONFIG");
    if (mcomp_open(&grid, argv[1], &patient, &error) != MCOMP_OK || mcomp_queue_open(grid, &queue, &error) != MCOMP_OK)
        fail(argv[1], error.text);
    while (getline(&line, &room, stdin) > 0) {
        line[strcspn(line, "\n")] = 0;
        if (*line && count == CALLS_MAX)
            fail("a line", "too many calls together");
        if (*line) {
            submit(grid, queue, &calls[count++], line);
        } else {
            conclude(queue, calls, count);
            count = 0;
        }
    }
    free(line);
    mcomp_queue_close(queue);
    mcomp_close(grid);
    return 0;
}
