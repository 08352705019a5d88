/* SPDX-License-Identifier: Apache-2.0 */
/** The requests DictGetMany, DictPutMany and DictRemoveMany.
 *
 *  A batch that cannot go on after its first key replies with what it has done, and the client sends the rest again. So
 *  only a batch that has changed nothing ever waits, fails or goes to a worker. */
#include "base/clock.h"
#include "base/minmax.h"
#include "base/spin.h"
#include "net/wire/key.h"
#include "server/structures/dict_batch.h"
#include "server/structures/dict_message.h"
#include "server/structures/long_value/long_value.h"
#include "server/structures/long_value/long_value_reply.h"

#define GET_REPLY_BYTES (32u << 10) /* Initial size of the reply buffer on a worker. */
/* A worker starts a get over unless this much is done. Then another round trip is cheaper. */
#define RESTART_BYTES_MAX (512u << 10)
#define INLINE_CHANGES_MAX 256u /* Longer batches go to a worker, because each change may have to rewrite a block. */

/* ---- validation ---- */

static enum mcomp_status check_batch(const struct node *node, const Mcomp__V1__Part *part, size_t count,
                                     struct err *err)
{
    enum mcomp_status code = dict_check_part(node, part, err);
    if (code == MCOMP_OK && (count == 0 || count > WIRE_BATCH_KEYS_MAX))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%zu keys: a batch takes 1 to %u", count, WIRE_BATCH_KEYS_MAX);
    return code;
}

static enum mcomp_status check_keys(const struct node *node, const Mcomp__V1__Part *part,
                                    const ProtobufCBinaryData *keys, size_t count, struct err *err)
{
    enum mcomp_status code = check_batch(node, part, count, err);
    for (size_t i = 0; code == MCOMP_OK && i < count; i++)
        if (dict_check_key(&keys[i], err) != MCOMP_OK)
            return err_wrap(err, err->code, "key %zu", i);
    return code;
}

enum mcomp_status check_dict_get_many(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__DictGetMany *get = request->full->dict_get_many;
    return check_keys(node, get->part, get->keys, get->n_keys, err);
}

enum mcomp_status check_dict_remove_many(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__DictRemoveMany *remove = request->full->dict_remove_many;
    return check_keys(node, remove->part, remove->keys, remove->n_keys, err);
}

enum mcomp_status check_dict_put_many(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__DictPutMany *put = request->full->dict_put_many;
    struct dict_step step;
    enum mcomp_status code = check_batch(node, put->part, put->n_items, err);
    for (size_t i = 0; code == MCOMP_OK && i < put->n_items; i++) {
        if (dict_check_key(&put->items[i]->key, err) != MCOMP_OK ||
            dict_parse_value(put->items[i]->value, DICT_LONG_BYTES_MAX, &step.value, err) != MCOMP_OK ||
            (step.value.bytes > DICT_VALUE_BYTES_MAX && long_value_check_new(node, step.value.bytes, err) != MCOMP_OK))
            return err_wrap(err, err->code, "item %zu", i);
    }
    return code == MCOMP_OK ? dict_parse_expiry(put->expire_ms, &step, err) : code;
}

/* ---- what all batches share ---- */

static size_t count_keys(const struct wire_request *request)
{
    const Mcomp__V1__Request *full = request->full;
    return request->op == WIRE_OP_DICT_PUT_MANY   ? full->dict_put_many->n_items
           : request->op == WIRE_OP_DICT_GET_MANY ? full->dict_get_many->n_keys
                                                  : full->dict_remove_many->n_keys;
}

static const ProtobufCBinaryData *key_at(const struct wire_request *request, size_t index)
{
    const Mcomp__V1__Request *full = request->full;
    return request->op == WIRE_OP_DICT_PUT_MANY   ? &full->dict_put_many->items[index]->key
           : request->op == WIRE_OP_DICT_GET_MANY ? &full->dict_get_many->keys[index]
                                                  : &full->dict_remove_many->keys[index];
}

/** A batch and the keys that were prefetched last. */
struct batch_cursor {
    struct dict_batch batch;
    const struct wire_request *request;
    size_t count;
    struct dict_batch_key window[DICT_BATCH_WINDOW];
};

static enum segment_outcome begin_batch(struct batch_cursor *cursor, const struct executor *executor,
                                        const struct wire_request *request, const Mcomp__V1__Part *part,
                                        struct err *err)
{
    const struct structure_ref structure = structure_ref_from_part(executor->node, part);
    cursor->request = request;
    cursor->count = count_keys(request);
    return dict_batch_begin(&cursor->batch, executor, &structure, err);
}

