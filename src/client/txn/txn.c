/* SPDX-License-Identifier: Apache-2.0 */
/** Building a minitransaction, and what became of it. */
#include "client/txn/txn.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/limits.h"
#include "client/operation_functions.h"
#include "client/regions/region_io.h"
#include "client/span.h"
#include "client/split.h"
#include "client/txn/txn_steps.h"
#include "net/wire/check.h"

#define ITEMS_MAX (1u << 24) /* far more than any message takes */
#define WAIT_MS_MAX 60000u   /* at a node */

/* ---- life ---- */

static void share_init(struct txn_share *share)
{
    share->base = 0;
    share->node = 0;
    share->more = NULL;
    share->item_capacity = TXN_ITEMS_INLINE;
}

void txn_init(struct mcomp_txn *txn, struct mcomp *grid)
{
    memset(txn, 0, offsetof(struct mcomp_txn, few));
    txn->grid = grid;
    txn->shares = txn->few;
    txn->share_capacity = TXN_SHARES_INLINE;
    for (uint32_t i = 0; i < TXN_SHARES_INLINE; i++)
        share_init(&txn->few[i]);
}

static void clear_steps(struct mcomp_txn *txn)
{
    struct txn_steps *steps = txn->steps;
    for (uint32_t i = 0; steps && i < steps->count; i++)
        free(steps->step[i].message);
    if (steps)
        free(steps->step);
    free(steps);
    txn->steps = NULL;
}

void txn_clear(struct mcomp_txn *txn)
{
    for (uint32_t i = 0; i < txn->share_capacity; i++)
        free(txn->shares[i].more);
    if (txn->shares != txn->few)
        free(txn->shares);
    free(txn->verdicts);
    free(txn->befores);
    clear_steps(txn);
}

enum mcomp_status mcomp_txn_begin(struct mcomp *grid, struct mcomp_txn **txn, struct mcomp_error *error)
{
    struct mcomp_txn *made = malloc(sizeof *made);
    if (!made)
        return error_memory(error);
    txn_init(made, grid);
    *txn = made;
    return MCOMP_OK;
}

void mcomp_txn_reset(struct mcomp_txn *txn)
{
    MC_ASSERT(!txn->under_way);
    txn->share_count = 0;
    txn->epochs = NULL;
    txn->region_bytes = 0;
    clear_steps(txn);
    memset(txn->count, 0, sizeof txn->count);
    txn_forget(txn);
}

void mcomp_txn_end(struct mcomp_txn *txn)
{
    if (!txn)
        return;
    MC_ASSERT(!txn->under_way);
    txn_clear(txn);
    free(txn);
}

void mcomp_txn_attempts(struct mcomp_txn *txn, uint32_t attempts)
{
    txn->attempts = attempts;
}

void mcomp_txn_wait(struct mcomp_txn *txn, uint32_t wait_ms)
{
    txn->wait_ms = wait_ms < WAIT_MS_MAX ? wait_ms : WAIT_MS_MAX;
}

/* ---- shares ---- */

/** The first share that does not end before address; share_count if there is none. */
static uint32_t find_share(const struct mcomp_txn *txn, uint64_t address)
{
    uint64_t segment_size = txn->grid->config.segment_size;
    uint32_t first = 0, end = txn->share_count;
    while (first < end) {
        uint32_t middle = (first + end) / 2;
        if (address - txn->shares[middle].base < segment_size)
            return middle;
        if (txn->shares[middle].base < address)
            first = middle + 1;
        else
            end = middle;
    }
    return first;
}

static bool holds(const struct mcomp_txn *txn, uint32_t index, uint64_t address)
{
    return index < txn->share_count && address - txn->shares[index].base < txn->grid->config.segment_size;
}

static bool more_shares(struct mcomp_txn *txn)
{
    uint32_t capacity = txn->share_capacity * 2;
    struct txn_share *grown = calloc(capacity, sizeof *grown);
    if (!grown)
        return false;
    memcpy(grown, txn->shares, txn->share_capacity * sizeof *grown);
    for (uint32_t i = txn->share_capacity; i < capacity; i++)
        share_init(&grown[i]);
    if (txn->shares != txn->few)
        free(txn->shares);
    txn->shares = grown;
    txn->share_capacity = capacity;
    return true;
}

