/* SPDX-License-Identifier: Apache-2.0 */
/** A client at work: with calls that wait, or with a queue that has several operations under way. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "history.h"

/** Another number for each. */
static uint64_t random_from(uint64_t z)
{
    z = (z ^ z >> 30) * UINT64_C(0xbf58476d1ce4e5b9);
    z = (z ^ z >> 27) * UINT64_C(0x94d049bb133111eb);
    return z ^ z >> 31;
}

uint64_t client_random(struct client *client, uint64_t below)
{
    return random_from(client->random += UINT64_C(0x9e3779b97f4a7c15)) % below;
}

uint64_t client_value(struct client *client)
{
    return random_from(client->number << 32 | ++client->values);
}

static bool refused(struct client *client, const struct mcomp_error *error)
{
    fprintf(stderr, "history: %s: %s\n", mcomp_status_name(error->status), error->text);
    client->failed = true;
    return false;
}

/* ---- what calls want ---- */

/** Returns a write that makes the operation long enough for a server to be killed in it. */
static struct mcomp_range make_long_write(const struct operation *operation)
{
    static uint8_t zeros[LONG_BYTES];
    const struct shape *shape = operation->client->shape;
    return (struct mcomp_range){MCOMP_RANGE_WRITE, place_long_address(shape, operation->item[0].address), shape->long_bytes, zeros};
}

static size_t make_ranges(struct operation *operation)
{
    for (size_t i = 0; i < operation->count; i++) {
        struct item *item = &operation->item[i];
        bool write = item->kind == ITEM_WRITE;
        operation->range[i] = (struct mcomp_range){write ? MCOMP_RANGE_WRITE : MCOMP_RANGE_READ, item->address, sizeof item->value,
                                                   write ? &item->value : &item->found};
    }
    if (operation->is_long)
        operation->range[operation->count] = make_long_write(operation);
    return operation->count + operation->is_long;
}

/** The words of a range, one behind the other, as a write wants them. Returns their length. */
static size_t make_bytes(struct operation *operation)
{
    for (size_t i = 0; i < operation->count; i++)
        operation->bytes[i] = operation->item[i].value;
    return operation->count * sizeof operation->bytes[0];
}

static bool make_transaction(struct operation *operation, struct mcomp_error *error)
{
    enum mcomp_status status = MCOMP_OK;
    mcomp_txn_reset(operation->txn);
    for (size_t i = 0; i < operation->count && status == MCOMP_OK; i++) {
        struct item *item = &operation->item[i];
        if (item->kind == ITEM_READ)
            status = mcomp_txn_read(operation->txn, item->address, &item->found, sizeof item->found, error);
        else if (item->kind == ITEM_WRITE)
            status = mcomp_txn_write(operation->txn, item->address, &item->value, sizeof item->value, error);
        else if (item->kind == ITEM_ADD)
            status = mcomp_txn_add(operation->txn, item->address, item->value, &item->found, error);
        else
            status = mcomp_txn_compare(operation->txn, item->address, &item->value, sizeof item->value, error);
    }
    if (status == MCOMP_OK && operation->is_long) {
        struct mcomp_range write = make_long_write(operation);
        status = mcomp_txn_write(operation->txn, write.address, write.buffer, write.length, error);
    }
    return status == MCOMP_OK || refused(operation->client, error);
}

static size_t make_words(const struct operation *operation, struct mcomp_mcas_word *words)
{
    for (size_t i = 0; i < operation->count; i += 2)
        words[i / 2] = (struct mcomp_mcas_word){operation->item[i].address, operation->item[i].value, operation->item[i + 1].value};
    return operation->count / 2;
}

/* ---- calls that wait ---- */

