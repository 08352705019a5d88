/* SPDX-License-Identifier: Apache-2.0 */
/** Gets, puts and removes many keys in one call.
 *
 *  The keys are grouped by part, in their given order. In each round, every group sends one request with its first
 *  keys, so equal keys never overtake each other. Between rounds, a group's first key is changed with a step if a batch
 *  cannot do it, and the keys are grouped again if a part has moved.
 *
 *  A request with long values is a transaction, because programs rely on these being stored exactly once. */
#include <stdlib.h>

#include "client/conn/connect.h"
#include "client/direct/direct_dict.h"
#include "client/operation_functions.h"
#include "client/queue.h"
#include "client/regions/directory_access.h"
#include "client/regions/region_io.h"
#include "client/structures/dict_operation.h"
#include "client/structures/open.h"
#include "client/submit.h"
#include "client/txn/txn_steps.h"
#include "core/structures/dict_long.h"

#define NO_KEY SIZE_MAX
#define REQUEST_BYTES (1u << 20) /* Longer requests would leave the CPU caches, and go to a worker. */
#define TXN_BYTES (512u << 10)   /* A transaction needs space for both the old and the new values. */

/** The remaining keys of one part, as a list of indices that is linked by batch_call.next. */
struct batch_group {
    struct batch_call *call;
    struct wire_part part;
    size_t first, last;
    uint32_t sent;         /* number of keys in the request in flight */
    uint32_t unbatched;    /* number of first keys that each need a step */
    struct mcomp_txn *txn; /* owned; NULL unless the request in flight is a transaction */
};

struct batch_call {
    struct mcomp_dict *dict;
    enum wire_op kind;
    const struct mcomp_key *keys;
    const struct mcomp_value *values; /* input of a put */
    struct mcomp_value *results;      /* output of a get */
    uint64_t expire_ms;
    size_t found; /* number of changed keys that existed */
    uint64_t deadline_ns;
    size_t *next;               /* owned; for each key, the next one of its group, or NO_KEY */
    struct batch_group *groups; /* owned */
    uint32_t group_count, in_flight;
    bool is_idle;              /* no request is in flight */
    bool has_moved;            /* the keys must be grouped again */
    enum mcomp_status status;  /* of the first failure */
    struct mcomp_error *error; /* borrowed */
};

static void fail_for_memory(struct batch_call *call)
{
    if (call->status == MCOMP_OK)
        call->status = error_memory(call->error);
}

static size_t value_bytes(const struct batch_call *call, size_t index)
{
    const struct mcomp_value *value = call->values ? &call->values[index] : NULL;
    return value && value->type != MCOMP_VALUE_INTEGER && value->type != MCOMP_VALUE_REAL ? value->bytes : 0;
}

static bool is_long(const struct batch_call *call, size_t index)
{
    return value_bytes(call, index) > WIRE_BATCH_VALUE_BYTES_MAX;
}

static void remove_first_keys(struct batch_group *group, uint32_t count)
{
    while (count-- > 0)
        group->first = group->call->next[group->first];
}

/* ---- requests ---- */

bool batch_plan(struct op *op, const struct submission *submission)
{
    struct piece *piece = plan_add_piece(op, submission->node);
    if (!piece)
        return false;
    op->batch = submission->batch;
    conn_append(piece->conn, piece);
    return true;
}

/** Sets group->sent to the number of keys for the next request, which is at least 1. Returns an upper bound of the
 *  message's size. */
static size_t select_keys(struct batch_group *group, uint64_t max_message)
{
    const struct batch_call *call = group->call;
    size_t bytes = WIRE_HEADER_BYTES;
    group->sent = 0;
    for (size_t i = group->first; i != NO_KEY && group->sent < WIRE_BATCH_KEYS_MAX && !is_long(call, i);
         i = call->next[i]) {
        size_t item_bytes = WIRE_BATCH_ITEM_OVERHEAD + call->keys[i].bytes + value_bytes(call, i);
        if (group->sent > 0 && (bytes + item_bytes > max_message || bytes + item_bytes > REQUEST_BYTES))
            break;
        bytes += item_bytes;
        group->sent++;
    }
    return bytes;
}

