/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/dict_fast_path.h"

#include <stdatomic.h>
#include <string.h>

#include "base/le.h"
#include "server/names/name_rights.h"
#include "server/journal/writer.h"
#include "server/names/directory_guard.h"
#include "server/structures/dict_lookup.h"
#include "server/structures/event_log.h"
#include "server/structures/structure_clock.h"
#include "server/structures/structure_table.h"
#include "storage/segment/txn/fast_step.h"

#define REPLY_BYTES_MAX (WIRE_HEADER_BYTES + DICT_VALUE_BYTES_MAX)

_Static_assert((int)WIRE_VALUE_DATA == (int)DICT_DATA && (int)WIRE_VALUE_TEXT == (int)DICT_TEXT && (int)WIRE_VALUE_INTEGER == (int)DICT_INTEGER &&
                   (int)WIRE_VALUE_REAL == (int)DICT_REAL && (int)WIRE_VALUE_JSON == (int)DICT_JSON && (int)WIRE_STEP_PUT == (int)DICT_PUT &&
                   (int)WIRE_STEP_ADD == (int)DICT_ADD && (int)WIRE_STEP_APPEND == (int)DICT_APPEND,
               "types and steps have the same numbers in messages and in memory");

/** A dictionary or log, with its header as read at the start of the batch. */
struct batch_target {
    struct structure_ref structure;
    struct dict dict;
    struct segment_glance seq_check; /* Sequence numbers that validate the optimistic read of the header. */
    const uint8_t *region;           /* The region's bytes in the segment. */
    bool may_read, may_write;        /* The client's rights. Both are false if the header could not be read. */
};

/** Location of one request's key. */
struct key_location {
    uint64_t hash;
    const uint8_t *block;            /* NULL if the lookup failed. */
    uint64_t offset;                 /* Offset of the block in the segment. */
    uint64_t slot_offset;            /* Offset of the key's hash table slot in the segment. Not set for a log. */
    const uint8_t *region;
    uint32_t generation;             /* The dictionary's generation. */
    struct segment_glance seq_check; /* Sequence numbers that validate the optimistic read of the header and the hash table slot. */
};

struct batch {
    const struct executor *executor;
    const struct caller *caller;
    struct structure_time time;     /* Latest clock reading. It is later than any reply the client saw before it sent this batch. */
    const uint8_t *time_region;     /* The region whose clock was read, or NULL. */
    uint32_t session;               /* Session whose activity was last recorded, or UINT32_MAX. */
    uint32_t gets, changes;         /* Number of requests executed. */
    uint64_t read_bytes, written_bytes;
    struct dict_read_bitmap *reads; /* The node's read bitmaps, or NULL if no request is for a cache. */
    struct batch_target target;
};

/* ---- lookup and prefetch ---- */

/** Loads the header and the client's rights for a request's region. Most requests in a batch use the same region. */
static __attribute__((noinline)) void load_structure(struct batch *batch, const struct wire_part *part, enum dictionary_kind kind)
{
    const struct node *node = batch->executor->node;
    struct batch_target *target = &batch->target;
    const struct rights *rights = batch->caller->rights;
    uint8_t header[DICT_HEADER_BYTES];
    struct err err;
    *target = (struct batch_target){.structure = {part->address - node->base, part->length, part->id, kind}};
    if (target->structure.offset >= node->size || part->length > node->size - target->structure.offset || part->length < DICT_CLOCK_END ||
        node->max_message < DICTIONARY_MESSAGE_BYTES_MIN)
        return;
    if (rights && directory_guard_is_near(node, part->address + part->length) && directory_guard_applies(node, batch->caller))
        return;
    const uint8_t *bytes = segment_look(node->segment, &target->seq_check, target->structure.offset, DICT_CLOCK_END);
    if (!bytes)
        return;
    memcpy(header, bytes, sizeof header);
    if (!segment_stood_still(node->segment, &target->seq_check) || dict_lookup_parse_header(&target->structure, header, &target->dict, &err) != MCOMP_OK)
        return;
    target->region = bytes;
    if (target->dict.cache)
        batch->reads = node->cache_reads;
    uint64_t from = part->address, to = from + part->length;
    const struct name_access access = batch->caller->has_patterns ? name_rights_get_access(node, batch->caller, from) : (struct name_access){0};
    target->may_read = !rights || name_access_covers(&access, false, from, to) || rights_cover_range(rights, false, from, to);
    if (!target->may_read)
        return;
    target->may_write = !rights || name_access_covers(&access, true, from, to) || rights_cover_range(rights, true, from, to);
    bool is_longest = structure_table_register(node->structures, target->dict.id, target->structure.offset, target->structure.length);
    target->may_write &= !dict_is_sealed(header);
    target->may_write &= (target->structure.offset + target->dict.first) % DICT_BLOCK_BYTES == 0; /* A damaged header can make a block span two stripes. */
    target->may_write &= is_longest || kind != DICTIONARY_LOG; /* If the log has grown, the general path reports that. */
}