/** The share of the node that address is on, perhaps a new one. NULL: no memory. */
static struct txn_share *take_share(struct mcomp_txn *txn, uint64_t address)
{
    const struct split_size *size = &txn->grid->segment;
    uint32_t index = find_share(txn, address);
    if (holds(txn, index, address))
        return &txn->shares[index];
    if (txn->share_count == txn->share_capacity && !more_shares(txn))
        return NULL;
    struct txn_share *share = &txn->shares[index], *free_one = &txn->shares[txn->share_count++];
    if (address - free_one->base >= size->bytes) { /* before the last reset it was another node's */
        free_one->node = split_node(size, address);
        free_one->base = free_one->node * size->bytes;
    }
    if (share != free_one) {
        struct txn_share made = *free_one;
        memmove(share + 1, share, (size_t)(free_one - share) * sizeof *share);
        *share = made;
    }
    share->item_count = share->changes = 0;
    share->bytes = share->answer_bytes = 0;
    share->voted = false;
    return share;
}

/** Room for another item. */
static bool more_items(struct txn_share *share)
{
    uint32_t capacity = share->item_capacity * 2;
    struct txn_item *grown = capacity > ITEMS_MAX ? NULL : reallocarray(share->more, capacity, sizeof *grown);
    if (!grown)
        return false;
    if (!share->more)
        memcpy(grown, share->few, sizeof share->few);
    share->more = grown;
    share->item_capacity = capacity;
    return true;
}

/* ---- items ---- */

static void put_item(struct txn_share *share, const struct txn_item *item)
{
    share_items(share)[share->item_count++] = *item;
    share->bytes += item->length;
    if (txn_item_changes(item))
        share->changes++;
    if (item->kind == TXN_ITEM_READ || item->kind == TXN_ITEM_ADD)
        share->answer_bytes += item->length;
}

/** Room in the share of each node that the item lies on. */
static bool make_room(struct mcomp_txn *txn, const struct txn_item *item)
{
    const struct split_size *size = &txn->grid->segment;
    uint64_t here;
    for (uint64_t done = 0; done < item->length; done += here) {
        struct txn_share *share = take_share(txn, item->address + done);
        here = split_on_node(size, item->address + done, item->length - done);
        if (!share || (share->item_count == share->item_capacity && !more_items(share)))
            return false;
    }
    return true;
}

/** Take back shares that were made for an item which was not taken in after all. */
static void drop_empty_shares(struct mcomp_txn *txn)
{
    for (uint32_t i = txn->share_count; i-- > 0;) {
        if (txn->shares[i].item_count > 0)
            continue;
        struct txn_share empty = txn->shares[i];
        memmove(&txn->shares[i], &txn->shares[i + 1], (--txn->share_count - i) * sizeof empty);
        txn->shares[txn->share_count] = empty; /* keeps its memory */
    }
}

static bool split_item(struct mcomp_txn *txn, const struct txn_item *item)
{
    const struct split_size *size = &txn->grid->segment;
    if (!make_room(txn, item))
        return false;
    struct txn_item part = *item;
    for (uint64_t left = item->length; left > 0; left -= part.length) {
        part.length = split_on_node(size, part.address, left);
        put_item(&txn->shares[find_share(txn, part.address)], &part);
        part.address += part.length;
        if (item->kind != TXN_ITEM_ADD) /* which lies on one */
            part.data += part.length;
    }
    return true;
}

bool txn_mark_region(struct mcomp_txn *txn, uint64_t address, uint64_t length)
{
    const struct txn_item mark = {.address = address, .length = length, .kind = TXN_ITEM_WRITE, .number = UINT32_MAX};
    struct txn_share *share = take_share(txn, address);
    if (!share || (share->item_count == share->item_capacity && !more_items(share))) {
        drop_empty_shares(txn);
        return false;
    }
    put_item(share, &mark);
    share->bytes -= length;
    return true;
}