uint8_t *batch_encode(uint8_t *out, struct piece *piece, uint32_t timeout_ms)
{
    struct batch_group *group = piece->op->batch;
    const struct batch_call *call = group->call;
    uint8_t *message = malloc(select_keys(group, piece->conn->max_message));
    if (!message)
        return NULL;
    uint8_t *end = wire_batch_begin(message, &group->part);
    for (size_t i = group->first, left = group->sent; left > 0; i = call->next[i], left--) {
        struct wire_value value;
        if (call->values)
            value = dict_value_to_wire(&call->values[i]);
        end = wire_batch_put_item(end, call->keys[i].data, call->keys[i].bytes, call->values ? &value : NULL);
    }
    piece->behind = message;
    piece->behind_bytes = (uint32_t)(wire_batch_end(end, call->expire_ms) - message);
    piece->owned = true;
    return wire_put_batch_header(out, piece->id, timeout_ms, operations[piece->kind].op_case, piece->behind_bytes);
}

/** Stores the result for the group's first key, and removes that key from the group. */
static void store_value(struct batch_group *group, bool found, const struct wire_value *value)
{
    struct batch_call *call = group->call;
    struct mcomp_value *to = &call->results[group->first];
    if (!found && to->room == 0) /* a missing key needs no buffer */
        *to = (struct mcomp_value){0};
    else if (!dict_copy_value(found ? value : &(struct wire_value){0}, to))
        fail_for_memory(call);
    group->first = call->next[group->first];
}

static bool handle_entries(struct batch_group *group, const uint8_t *at, const uint8_t *end)
{
    struct wire_dict_result entry;
    uint32_t count = 0;
    while (wire_batch_next_entry(&at, end, &entry)) {
        if (count++ == group->sent)
            return false;
        store_value(group, entry.found, &entry.value);
    }
    return at == end && count > 0;
}

bool batch_handle_response(struct piece *piece, const struct wire_response *response)
{
    struct batch_group *group = piece->op->batch;
    if (piece->kind == WIRE_OP_DICT_GET_MANY)
        return response->data && handle_entries(group, response->data, response->data + response->data_bytes);
    const Mcomp__V1__DictBatchResult *result =
        piece->kind == WIRE_OP_DICT_PUT_MANY ? response->full->dict_put_many : response->full->dict_remove_many;
    if (result->done > group->sent || result->found > result->done)
        return false;
    remove_first_keys(group, result->done);
    group->call->found += result->found;
    group->unbatched = result->needs_step || result->done == 0;
    return true;
}

static void on_request_done(void *arg, const struct mcomp_completion *completion)
{
    struct batch_group *group = arg;
    struct batch_call *call = group->call;
    call->is_idle = --call->in_flight == 0;
    if (completion->status == MCOMP_NOT_FOUND) {
        location_mark_stale(&call->dict->location, &group->part, false);
        call->has_moved = true;
    } else if (group->txn && completion->status == MCOMP_OK) {
        remove_first_keys(group, group->sent);
    } else if (group->txn && mcomp_txn_refused(group->txn, NULL) != MCOMP_OK) {
        group->unbatched = group->sent;
    } else if (completion->status != MCOMP_OK && call->status == MCOMP_OK) {
        call->status = completion->status;
        *call->error = *completion->error;
    }
}

/** Returns how many of the group's first keys fit into a transaction, or 0 if none of those has a long value. */
static uint32_t count_txn_keys(const struct batch_group *group, uint64_t max_message)
{
    const struct batch_call *call = group->call;
    uint32_t count = 0;
    bool has_long = false;
    for (size_t i = group->first, bytes = 0; call->values && i != NO_KEY && count < TXN_STEPS_MAX; i = call->next[i]) {
        bytes += call->keys[i].bytes + value_bytes(call, i);
        if (count > 0 && (bytes > TXN_BYTES || bytes > max_message / 2))
            break;
        has_long |= is_long(call, i);
        count++;
    }
    return has_long ? count : 0;
}

static enum mcomp_status submit_txn(struct mcomp_queue *queue, struct batch_group *group, uint32_t timeout_ms)
{
    const struct batch_call *call = group->call;
    enum mcomp_status status = mcomp_txn_begin(queue->grid, &group->txn, call->error);
    for (size_t i = group->first, left = group->sent; left > 0 && status == MCOMP_OK; i = call->next[i], left--)
        status = mcomp_txn_dict_put(group->txn, call->dict, call->keys[i].data, call->keys[i].bytes, call->values[i],
                                    call->expire_ms, MCOMP_PUT_ALWAYS, call->error);
    return status == MCOMP_OK ? mcomp_queue_txn(queue, group->txn, timeout_ms, on_request_done, group, call->error)
                              : status;
}