/** Locates a log's current block, as given by its header. */
static void locate_log_block(const struct batch *batch, struct key_location *location)
{
    const struct batch_target *target = &batch->target;
    uint64_t block = dict_block_offset(&target->dict, target->dict.current);
    location->seq_check = target->seq_check;
    location->offset = target->structure.offset + block;
    location->block = target->region + block;
}

/** Finds the block of a key, and prefetches the head of its chain. */
static void locate_key(struct batch *batch, const struct wire_key_request *key, struct key_location *location)
{
    const struct segment *segment = batch->executor->node->segment;
    struct batch_target *target = &batch->target;
    const struct dict *dict = &target->dict;
    enum dictionary_kind kind = key->kind == WIRE_STEP_APPEND ? DICTIONARY_LOG : DICTIONARY_PLAIN;
    location->block = NULL;
    if (target->structure.offset != key->part.address - batch->executor->node->base || target->structure.id != key->part.id ||
        target->structure.length != key->part.length || target->structure.kind != kind)
        load_structure(batch, &key->part, kind);
    location->region = target->region;
    if (kind == DICTIONARY_LOG && target->may_write)
        locate_log_block(batch, location);
    if (kind == DICTIONARY_LOG)
        return;
    if (!(key->kind == WIRE_STEP_GET ? target->may_read : target->may_write) || key->key_bytes - 1 >= DICT_KEY_BYTES_MAX)
        return;
    location->hash = dict_hash(dict, key->key, key->key_bytes);
    location->generation = dict->generation;
    location->seq_check = target->seq_check;
    uint32_t slot = dict_slot(dict, location->hash);
    uint64_t word = location->slot_offset = target->structure.offset + dict_slot_offset(slot);
    if (word / DICT_BLOCK_BYTES != target->structure.offset / DICT_BLOCK_BYTES && !segment_look(segment, &location->seq_check, word, DICT_WORD_BYTES))
        return;
    uint32_t block = dict_block_of_slot(dict, slot, le32_get(target->region + dict_slot_offset(slot)));
    atomic_signal_fence(memory_order_seq_cst); /* The table slot may change, so the compiler must not load it again. */
    if (block >= dict->used)
        return;
    location->offset = target->structure.offset + dict_block_offset(dict, block);
    location->block = target->region + dict_block_offset(dict, block);
    if (key->kind == WIRE_STEP_GET)
        segment_prefetch(segment, location->offset);
    else
        segment_prefetch_write(segment, location->offset);
    dict_prefetch_chain(location->block, location->hash);
}

/** Locates and prefetches the keys of the leading requests that have one. Returns the number of these requests. */
static unsigned prefetch_batch(struct batch *batch, const struct request *requests, const struct wire_key_request *keys, unsigned count,
                               struct key_location *locations)
{
    unsigned found = 0;
    for (; found < count && requests[found].has_key; found++)
        locate_key(batch, &keys[found], &locations[found]);
    for (unsigned i = 0; i < found; i++)
        if (locations[i].block && keys[i].kind != WIRE_STEP_APPEND)
            dict_prefetch_entry(locations[i].block, locations[i].hash);
    return found;
}

/* ---- execution: a function that returns false has done nothing, and leaves the request to execute() ---- */

static __attribute__((noinline)) bool load_clock(struct batch *batch, const struct wire_key_request *key, const struct key_location *location)
{
    struct dict_clock clock;
    if (key->kind == WIRE_STEP_APPEND) {
        batch->time = (struct structure_time){.now_us = system_wall_us()};
    } else {
        memcpy(&clock, location->region + DICT_CLOCK_AT, sizeof clock);
        if (!segment_stood_still(batch->executor->node->segment, &location->seq_check))
            return false;
        batch->time = structure_time_of(&clock);
    }
    batch->time_region = location->region;
    return true;
}

/** Sets batch->time to the time of the key's dictionary, or to the wall-clock time for a log. Returns false if the clock was being saved. */
static inline bool read_clock(struct batch *batch, const struct wire_key_request *key, const struct key_location *location)
{
    return batch->time_region == location->region || load_clock(batch, key, location);
}