void txn_unmark_regions(struct mcomp_txn *txn)
{
    for (uint32_t i = 0; i < txn->share_count; i++) {
        struct txn_share *share = &txn->shares[i];
        struct txn_item *items = share_items(share);
        uint32_t kept = 0;
        for (uint32_t k = 0; k < share->item_count; k++) {
            if (txn_is_mark(&items[k]))
                share->changes--;
            else
                items[kept++] = items[k];
        }
        share->item_count = kept;
    }
    drop_empty_shares(txn);
}

void txn_init_step(struct mcomp_txn *txn, struct mcomp *grid, struct dict_request *step, uint64_t address, uint64_t length, uint64_t bytes)
{
    const struct txn_item region = {.address = address, .length = length, .kind = TXN_ITEM_WRITE}; /* for the spans of errors */
    txn_init(txn, grid);
    struct txn_share *share = take_share(txn, address);
    put_item(share, &region);
    share->bytes = bytes;
    txn->count[TXN_ITEM_WRITE] = 1;
    txn->step = step;
}

static enum mcomp_status refuse(const struct txn_item *item, enum mcomp_status status, struct mcomp_error *error)
{
    struct span_range range = {item->address, item->length};
    if (error && txn_item_changes(item))
        span_build_all(error, &range, 1, MCOMP_NOT_DONE);
    return status;
}

static enum mcomp_status check_item(const struct mcomp *grid, const struct txn_item *item, struct mcomp_error *error)
{
    static const char *const names[TXN_ITEM_KINDS] = {"compare", "read", "write", "add"};
    const struct split_size *size = &grid->segment;
    if (!split_in_grid(grid->bytes, item->address, item->length))
        return error_set(error, MCOMP_OUT_OF_RANGE, 0, MCOMP_NO_NODE,
                         "%s %" PRIu32 " (%" PRIu64 " bytes at 0x%" PRIx64 ") does not fit in the grid of %" PRIu64 " bytes",
                         names[item->kind], item->number, item->length, item->address, grid->bytes);
    if (item->kind == TXN_ITEM_ADD && split_on_node(size, item->address, item->length) != item->length) {
        uint32_t node = split_node(size, item->address);
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                         "the word of add %" PRIu32 " at 0x%" PRIx64 " spans nodes %" PRIu32 " and %" PRIu32 "; it must be on a single node",
                         item->number, item->address, node, node + 1);
    }
    return MCOMP_OK;
}

/** Take the item in as a whole, if it lies on one node and there is room for it there, as for nearly all. */
static bool add_whole(struct mcomp_txn *txn, const struct txn_item *item)
{
    bool in_grid = item->address < txn->grid->bytes && item->length > 0;
    struct txn_share *share = in_grid ? take_share(txn, item->address) : NULL;
    if (!share)
        return false;
    bool fits = item->length <= txn->grid->config.segment_size - (item->address - share->base) && share->item_count < share->item_capacity;
    if (fits)
        put_item(share, item);
    return fits;
}

static enum mcomp_status add_item(struct mcomp_txn *txn, struct txn_item *item, struct mcomp_error *error)
{
    MC_ASSERT(!txn->under_way);
    if (txn->region) {
        uint64_t end = item->address + item->length;
        enum mcomp_status status = txn->region->address(txn->region->region, item->address, item->length, &item->address, error);
        if (status != MCOMP_OK)
            return status;
        txn->region_bytes = end > txn->region_bytes ? end : txn->region_bytes;
    }
    if (!add_whole(txn, item)) {
        enum mcomp_status status = check_item(txn->grid, item, error);
        if (status == MCOMP_OK && !split_item(txn, item))
            status = error_memory(error);
        if (status != MCOMP_OK) {
            drop_empty_shares(txn);
            return refuse(item, status, error);
        }
    }
    txn->count[item->kind]++;
    txn->result.outcome = (enum mcomp_txn_outcome)0; /* this is another transaction than the one that was committed */
    txn->judged = false;
    return MCOMP_OK;
}

