/* SPDX-License-Identifier: Apache-2.0 */
/** What a client does: chosen at random, from what it has seen; and what came of it. */
#include <stdio.h>
#include <string.h>

#include "history.h"

#define PATIENT_MS 60000u
#define HASTY_MS 40u
#define OPERATIONS_PER_LONG 8u
#define STAY 16u /* operations at one place, on average */

/* ---- choosing ---- */

static uint32_t random_word(struct operation *operation)
{
    return (uint32_t)client_random(operation->client, operation->place.words);
}

static void put(struct operation *operation, enum item_kind kind, uint32_t word, uint64_t value)
{
    operation->item[operation->count++] = (struct item){.kind = kind, .address = operation->place.address[word], .value = value};
}

/** What the client believes to be there; 0 in a place where it is new. */
static uint64_t seen(const struct operation *operation, uint32_t word)
{
    const struct client *client = operation->client;
    return client->seen[operation->slot].place == operation->place.number ? client->seen[operation->slot].value[word] : 0;
}

/** Reads and writes of some words, and with `all` compares and adds, too: each word once, but for a compare of a word that is changed. */
static void plan_several(struct operation *operation, bool all)
{
    while (operation->count == 0) {
        for (uint32_t word = 0; word < operation->place.words; word++) {
            uint64_t dice = client_random(operation->client, 16);
            if (all && dice < 3)
                put(operation, ITEM_COMPARE, word, seen(operation, word));
            if (dice % 4 == 1)
                put(operation, ITEM_WRITE, word, client_value(operation->client));
            else if (all && dice % 4 == 2)
                put(operation, ITEM_ADD, word, client_value(operation->client));
            else if (dice % 4 == 3)
                put(operation, ITEM_READ, word, 0);
        }
    }
}

static void plan_swap(struct operation *operation, uint32_t word)
{
    put(operation, ITEM_COMPARE, word, seen(operation, word));
    put(operation, ITEM_WRITE, word, client_value(operation->client));
}

static void plan_range(struct operation *operation, enum item_kind kind)
{
    for (uint32_t word = 0; word < operation->place.joined; word++)
        put(operation, kind, word, kind == ITEM_WRITE ? client_value(operation->client) : 0);
}

static void plan_call(struct operation *operation)
{
    bool joined = operation->place.joined > 0 && client_random(operation->client, 2) == 0;
    switch (operation->call) {
    case CALL_READ:
    case CALL_WRITE: {
        enum item_kind kind = operation->call == CALL_READ ? ITEM_READ : ITEM_WRITE;
        if (joined)
            plan_range(operation, kind);
        else
            put(operation, kind, random_word(operation), kind == ITEM_WRITE ? client_value(operation->client) : 0);
        break;
    }
    case CALL_ADD:
        put(operation, ITEM_ADD, random_word(operation), client_value(operation->client));
        break;
    case CALL_SWAP:
        plan_swap(operation, random_word(operation));
        break;
    case CALL_MULTI:
        plan_several(operation, false);
        break;
    case CALL_TRANSACTION:
        plan_several(operation, true);
        break;
    case CALL_READ_ATOMIC:
        plan_range(operation, ITEM_READ);
        break;
    case CALL_WRITE_ATOMIC:
        plan_range(operation, ITEM_WRITE);
        break;
    case CALL_SWAP_MANY:
        for (uint32_t word = random_word(operation); word < operation->place.words; word += 2)
            plan_swap(operation, word);
        break;
    }
}