static void call(struct operation *operation)
{
    struct mcomp *grid = operation->client->grid;
    struct mcomp_error error = {0};
    struct mcomp_mcas_word words[ITEMS_MAX];
    const struct item *first = &operation->item[0];
    size_t length = make_bytes(operation);
    uint32_t timeout_ms = operation->timeout_ms;
    uint64_t value = 0;
    switch (operation->call) {
    case CALL_READ:
        operation->status = mcomp_read(grid, first->address, operation->bytes, length, timeout_ms, &error);
        break;
    case CALL_WRITE:
        operation->status = mcomp_write(grid, first->address, operation->bytes, length, timeout_ms, &error);
        break;
    case CALL_ADD:
        operation->status = mcomp_fetch_add(grid, first->address, first->value, &value, timeout_ms, &error);
        break;
    case CALL_SWAP:
        operation->status = mcomp_compare_and_swap(grid, first->address, first->value, operation->item[1].value, &value, timeout_ms, &error);
        break;
    case CALL_MULTI:
        operation->status = mcomp_multi(grid, operation->range, make_ranges(operation), timeout_ms, &error);
        break;
    case CALL_TRANSACTION:
        operation->status = mcomp_txn_commit(operation->txn, timeout_ms, NULL, &error);
        break;
    case CALL_READ_ATOMIC:
        operation->status = mcomp_read_atomic(grid, first->address, operation->bytes, length, timeout_ms, &error);
        break;
    case CALL_WRITE_ATOMIC:
        operation->status = mcomp_write_atomic(grid, first->address, operation->bytes, length, timeout_ms, &error);
        break;
    case CALL_SWAP_MANY:
        operation->status = mcomp_mcas(grid, words, make_words(operation, words), &operation->swapped, timeout_ms, &error);
        break;
    }
    operation_end(operation, value, &error);
}

/* ---- a queue ---- */

static void done(void *arg, const struct mcomp_completion *completion)
{
    struct operation *operation = arg;
    operation->status = completion->status;
    operation->under_way = false;
    operation_end(operation, completion->value, completion->error);
}

static enum mcomp_status submit(struct operation *operation, struct mcomp_error *error)
{
    struct mcomp_queue *queue = operation->client->queue;
    const struct item *first = &operation->item[0];
    size_t length = make_bytes(operation);
    uint32_t timeout_ms = operation->timeout_ms;
    switch (operation->call) {
    case CALL_READ:
        return mcomp_queue_read(queue, first->address, operation->bytes, length, timeout_ms, done, operation, error);
    case CALL_WRITE:
        return mcomp_queue_write(queue, first->address, operation->bytes, length, timeout_ms, done, operation, error);
    case CALL_ADD:
        return mcomp_queue_fetch_add(queue, first->address, first->value, timeout_ms, done, operation, error);
    case CALL_SWAP:
        return mcomp_queue_compare_and_swap(queue, first->address, first->value, operation->item[1].value, timeout_ms, done, operation, error);
    case CALL_MULTI:
        return mcomp_queue_multi(queue, operation->range, make_ranges(operation), timeout_ms, done, operation, error);
    default:
        return mcomp_queue_txn(queue, operation->txn, timeout_ms, done, operation, error);
    }
}

/* ---- life ---- */

static bool begin(struct operation *operation)
{
    struct mcomp_error error;
    operation_plan(operation);
    if (operation->call == CALL_TRANSACTION && !make_transaction(operation, &error))
        return false;
    operation_begin(operation);
    if (!operation->client->queue) {
        call(operation);
        return true;
    }
    operation->under_way = true;
    return submit(operation, &error) == MCOMP_OK || refused(operation->client, &error);
}

static void work(struct client *client, const atomic_bool *stop)
{
    while (!atomic_load(stop) && !client->failed) {
        for (uint32_t i = 0; i < (client->queue ? LANES_MAX : 1u) && !client->failed; i++)
            if (!client->operation[i].under_way)
                (void)begin(&client->operation[i]); /* sets failed */
        if (client->queue)
            mcomp_queue_run(client->queue, -1);
    }
    while (client->queue && !client->failed && mcomp_queue_pending(client->queue) > 0)
        mcomp_queue_run(client->queue, -1);
}

bool client_run(struct client *client, const atomic_bool *stop)
{
    struct mcomp_error error;
    client->operation = calloc(LANES_MAX, sizeof *client->operation);
    if (!client->operation) {
        fputs("history: out of memory\n", stderr);
        return false;
    }
    for (uint32_t i = 0; i < LANES_MAX && !client->failed; i++) {
        client->operation[i] = (struct operation){.client = client, .lane = i};
        if (mcomp_txn_begin(client->grid, &client->operation[i].txn, &error) != MCOMP_OK)
            refused(client, &error);
    }
    if (!client->failed)
        work(client, stop);
    mcomp_queue_close(client->queue);
    for (uint32_t i = 0; i < LANES_MAX; i++)
        mcomp_txn_end(client->operation[i].txn);
    free(client->operation);
    log_close(&client->log);
    return !client->failed;
}