/** Room for one more element of an array that grows with the items of a kind. */
static bool more_room(void **elements, uint32_t *capacity, uint32_t count, size_t element_bytes)
{
    if (count < *capacity)
        return true;
    uint32_t wanted = *capacity ? *capacity * 2 : TXN_ITEMS_INLINE;
    void *grown = wanted > ITEMS_MAX ? NULL : reallocarray(*elements, wanted, element_bytes);
    if (!grown)
        return false;
    *elements = grown;
    *capacity = wanted;
    return true;
}

enum mcomp_status mcomp_txn_compare(struct mcomp_txn *txn, uint64_t address, const void *expected, size_t length, struct mcomp_error *error)
{
    uint32_t number = txn->count[TXN_ITEM_COMPARE];
    struct txn_item item = {.kind = TXN_ITEM_COMPARE, .number = number, .address = address, .length = length, .data = expected};
    void *verdicts = txn->verdicts;
    if (!more_room(&verdicts, &txn->verdict_capacity, number, sizeof *txn->verdicts))
        return error_memory(error);
    txn->verdicts = verdicts;
    return add_item(txn, &item, error);
}

enum mcomp_status txn_compare_address(struct mcomp_txn *txn, uint64_t address, const void *expected, size_t length, struct mcomp_error *error)
{
    const struct region_txn_context *region = txn->region;
    txn->region = NULL;
    enum mcomp_status status = mcomp_txn_compare(txn, address, expected, length, error);
    txn->region = region;
    return status;
}

enum mcomp_status mcomp_txn_read(struct mcomp_txn *txn, uint64_t address, void *buffer, size_t length, struct mcomp_error *error)
{
    struct txn_item item = {
        .kind = TXN_ITEM_READ, .number = txn->count[TXN_ITEM_READ], .address = address, .length = length, .buffer = buffer};
    return add_item(txn, &item, error);
}

enum mcomp_status mcomp_txn_write(struct mcomp_txn *txn, uint64_t address, const void *data, size_t length, struct mcomp_error *error)
{
    struct txn_item item = {
        .kind = TXN_ITEM_WRITE, .number = txn->count[TXN_ITEM_WRITE], .address = address, .length = length, .data = data};
    return add_item(txn, &item, error);
}

enum mcomp_status mcomp_txn_add(struct mcomp_txn *txn, uint64_t address, uint64_t delta, uint64_t *before, struct mcomp_error *error)
{
    uint32_t number = txn->count[TXN_ITEM_ADD];
    struct txn_item item = {.kind = TXN_ITEM_ADD, .number = number, .address = address, .length = ATOMIC_WORD_BYTES, .delta = delta};
    void *befores = txn->befores;
    if (!more_room(&befores, &txn->before_capacity, number, sizeof *txn->befores))
        return refuse(&item, error_memory(error), error);
    txn->befores = befores;
    txn->befores[number] = before;
    return add_item(txn, &item, error);
}

/* ---- all of it ---- */

static enum mcomp_status check_share(const struct mcomp_txn *txn, struct txn_share *share, struct mcomp_error *error)
{
    uint64_t max_message = txn->grid->config.server.max_message;
    struct err err;
    if (share->item_count > MULTI_RANGES_MAX)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, share->node,
                         "the transaction has %" PRIu32 " ranges on node %" PRIu32 "; the maximum is %u", share->item_count, share->node,
                         MULTI_RANGES_MAX);
    if (share->bytes > max_message)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, share->node,
                         "the transaction has %" PRIu64 " bytes on node %" PRIu32 "; the maximum is %" PRIu64 " (max_message)", share->bytes,
                         share->node, max_message);
    uint32_t count = share->item_count;
    while (txn->steps && count > 0 && txn_is_mark(&share_items(share)[count - 1])) /* only the node knows if a step's region is current */
        count--;
    if (share->changes < 2 || wire_check_changes(share_items(share), count, &err) == MCOMP_OK)
        return MCOMP_OK;
    return error_from(error, MCOMP_NO_NODE, &err);
}