/** Returns the key with this index. Call it with the indexes in order. */
static inline const struct dict_batch_key *next_key(struct batch_cursor *cursor, size_t index)
{
    if (index % DICT_BATCH_WINDOW == 0) {
        uint32_t count = (uint32_t)MIN(cursor->count - index, DICT_BATCH_WINDOW);
        for (uint32_t i = 0; i < count; i++) {
            const ProtobufCBinaryData *key = key_at(cursor->request, index + i);
            cursor->window[i] = (struct dict_batch_key){.data = key->data, .bytes = (uint32_t)key->len};
        }
        dict_batch_prefetch(&cursor->batch, cursor->window, count, cursor->request->op != WIRE_OP_DICT_GET_MANY);
    }
    return &cursor->window[index % DICT_BATCH_WINDOW];
}

/* ---- DictGetMany ---- */

uint64_t dict_get_many_reply_size(const struct wire_request *request UNUSED)
{
    return GET_REPLY_BYTES;
}

/** The reply to a DictGetMany. It starts at reply->at. */
struct get_reply {
    struct reply *reply;
    size_t bytes; /* Length so far. */
    size_t entries;
    bool is_full;      /* The last key was left out, because the reply would have exceeded max_message. */
    uint64_t position; /* Journal position of the last change to anything that was read. */
};

/** Makes space in the reply for a value of this length, or sets is_full. The first entry always fits. Returns BUSY if
 *  that needs a worker. */
static inline enum segment_outcome reserve_entry(const struct executor *executor, struct get_reply *out,
                                                 uint32_t value_bytes, struct err *err)
{
    uint64_t needed = out->bytes + WIRE_ENTRY_EXTRA_BYTES + value_bytes + WIRE_HEADER_BYTES,
             limit = executor->node->max_message;
    out->is_full = needed > limit && out->entries > 0;
    if (out->is_full || needed <= (uint64_t)(out->reply->limit - out->reply->at))
        return SEGMENT_DONE;
    uint64_t doubled = MIN(2 * out->bytes, limit);
    return long_reply_reserve_values(executor, out->reply, executor->may_sleep && doubled > needed ? doubled : needed,
                                     err);
}

/** Appends an entry with a long value and sets *end, unless the reply is full. If the entry changes meanwhile, loads
 *  its new state into *value and *found instead. */
static __attribute__((noinline)) enum segment_outcome get_long_value(const struct dict_batch *batch,
                                                                     const struct dict_batch_key *key,
                                                                     struct get_reply *out,
                                                                     struct dictionary_value *value, bool *found,
                                                                     uint8_t **end, struct err *err)
{
    const struct executor *executor = batch->executor;
    const struct dict_long_ref ref = long_value_ref(&value->entry.value);
    if (long_value_check(executor->node, &ref, err) != MCOMP_OK)
        return SEGMENT_UNDONE;
    if (!executor->may_sleep && out->bytes + ref.bytes > INLINE_VALUES_FACTOR * executor->node->inline_max)
        return SEGMENT_BUSY;
    enum segment_outcome outcome = reserve_entry(executor, out, ref.bytes, err);
    if (outcome != SEGMENT_DONE || out->is_full)
        return outcome;
    *end = long_value_put_entry(executor, &batch->structure, key->data, key->bytes, value, out->reply->at + out->bytes);
    return *end ? SEGMENT_DONE
                : long_value_fetch(executor, &batch->structure, key->data, key->bytes, value, found, err);
}

static inline uint8_t *put_entry(uint8_t *out, const struct dictionary_value *value)
{
    const struct dict_entry *entry = &value->entry;
    struct wire_dict_entry found = {(enum wire_value_type)entry->value.type, entry->value.bytes, entry->value.data,
                                    entry->version, dict_entry_left_ms(entry, value->time.now_us)};
    uint8_t until_us[DICT_NUMBER_BYTES];
    if (entry->value.type == DICT_LIMIT) { /* Clients get a limiter's time by the wall clock. */
        le64_put(until_us, le64_get(entry->value.data) + (uint64_t)value->time.wall_offset_us);
        found.data = until_us;
    }
    return wire_put_batch_entry(out, &found);
}
_Static_assert((int)WIRE_VALUE_LIMITED_UNTIL == (int)DICT_LIMIT,
               "types have the same numbers in messages and in memory");

/** Appends a key's entry to the reply, or sets is_full. */
static enum segment_outcome add_entry(struct dict_batch *batch, const struct dict_batch_key *key, struct get_reply *out,
                                      struct err *err)
{
    struct dictionary_value value;
    uint8_t *end = NULL;
    bool found;
    enum segment_outcome outcome = dict_batch_get(batch, key, &value, &found, err);
    if (outcome == SEGMENT_DONE && found && dict_value_is_long(&value.entry.value))
        outcome = get_long_value(batch, key, out, &value, &found, &end, err);
    if (outcome == SEGMENT_DONE && !out->is_full && !end)
        outcome = reserve_entry(batch->executor, out, found ? value.entry.value.bytes : 0, err);
    if (outcome != SEGMENT_DONE || out->is_full)
        return outcome;
    uint8_t *at = out->reply->at + out->bytes;
    out->bytes += (size_t)((end ? end : found ? put_entry(at, &value) : wire_put_batch_entry(at, NULL)) - at);
    out->entries++;
    out->position = MAX(value.position, out->position);
    return SEGMENT_DONE;
}