static bool execute_get(struct batch *batch, const struct request *request, const struct wire_key_request *key, struct key_location *location, uint8_t **out)
{
    const struct segment *segment = batch->executor->node->segment;
    struct dict_entry entry;
    struct wire_dict_entry found;
    if (!segment_look(segment, &location->seq_check, location->offset, DICT_BLOCK_BYTES))
        return false;
    enum dict_status status = dict_get(location->block, location->generation, location->hash, key->key, key->key_bytes, 0, &entry);
    if (status == DICT_DAMAGED || (status == DICT_DONE && entry.value.type >= DICT_LIMIT)) /* Rate limiters and long values need the general path. */
        return false;
    if (status == DICT_DONE)
        found = (struct wire_dict_entry){(enum wire_value_type)entry.value.type, entry.value.bytes, entry.value.data, entry.version, 0};
    if (status == DICT_DONE && entry.expiry_ms) { /* Most entries never expire, and need no clock. */
        if (!read_clock(batch, key, location))
            return false;
        uint64_t now_ms = batch->time.now_us / 1000;
        found.left_ms = entry.expiry_ms - now_ms;
        status = entry.expiry_ms > now_ms ? DICT_DONE : DICT_REFUSED;
    }
    uint8_t *end = wire_put_get_response(*out, request->body, key->id_bytes, status == DICT_DONE ? &found : NULL);
    if (!segment_stood_still(segment, &location->seq_check))
        return false;
    if (__builtin_expect(batch->reads && status == DICT_DONE, 0)) /* Marking an entry that is not in a cache is harmless. */
        dict_reads_mark(&batch->reads[location->offset / DICT_BLOCK_BYTES], location->block, entry.key);
    batch->gets++;
    batch->read_bytes += (uint64_t)(end - *out);
    *out = end;
    return true;
}

/** Evaluates a put or add, stores the changes and records the result. The block must be locked. */
static bool execute_change(const struct batch *batch, const struct fast_step *change, const struct wire_key_request *key, const struct key_location *location,
                           uint8_t *record)
{
    const struct dict_step step = {.kind = (enum dict_step_kind)key->kind, .key = key->key, .key_bytes = key->key_bytes, .hash = location->hash,
                                   .value = {(enum dict_type)key->value_type, key->value_bytes, key->value}, .expire_ms = key->expire_ms};
    struct step_store stores[FAST_STORES_MAX];
    struct dict_change changes;
    struct dict_step_result answer;
    if (!segment_stood_still(change->segment, &location->seq_check) || /* The key may have moved to another block. */
        dict_eval_step(location->block, location->generation, &step, batch->time.now_us, &changes, &answer) != DICT_DONE || answer.released.id)
        return false;
    for (uint32_t i = 0; i < changes.store_count; i++)
        stores[i] = (struct step_store){location->offset + changes.store[i].at, changes.store[i].bytes, changes.store[i].data};
    wire_put_key_record(record, answer.found, answer.version, (enum wire_value_type)answer.value.type, answer.has_value ? answer.value.data : NULL);
    fast_step_commit(change, &key->lane, stores, changes.store_count, record);
    return true;
}
_Static_assert(DICT_STORES_MAX <= FAST_STORES_MAX && WIRE_KEY_RECORD_BYTES == FAST_REPLY_BYTES, "all of it fits");

static bool execute_append(const struct batch *batch, const struct fast_step *change, const struct wire_key_request *key, const struct key_location *location,
                           uint8_t *record)
{
    const struct dict_value value = {(enum dict_type)key->value_type, key->value_bytes, key->value};
    struct step_store stores[FAST_STORES_MAX];
    struct events_change changes;
    if (!segment_stood_still(change->segment, &location->seq_check) || /* The log may have advanced to another block. */
        events_append(location->block, &value, batch->time.now_us / 1000, &changes) != DICT_DONE)
        return false;
    uint32_t count = 0;
    for (; count < EVENTS_STORES && changes.store[count].bytes > 0; count++)
        stores[count] = (struct step_store){location->offset + changes.store[count].at, changes.store[count].bytes, changes.store[count].data};
    wire_put_append_record(record, changes.number);
    fast_step_commit(change, &key->lane, stores, count, record);
    return true;
}
_Static_assert(EVENTS_STORES <= FAST_STORES_MAX, "all of it fits");

static bool change_in_session(struct batch *batch, const struct wire_key_request *key, const struct key_location *location, uint8_t *record)
{
    const struct executor *executor = batch->executor;
    struct txn_sessions *sessions = executor->node->sessions;
    struct fast_step fast_step;
    if (!txn_sessions_starts_new(sessions, &key->lane, batch->caller->owner) ||
        !fast_step_begin(&fast_step, executor->node->segment, executor->writer, location->offset))
        return false;
    bool done = (key->kind == WIRE_STEP_APPEND ? execute_append : execute_change)(batch, &fast_step, key, location, record);
    fast_step_end(&fast_step);
    if (done && batch->session != key->lane.session)
        txn_sessions_touch(sessions, batch->session = key->lane.session, batch->caller->connection, true);
    return done;
}