void operation_plan(struct operation *operation)
{
    static const enum call alone[] = {CALL_READ, CALL_READ, CALL_WRITE, CALL_ADD, CALL_SWAP};
    static const enum call together[] = {CALL_READ,        CALL_READ,        CALL_WRITE,       CALL_ADD,         CALL_SWAP,         CALL_MULTI,
                                         CALL_TRANSACTION, CALL_TRANSACTION, CALL_TRANSACTION, CALL_READ_ATOMIC, CALL_WRITE_ATOMIC, CALL_SWAP_MANY};
    struct client *client = operation->client;
    if (client_random(client, STAY) == 0) /* else it knows what it saw last, so that compares hold */
        client->slot = (uint32_t)client_random(client, PLACE_BORDER_SLOT);
    /* The border's words are always the same: what happens there is checked as one, so it is not much. */
    operation->slot = client_random(client, 48) == 0 ? PLACE_BORDER_SLOT : client->slot;
    place_take(&operation->place, client->shape, client->shared, operation->slot);
    operation->count = 0;
    if (operation->place.kind == PLACE_WORD)
        operation->call = alone[client_random(client, sizeof alone / sizeof alone[0])];
    else /* the last three have no form that does not wait */
        operation->call = together[client_random(client, sizeof together / sizeof together[0] - (client->queue ? 3 : 0))];
    plan_call(operation);
    operation->is_long = client->shape->long_bytes > 0 && client_random(client, OPERATIONS_PER_LONG) == 0;
    operation->timeout_ms = client_random(client, 16) == 0 ? 1 + (uint32_t)client_random(client, HASTY_MS) : PATIENT_MS;
}

/* ---- what is one step ---- */

/** Is the whole call one, or only what each node has of it? */
static bool is_whole(const struct operation *operation)
{
    return operation->call != CALL_READ && operation->call != CALL_WRITE && operation->call != CALL_MULTI;
}

/** Items of one node, in their order. Returns how many. */
static size_t share_of(const struct operation *operation, uint32_t node, struct item *items)
{
    size_t count = 0;
    for (size_t i = 0; i < operation->count; i++)
        if (operation->item[i].address / operation->client->shape->segment_size == node)
            items[count++] = operation->item[i];
    return count;
}

/** The name in the log of what an operation does at a node. */
static uint32_t lane_of(const struct operation *operation, uint32_t node)
{
    return operation->lane + LANES_MAX * (node + 1);
}

void operation_begin(struct operation *operation)
{
    struct client *client = operation->client;
    if (is_whole(operation)) {
        log_call(&client->log, client->number, operation->lane, operation->item, operation->count);
        return;
    }
    for (uint32_t node = 0; node < client->shape->nodes; node++) {
        struct item share[ITEMS_MAX];
        size_t count = share_of(operation, node, share);
        if (count)
            log_call(&client->log, client->number, lane_of(operation, node), share, count);
    }
}

/* ---- what came of it ---- */

/** As the library says it of the byte at an address. */
static enum end end_at(const struct mcomp_error *error, uint64_t address)
{
    for (uint32_t i = 0; i < error->span_count; i++) {
        const struct mcomp_span *span = &error->spans[i];
        if (address - span->address < span->length)
            return span->outcome == MCOMP_DONE ? END_OK : span->outcome == MCOMP_NOT_DONE ? END_FAILED : END_UNKNOWN;
    }
    return END_UNKNOWN;
}

/** Of items that were one step, in a call that has failed as a whole. What was read is not known even where that was done. */
static enum end end_of_share(const struct mcomp_error *error, const struct item *items, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (items[i].kind != ITEM_READ)
            return end_at(error, items[i].address);
    return END_FAILED;
}

/** Verdicts of compares, of one node only: others may have compared at another instant. */
static void take_verdicts(struct operation *operation)
{
    uint32_t node = UINT32_MAX;
    size_t compare = 0;
    for (size_t i = 0; i < operation->count; i++) {
        struct item *item = &operation->item[i];
        const void *found;
        if (item->kind != ITEM_COMPARE)
            continue;
        enum mcomp_txn_compare_result result = mcomp_txn_compare_found(operation->txn, compare++, &found);
        uint32_t here = (uint32_t)(item->address / operation->client->shape->segment_size);
        if (result == MCOMP_TXN_DIFFERED && node == UINT32_MAX)
            node = here;
        if (result == MCOMP_TXN_DIFFERED && node == here) {
            item->result = found ? RESULT_VALUE : RESULT_DIFFERED;
            if (found)
                memcpy(&item->found, found, sizeof item->found);
        }
    }
}