enum execute_result run_dict_get_many(const struct executor *executor, const struct wire_request *request,
                                      struct reply *reply)
{
    struct get_reply out = {.reply = reply, .bytes = (size_t)(wire_begin_get_many(reply->at, request->id) - reply->at)};
    struct batch_cursor cursor;
    struct err err;
    enum segment_outcome outcome = begin_batch(&cursor, executor, request, request->full->dict_get_many->part, &err);
    while (outcome == SEGMENT_DONE && !out.is_full && out.entries < cursor.count)
        outcome = add_entry(&cursor.batch, next_key(&cursor, out.entries), &out, &err);
    if (out.entries == 0 || (outcome == SEGMENT_BUSY && out.bytes < RESTART_BYTES_MAX))
        return dict_reply_not_executed(executor->node, request, reply, outcome, &err);
    uint8_t *end = wire_end_get_many(reply->at, request->id, reply->at + out.bytes);
    reply->position = out.position;
    stat_add(&reply->caller->traffic->count[TRAFFIC_READ_BYTES], (uint64_t)(end - reply->at));
    return reply_end(reply, end);
}

/* ---- DictPutMany and DictRemoveMany ---- */

uint64_t dict_put_many_payload_size(const struct wire_request *request)
{
    const Mcomp__V1__DictPutMany *put = request->full->dict_put_many;
    uint64_t bytes = 0;
    for (size_t i = 0; i < put->n_items; i++)
        bytes += put->items[i]->key.len + dict_value_from_message(put->items[i]->value).bytes;
    return bytes;
}

uint64_t dict_remove_many_payload_size(const struct wire_request *request)
{
    return request->full->dict_remove_many->n_keys * sizeof(uint64_t); /* the same as for that many steps */
}

/** Repeats a change that found its block busy, for a short time. Other threads hold a block only briefly, and stopping
 *  the batch costs a round trip. */
static __attribute__((noinline)) enum segment_outcome retry_change(struct dict_batch *batch,
                                                                   const struct dict_step *step, bool *found,
                                                                   struct err *err)
{
    enum segment_outcome outcome = SEGMENT_BUSY;
    for (uint64_t until_ns = clock_mono_ns() + SPIN_NS; outcome == SEGMENT_BUSY && clock_mono_ns() < until_ns;)
        outcome = dict_batch_change(batch, step, found, err);
    return outcome;
}

/** Returns true if a batch must stop, because it has used more slots than pacing has estimated. The client then sends
 *  the remaining keys again. */
static bool exceeds_budget(const struct node *node, const struct reply *reply)
{
    return pacing_round(node) && !(reply->grow && reply->retained->paced.is_overdue) && pacing_is_overdrawn(node);
}

enum execute_result run_dict_change_many(const struct executor *executor, const struct wire_request *request,
                                         struct reply *reply)
{
    const Mcomp__V1__DictPutMany *put = request->op == WIRE_OP_DICT_PUT_MANY ? request->full->dict_put_many : NULL;
    struct dict_step step = {.kind = put ? DICT_PUT : DICT_REMOVE, .expire_ms = put ? put->expire_ms : 0};
    Mcomp__V1__DictBatchResult result = MCOMP__V1__DICT_BATCH_RESULT__INIT;
    struct batch_cursor cursor;
    struct err err;
    if (!executor->may_sleep && count_keys(request) > INLINE_CHANGES_MAX)
        return EXECUTED_WORKER;
    enum segment_outcome outcome =
        begin_batch(&cursor, executor, request, put ? put->part : request->full->dict_remove_many->part, &err);
    while (outcome == SEGMENT_DONE && result.done < cursor.count) {
        if (result.done % DICT_BATCH_WINDOW == 0 && result.done > 0 && exceeds_budget(executor->node, reply))
            break;
        const struct dict_batch_key *key = next_key(&cursor, result.done);
        bool found;
        step.key = key->data;
        step.key_bytes = key->bytes;
        step.hash = key->hash;
        if (put)
            step.value = dict_value_from_message(put->items[result.done]->value);
        outcome = dict_batch_change(&cursor.batch, &step, &found, &err);
        if (outcome == SEGMENT_BUSY && result.done > 0)
            outcome = retry_change(&cursor.batch, &step, &found, &err);
        result.done += outcome == SEGMENT_DONE;
        result.found += outcome == SEGMENT_DONE && found;
    }
    /* A step can wait for the migration, and report that the part is full. */
    result.needs_step = outcome == SEGMENT_MIGRATING;
    if (result.done == 0 && !result.needs_step)
        return dict_reply_not_executed(executor->node, request, reply, outcome, &err);
    return reply_put(request, reply,
                     put ? MCOMP__V1__RESPONSE__RESULT_DICT_PUT_MANY : MCOMP__V1__RESPONSE__RESULT_DICT_REMOVE_MANY,
                     &result);
}