static enum mcomp_status submit_group(struct mcomp_queue *queue, struct batch_group *group, uint32_t timeout_ms)
{
    const struct batch_call *call = group->call;
    struct submission submission = {
        .kind = call->kind, .node = split_node(&queue->grid->segment, group->part.address), .batch = group};
    const struct conn *conn = conn_get(queue, submission.node);
    group->sent = count_txn_keys(group, conn && conn->state == CONN_READY ? conn->max_message : MESSAGE_BYTES_MIN);
    return group->sent > 0 ? submit_txn(queue, group, timeout_ms)
                           : submit_async(queue, &submission, timeout_ms, on_request_done, group, call->error);
}

/** Sends one request for each group that has keys, and waits for all responses. */
static void exchange(struct batch_call *call)
{
    struct mcomp *grid = call->dict->grid;
    struct mcomp_queue *queue;
    uint32_t timeout_ms = region_io_remaining_ms(call->deadline_ns);
    call->status = pool_acquire(grid, &queue, false, timeout_ms, call->deadline_ns, call->error);
    if (call->status != MCOMP_OK)
        return;
    for (struct batch_group *group = call->groups; group < call->groups + call->group_count && call->status == MCOMP_OK;
         group++) {
        if (group->first == NO_KEY)
            continue;
        call->status = submit_group(queue, group, timeout_ms);
        call->in_flight += call->status == MCOMP_OK;
    }
    call->is_idle = call->in_flight == 0;
    queue_run_until(queue, &call->is_idle);
    pool_release(queue);
    for (struct batch_group *group = call->groups; group < call->groups + call->group_count; group++) {
        mcomp_txn_end(group->txn);
        group->txn = NULL;
    }
}

/* ---- keys that need no batch ---- */

/** Reads the group's keys directly, up to the first that needs the server. The rest go into the request that is then
 *  needed anyway. */
static void read_directly(struct batch_group *group)
{
    const struct batch_call *call = group->call;
    struct direct_entry entry;
    while (group->first != NO_KEY && direct_dict_get(call->dict->grid, &group->part, call->keys[group->first].data,
                                                     call->keys[group->first].bytes, &entry))
        store_value(group, entry.found, &entry.value);
}

/** Changes the group's first key with a step, which also grows a full dictionary. */
static void change_first_key(struct batch_group *group)
{
    struct batch_call *call = group->call;
    const struct mcomp_key *key = &call->keys[group->first];
    uint32_t timeout_ms = region_io_remaining_ms(call->deadline_ns);
    if (call->values) {
        call->status = mcomp_dict_put(call->dict, key->data, key->bytes, call->values[group->first], call->expire_ms,
                                      MCOMP_PUT_ALWAYS, NULL, timeout_ms, call->error);
    } else {
        enum mcomp_status status = mcomp_dict_remove(call->dict, key->data, key->bytes, NULL, timeout_ms, call->error);
        call->found += status == MCOMP_OK;
        call->status = status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
    }
    group->first = call->next[group->first];
    group->unbatched--;
    call->has_moved |= dict_has_moved(call->dict, &group->part);
}

/** Handles the keys at the front of each group that need no batch. Returns true if any keys remain. */
static bool advance_groups(struct batch_call *call)
{
    bool has_keys = false;
    for (struct batch_group *group = call->groups; group < call->groups + call->group_count; group++) {
        if (call->results && call->dict->grid->local && !call->dict->cache)
            read_directly(group);
        while (call->status == MCOMP_OK && group->first != NO_KEY && group->unbatched > 0)
            change_first_key(group);
        has_keys |= group->first != NO_KEY;
    }
    return has_keys;
}

/* ---- grouping ---- */