enum mcomp_status txn_check(const struct mcomp *grid UNUSED, struct submission *wanted, struct mcomp_error *error)
{
    struct mcomp_txn *txn = wanted->txn;
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < txn->share_count && status == MCOMP_OK; i++)
        status = check_share(txn, &txn->shares[i], error);
    if (status == MCOMP_OK && txn->wait_ms && txn->share_count > 1)
        status = error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                           "a transaction can only wait if all its items are on one node; these are on %" PRIu32, txn->share_count);
    if (status != MCOMP_OK) {
        txn_forget(txn);
        txn_spans(txn, MCOMP_NOT_DONE, error);
    }
    return status;
}

void txn_spans(const struct mcomp_txn *txn, enum mcomp_outcome outcome, struct mcomp_error *error)
{
    size_t most = 1, count = 0;
    if (!error)
        return;
    error->span_count = 0;
    for (uint32_t s = 0; s < txn->share_count; s++)
        most += txn->shares[s].changes;
    struct span_range *ranges = calloc(most, sizeof *ranges);
    for (uint32_t s = 0; ranges && s < txn->share_count; s++) {
        const struct txn_item *items = share_items(&txn->shares[s]);
        for (uint32_t i = 0; i < txn->shares[s].item_count; i++)
            if (txn_item_changes(&items[i]))
                ranges[count++] = (struct span_range){items[i].address, items[i].length};
    }
    if (!ranges)
        return;
    qsort(ranges, count, sizeof *ranges, span_compare);
    span_build_all(error, ranges, count, outcome);
    free(ranges);
}

/* ---- what became of it ---- */

void txn_differs(struct mcomp_txn *txn, const struct txn_item *compare, const uint8_t *found)
{
    struct txn_verdict *verdict = &txn->verdicts[compare->number];
    for (uint32_t i = 0; !txn->judged && i < txn->count[TXN_ITEM_COMPARE]; i++)
        txn->verdicts[i] = (struct txn_verdict){.result = MCOMP_TXN_NOT_COMPARED};
    txn->judged = true;
    if (verdict->result != MCOMP_TXN_DIFFERED)
        txn->result.failed_compares++;
    verdict->result = MCOMP_TXN_DIFFERED;
    verdict->known = found && compare->length <= TXN_FOUND_BYTES_MAX;
    if (verdict->known)
        memcpy(verdict->found, found, compare->length);
}

void txn_judge(struct mcomp_txn *txn)
{
    for (uint32_t s = 0; txn->judged && s < txn->share_count; s++) {
        const struct txn_share *share = &txn->shares[s];
        const struct txn_item *items = share_items(&txn->shares[s]);
        for (uint32_t i = 0; i < share->item_count; i++) {
            struct txn_verdict *verdict = items[i].kind == TXN_ITEM_COMPARE ? &txn->verdicts[items[i].number] : NULL;
            if (!verdict)
                continue;
            verdict->parts++;
            verdict->parts_held += share->voted;
        }
    }
    for (uint32_t i = 0; txn->judged && i < txn->count[TXN_ITEM_COMPARE]; i++) {
        struct txn_verdict *verdict = &txn->verdicts[i];
        verdict->known = verdict->known && verdict->parts == 1; /* a part that differs says nothing of the others */
        if (verdict->result == MCOMP_TXN_NOT_COMPARED && verdict->parts == verdict->parts_held) /* of no length: always */
            verdict->result = MCOMP_TXN_HELD;
    }
}

struct mcomp_txn_result mcomp_txn_outcome(const struct mcomp_txn *txn)
{
    return txn->result;
}

enum mcomp_txn_compare_result mcomp_txn_compare_found(const struct mcomp_txn *txn, size_t compare, const void **found)
{
    const struct txn_verdict *verdict = txn->judged && compare < txn->count[TXN_ITEM_COMPARE] ? &txn->verdicts[compare] : NULL;
    if (found)
        *found = verdict && verdict->known ? verdict->found : NULL;
    if (verdict)
        return verdict->result;
    bool held = compare < txn->count[TXN_ITEM_COMPARE] && txn->result.outcome == MCOMP_TXN_COMMITTED;
    return held ? MCOMP_TXN_HELD : MCOMP_TXN_NOT_COMPARED;
}