static bool put_add_or_append(struct batch *batch, const struct request *request, const struct wire_key_request *key, struct key_location *location,
                              uint8_t **out)
{
    struct segment *segment = batch->executor->node->segment;
    uint8_t record[WIRE_KEY_RECORD_BYTES];
    if (!read_clock(batch, key, location) || (key->expire_ms != 0 && batch->time.is_stale))
        return false;
    if (key->value_bytes > DICT_VALUE_BYTES_MAX || key->expire_ms > DICT_EXPIRE_MS_MAX ||
        !txn_sessions_has_session(batch->executor->node->sessions, key->lane.session) || !segment_session_lock_try(segment, key->lane.session))
        return false;
    bool done = change_in_session(batch, key, location, record);
    segment_session_unlock(segment, key->lane.session);
    if (!done)
        return false;
    batch->changes++;
    batch->written_bytes += key->kind == WIRE_STEP_PUT ? key->key_bytes + key->value_bytes : key->value_bytes;
    *out = wire_put_step_response(*out, request->body, key->id_bytes, record);
    return true;
}

/** Updates the same statistics as execute(). */
static void update_stats(const struct batch *batch)
{
    const struct executor *executor = batch->executor;
    struct traffic *traffic = batch->caller->traffic;
    if (batch->gets > 0) {
        stats_count_many(executor->stats, WIRE_OP_DICT_GET, batch->gets, 0);
        traffic_count(traffic, TRAFFIC_READS, batch->gets, batch->read_bytes);
    }
    if (batch->changes > 0) {
        stats_count_many(executor->stats, WIRE_OP_EXECUTE_STEPS, batch->changes, batch->written_bytes);
        traffic_count(traffic, TRAFFIC_WRITES, batch->changes, batch->written_bytes);
        txn_sessions_count_committed(executor->node->sessions, executor->writer, batch->changes);
    }
}

/** Returns the number of leading requests that may run on a node with a journal: the gets, unless the journal is failing. */
static unsigned count_journaled_requests(const struct node *node, const struct wire_key_request *keys, unsigned count)
{
    unsigned gets = 0;
    while (gets < count && keys[gets].kind == WIRE_STEP_GET)
        gets++;
    return gets > 0 && journal_writer_refuses_changes(node->journal) ? 0 : gets;
}

/** Returns the journal position of the last change to the headers, slots and blocks that `count` gets have read. Call it after the gets. */
static __attribute__((noinline)) uint64_t journal_position(const struct node *node, const struct wire_key_request *keys, const struct key_location *locations,
                                                           unsigned count)
{
    uint64_t position = 0;
    for (unsigned i = 0; i < count; i++) {
        uint64_t seen = dict_lookup_journal_position(node->segment, keys[i].part.address - node->base, locations[i].slot_offset, locations[i].offset);
        position = seen > position ? seen : position;
    }
    return position;
}

unsigned dict_fast_path_execute(const struct executor *executor, const struct request *requests, const struct wire_key_request *keys, unsigned count,
                                struct reply *reply)
{
    const struct node *node = executor->node;
    struct batch batch = {.executor = executor, .caller = reply->caller, .session = UINT32_MAX};
    struct key_location locations[DICT_FAST_PATH_MAX];
    uint32_t ticket = restore_gate_enter(node->gate, executor->writer);
    if (!ticket)
        return 0;
    MC_ASSERT(count <= DICT_FAST_PATH_MAX);
    count = prefetch_batch(&batch, requests, keys, count, locations);
    if (node->oplog) /* With an operation log, the fast path only prefetches. */
        count = 0;
    else if (node->journal)
        count = count_journaled_requests(node, keys, count);
    uint8_t *out = reply->at;
    unsigned done = 0;
    for (; done < count && locations[done].block && (size_t)(reply->limit - out) >= REPLY_BYTES_MAX; done++) {
        bool gets = keys[done].kind == WIRE_STEP_GET;
        if (!(gets ? execute_get : put_add_or_append)(&batch, &requests[done], &keys[done], &locations[done], &out))
            break;
    }
    reply->at = out;
    reply->position = node->journal && done > 0 ? journal_position(node, keys, locations, done) : UINT64_MAX;
    restore_gate_leave(node->gate, executor->writer, ticket);
    update_stats(&batch);
    return done;
}