static uint32_t find_part_index(const struct part_location *parts, uint32_t count, const struct mcomp_key *key)
{
    uint32_t hash = count > 1 ? location_hash_key(key->data, key->bytes) : 0, low = 0, high = count - 1;
    while (low < high) {
        uint32_t middle = (low + high) / 2;
        if (hash > parts[middle].range.last)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/** Replaces call->groups with one group for each current part, and moves the keys of `old` into them. Equal keys stay
 *  in order, since they come from the same group. */
static void group_keys(struct batch_call *call, const struct batch_group *old, uint32_t old_count)
{
    uint32_t count;
    struct part_location *parts = location_copy_parts(&call->dict->location, &count);
    struct batch_group *groups = parts ? malloc(count * sizeof *groups) : NULL;
    if (!groups) {
        free(parts);
        fail_for_memory(call);
        return;
    }
    for (uint32_t i = 0; i < count; i++)
        groups[i] = (struct batch_group){.call = call, .part = parts[i].part, .first = NO_KEY};
    for (const struct batch_group *from = old; from < old + old_count; from++) {
        for (size_t i = from->first, next; i != NO_KEY; i = next) {
            struct batch_group *to = &groups[find_part_index(parts, count, &call->keys[i])];
            next = call->next[i];
            call->next[i] = NO_KEY;
            *(to->first == NO_KEY ? &to->first : &call->next[to->last]) = i;
            to->last = i;
        }
    }
    free(parts);
    free(call->groups);
    call->groups = groups;
    call->group_count = count;
    call->has_moved = false;
}

/* ---- calls ---- */

static enum mcomp_status check_items(const struct batch_call *call, size_t count)
{
    struct err err;
    if (call->dict->grid->strict_values && dict_check_duration("expire_ms", call->expire_ms, &err) != MCOMP_OK)
        return region_set_error(&(struct region_call){.error = call->error}, &err);
    for (size_t i = 0; i < count; i++) {
        enum mcomp_status status = dict_check_key_length(call->keys[i].bytes, &err);
        if (status == MCOMP_OK && call->values) {
            const struct wire_value value = dict_value_to_wire(&call->values[i]);
            status = dict_check_value(call->dict, &value, &err);
        }
        if (status != MCOMP_OK) {
            (void)err_wrap(&err, status, "item %zu", i);
            return region_set_error(&(struct region_call){.error = call->error}, &err);
        }
    }
    return MCOMP_OK;
}

static void run_rounds(struct batch_call *call)
{
    while (call->status == MCOMP_OK && advance_groups(call) && call->status == MCOMP_OK) {
        if (!call->has_moved) {
            exchange(call);
            continue;
        }
        call->status = structure_prepare_retry(call->dict, call->deadline_ns, call->error);
        if (call->status == MCOMP_OK)
            group_keys(call, call->groups, call->group_count);
    }
}

static enum mcomp_status run_batch(struct batch_call call, size_t count, size_t *found, uint32_t timeout_ms,
                                   struct mcomp_error *error)
{
    struct mcomp_error local_error;
    call.error = error ? error : &local_error;
    call.status = check_items(&call, count);
    if (call.status == MCOMP_OK && count > 0) {
        call.deadline_ns = region_io_deadline_ns(call.dict->grid, timeout_ms);
        call.next = reallocarray(NULL, count, sizeof *call.next);
        for (size_t i = 0; call.next && i < count; i++)
            call.next[i] = i + 1 < count ? i + 1 : NO_KEY;
        struct batch_group all = {.first = 0};
        if (call.next)
            group_keys(&call, &all, 1);
        else
            fail_for_memory(&call);
        run_rounds(&call);
        if (call.results && call.groups && structure_lacks_space(call.dict, call.status, timeout_ms)) {
            call.status = MCOMP_OK;
            for (uint32_t i = 0; i < call.group_count; i++) {
                while (call.groups[i].first != NO_KEY)
                    store_value(&call.groups[i], false, NULL);
            }
        }
    }
    free(call.next);
    free(call.groups);
    if (found)
        *found = call.found;
    return call.status;
}

enum mcomp_status mcomp_dict_get_many(struct mcomp_dict *dict, const struct mcomp_key *keys, struct mcomp_value *values,
                                      size_t count, uint32_t timeout_ms, struct mcomp_error *error)
{
    return run_batch((struct batch_call){.dict = dict, .kind = WIRE_OP_DICT_GET_MANY, .keys = keys, .results = values},
                     count, NULL, timeout_ms, error);
}

enum mcomp_status mcomp_dict_put_many(struct mcomp_dict *dict, const struct mcomp_key *keys,
                                      const struct mcomp_value *values, size_t count, uint64_t expire_ms,
                                      uint32_t timeout_ms, struct mcomp_error *error)
{
    const struct batch_call call = {
        .dict = dict, .kind = WIRE_OP_DICT_PUT_MANY, .keys = keys, .values = values, .expire_ms = expire_ms};
    return run_batch(call, count, NULL, timeout_ms, error);
}

enum mcomp_status mcomp_dict_remove_many(struct mcomp_dict *dict, const struct mcomp_key *keys, size_t count,
                                         size_t *removed, uint32_t timeout_ms, struct mcomp_error *error)
{
    return run_batch((struct batch_call){.dict = dict, .kind = WIRE_OP_DICT_REMOVE_MANY, .keys = keys}, count, removed,
                     timeout_ms, error);
}