static enum end end_of_transaction(struct operation *operation)
{
    switch (mcomp_txn_outcome(operation->txn).outcome) {
    case MCOMP_TXN_COMMITTED:
        return END_OK;
    case MCOMP_TXN_COMPARE_FAILED:
        take_verdicts(operation);
        return END_DIFFERS;
    case MCOMP_TXN_CONFLICT:
    case MCOMP_TXN_NOT_DONE:
        return END_FAILED;
    default:
        return END_UNKNOWN;
    }
}

static enum end end_of_whole(struct operation *operation, uint64_t value, const struct mcomp_error *error)
{
    struct item *item = operation->item;
    if (operation->call == CALL_TRANSACTION)
        return end_of_transaction(operation);
    if (operation->status != MCOMP_OK)
        return operation->call == CALL_READ_ATOMIC ? END_FAILED : end_at(error, item[operation->count - 1].address);
    if (operation->call == CALL_SWAP_MANY)
        return operation->swapped ? END_OK : END_DIFFERS;
    if (operation->call == CALL_ADD || operation->call == CALL_SWAP) {
        item->found = value;
        item->result = RESULT_VALUE;
    }
    return operation->call == CALL_SWAP && value != item->value ? END_DIFFERS : END_OK;
}

/** For the sake of the next compares. */
static void note_seen(struct operation *operation, enum end end)
{
    struct client *client = operation->client;
    uint64_t *values = client->seen[operation->slot].value;
    if (client->seen[operation->slot].place != operation->place.number)
        memset(values, 0, sizeof client->seen[0].value);
    client->seen[operation->slot].place = operation->place.number;
    for (size_t i = 0; i < operation->count; i++) {
        const struct item *item = &operation->item[i];
        uint32_t word = 0;
        while (operation->place.address[word] != item->address)
            word++;
        if (item->result == RESULT_VALUE)
            values[word] = item->found + (item->kind == ITEM_ADD ? item->value : 0);
        else if (item->kind == ITEM_WRITE && end == END_OK)
            values[word] = item->value;
    }
}

/** Copy what was read into the items, which the calls have given elsewhere. */
static void take_reads(struct operation *operation)
{
    for (size_t i = 0; i < operation->count; i++) {
        struct item *item = &operation->item[i];
        if (operation->call == CALL_READ || operation->call == CALL_READ_ATOMIC)
            item->found = operation->bytes[i];
        if (item->kind == ITEM_READ || (item->kind == ITEM_ADD && operation->call == CALL_TRANSACTION))
            item->result = RESULT_VALUE;
    }
}

void operation_end(struct operation *operation, uint64_t value, const struct mcomp_error *error)
{
    struct client *client = operation->client;
    enum mcomp_status status = operation->status;
    enum end end = END_OK;
    if (status == MCOMP_OK)
        take_reads(operation);
    if (is_whole(operation)) {
        end = end_of_whole(operation, value, error);
        log_end(&client->log, client->number, operation->lane, end, operation->item, operation->count);
    } else {
        for (uint32_t node = 0; node < client->shape->nodes; node++) {
            struct item share[ITEMS_MAX];
            size_t count = share_of(operation, node, share);
            enum end own = status == MCOMP_OK ? END_OK : end_of_share(error, share, count);
            if (count)
                log_end(&client->log, client->number, lane_of(operation, node), own, share, count);
            end = own == END_OK ? end : own;
        }
    }
    note_seen(operation, end);
    atomic_fetch_add(&client->shared->ended, 1);
    bool may = status == MCOMP_OK || status == MCOMP_ABORTED || status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED ||
               status == MCOMP_RESOURCE_EXHAUSTED;
    if (!may) {
        fprintf(stderr, "history: a call ended with %s: %s\n", mcomp_status_name(status), error->text);
        client->failed = true;
    }
}
