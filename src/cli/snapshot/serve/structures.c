/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/serve/structures.h"

#include <inttypes.h>
#include <string.h>

#include "core/structures/dict_clock.h"
#include "core/structures/dict_long.h"
#include "core/structures/event_log.h"
#include "core/structures/jobs.h"

#define SCAN_BYTES (256u << 10) /* of values in an answer, but for the last one */
#define READ_ENTRIES 4096u
#define US_PER_MS 1000u

static const char no_memory[] = "out of memory";

/** A structure in a region. */
struct place {
    const struct past *past;
    uint64_t address;
    struct dict dict;
    struct dict_clock clock; /* Not of a log. */
    uint64_t now_us;         /* The time of the snapshot by that clock. */
};

/* ---- reading ---- */

enum mcomp_status past_read_snapshot(void *reader, uint64_t address, uint64_t length, void *bytes, struct err *err)
{
    return snapshot_reader_read(reader, address, length, bytes, err);
}

static enum mcomp_status read_bytes(const struct past *past, uint64_t address, uint64_t length, void *bytes)
{
    return past->read(past->source, address, length, bytes, past->err);
}

static void *get_memory(const struct past *past, size_t bytes)
{
    void *memory = arena_alloc(past->arena, bytes);
    if (!memory)
        (void)err_set(past->err, MCOMP_RESOURCE_EXHAUSTED, no_memory);
    return memory;
}

static bool say_damaged(const struct place *place, uint32_t block)
{
    (void)err_set(place->past->err, MCOMP_DATA_LOSS, "the block at 0x%" PRIx64 " was damaged when the snapshot was taken",
                  place->address + dict_block_at(&place->dict, block));
    return false;
}

enum kind { ANY, DICTIONARY, QUEUE, LOG };

static bool open_place(const struct past *past, const Mcomp__V1__Part *part, enum kind kind, struct place *place)
{
    uint8_t head[DICT_CLOCK_END];
    if (!part || part->length < sizeof head) {
        (void)err_set(past->err, MCOMP_INVALID_ARGUMENT, "the request has no part: it names the region of the dictionary, queue or log");
        return false;
    }
    *place = (struct place){.past = past, .address = part->address};
    if (read_bytes(past, part->address, sizeof head, head) != MCOMP_OK ||
        dict_read_head(head, part->length, &place->dict, past->err) != MCOMP_OK)
        return false;
    memcpy(&place->clock, head + DICT_CLOCK_AT, sizeof place->clock);
    place->now_us = dict_clock_read(&place->clock, &(struct system_time){.wall_us = past->now_us});
    const struct dict *dict = &place->dict;
    enum kind found = dict->attempts ? QUEUE : dict->is_log ? LOG : DICTIONARY;
    if (part->id && part->id != dict->id)
        (void)err_set(past->err, MCOMP_NOT_FOUND, "another dictionary, queue or log was there: look its name up, and open it again");
    else if (kind != ANY && kind != found)
        (void)err_set(past->err, MCOMP_FAILED_PRECONDITION, "this is a %s", found == QUEUE ? "queue of jobs" : found == LOG ? "log" : "dictionary");
    else
        return true;
    return false;
}

static uint8_t *read_block(const struct place *place, uint32_t block)
{
    uint8_t *bytes = get_memory(place->past, DICT_BLOCK_BYTES);
    uint64_t address = place->address + dict_block_at(&place->dict, block);
    return bytes && read_bytes(place->past, address, DICT_BLOCK_BYTES, bytes) == MCOMP_OK ? bytes : NULL;
}

/** The block with the entries of a hash. */
static uint8_t *read_block_of(const struct place *place, uint64_t hash)
{
    uint32_t slot = dict_slot(&place->dict, hash), word;
    if (read_bytes(place->past, place->address + dict_slot_at(slot), sizeof word, &word) != MCOMP_OK)
        return NULL;
    uint32_t block = dict_block_of(&place->dict, slot, word);
    if (block < place->dict.used)
        return read_block(place, block);
    (void)say_damaged(place, 0);
    return NULL;
}

/* ---- values ---- */

/** Put a long value, whose pieces are elsewhere, in place of its name. */
static bool make_whole(const struct place *place, const struct dict_entry *entry, struct dict_value *value)
{
    struct dict_long named;
    *value = entry->value;
    if (!dict_is_long(value))
        return true;
    uint32_t before = value->bytes - (uint32_t)sizeof named;
    memcpy(&named, value->data + before, sizeof named);
    uint8_t *bytes = named.bytes <= DICT_LONG_BYTES_MAX ? get_memory(place->past, before + named.bytes) : NULL;
    if (!bytes)
        return named.bytes <= DICT_LONG_BYTES_MAX ? false : say_damaged(place, 0);
    memcpy(bytes, value->data, before);
    const uint64_t owner = dict_hash(&place->dict, entry->key, entry->key_bytes);
    for (uint32_t i = 0; i < dict_piece_count(named.bytes); i++) {
        const struct dict_piece piece = {.id = named.id, .owner = owner, .number = i};
        const uint64_t hash = dict_piece_hash(&place->dict, &piece);
        const uint8_t *block = read_block_of(place, hash);
        struct dict_value part;
        if (!block)
            return false;
        if (dict_get_piece(block, hash, &piece, &part) != DICT_DONE || part.bytes != dict_piece_bytes(named.bytes, i))
            return say_damaged(place, 0);
        memcpy(bytes + before + (size_t)i * DICT_PIECE_BYTES, part.data, part.bytes);
    }
    *value = (struct dict_value){(enum dict_type)(value->type & ~DICT_LONG), before + named.bytes, bytes};
    return true;
}

bool past_value(const struct past *past, uint64_t address, const struct dict *dict, const struct dict_entry *entry, struct dict_value *value)
{
    return make_whole(&(struct place){.past = past, .address = address, .dict = *dict}, entry, value);
}

/** NULL: out of memory. */
static Mcomp__V1__Value *make_value(const struct past *past, const struct dict_value *from)
{
    Mcomp__V1__Value *to = get_memory(past, sizeof *to);
    if (!to)
        return NULL;
    mcomp__v1__value__init(to);
    to->value_case = (Mcomp__V1__Value__ValueCase)from->type; /* their numbers are the same */
    if (from->type == DICT_INTEGER || from->type == DICT_REAL || from->type == DICT_LIMIT)
        memcpy(&to->integer, from->data, DICT_NUMBER_BYTES); /* they have the same place */
    else
        to->data = (ProtobufCBinaryData){from->bytes, (uint8_t *)(uintptr_t)from->data};
    return to;
}

/* ---- entries ---- */

/** A list in the order of the blocks. It ends with the first entry for which there is no more room, and goes on there. */
struct scanning {
    const struct place *place;
    bool only_keys, has_failed;
    uint32_t skip, seen; /* entries of this block */
    uint64_t bytes;
    void **message;      /* of the arena */
    size_t count, room;
    void *(*make)(struct scanning *scanning, const struct dict_entry *entry, const struct dict_value *value);
};

static void *make_entry(struct scanning *scanning, const struct dict_entry *entry, const struct dict_value *value)
{
    const struct past *past = scanning->place->past;
    Mcomp__V1__DictEntry *made = get_memory(past, sizeof *made);
    if (!made)
        return NULL;
    mcomp__v1__dict_entry__init(made);
    made->key = (ProtobufCBinaryData){entry->key_bytes, (uint8_t *)(uintptr_t)entry->key};
    made->version = entry->version;
    uint64_t now_ms = scanning->place->now_us / US_PER_MS;
    made->left_ms = entry->end_ms > now_ms ? entry->end_ms - now_ms : 0;
    made->value = value ? make_value(past, value) : NULL;
    if (made->value && value->type == DICT_LIMIT)
        made->value->limited_until += (uint64_t)dict_clock_wall_offset(&scanning->place->clock);
    return value && !made->value ? NULL : made;
}

static void *make_job(struct scanning *scanning, const struct dict_entry *entry, const struct dict_value *value)
{
    const struct past *past = scanning->place->past;
    const struct dict_entry whole = {entry->key, entry->key_bytes, *value, entry->version, entry->end_ms};
    struct job job;
    Mcomp__V1__Job *made = get_memory(past, sizeof *made);
    if (!made)
        return NULL;
    if (!jobs_of_entry(&whole, &job)) {
        (void)say_damaged(scanning->place, 0);
        return NULL;
    }
    uint64_t now_us = scanning->place->now_us;
    jobs_update_phase(&job, &scanning->place->dict, now_us, 0);
    mcomp__v1__job__init(made);
    made->number = job.number;
    made->token = job.token;
    made->attempts = job.attempts;
    made->phase = (Mcomp__V1__JobPhase)job.phase;
    made->due_ms = job.phase != JOB_FAILED && job.due_us > now_us ? (job.due_us - now_us + US_PER_MS - 1) / US_PER_MS : 0;
    made->value = make_value(past, &job.value);
    return made->value ? made : NULL;
}

static bool add(struct scanning *scanning, void *message)
{
    if (scanning->count == scanning->room) {
        size_t room = scanning->room ? 2 * scanning->room : 256;
        void **larger = get_memory(scanning->place->past, room * sizeof *larger);
        if (!larger)
            return false;
        if (scanning->count)
            memcpy(larger, scanning->message, scanning->count * sizeof *larger);
        scanning->message = larger;
        scanning->room = room;
    }
    scanning->message[scanning->count++] = message;
    return true;
}

static void scan_one(void *arg, uint64_t hash UNUSED, const struct dict_entry *entry)
{
    struct scanning *scanning = arg;
    struct dict_value value;
    if (scanning->has_failed || scanning->bytes >= SCAN_BYTES || scanning->seen++ < scanning->skip)
        return;
    scanning->has_failed = !scanning->only_keys && !make_whole(scanning->place, entry, &value);
    void *message = scanning->has_failed ? NULL : scanning->make(scanning, entry, scanning->only_keys ? NULL : &value);
    scanning->has_failed = !message || !add(scanning, message);
    scanning->bytes += entry->key_bytes + (scanning->only_keys || scanning->has_failed ? 0 : value.bytes);
}

/** *from: block, and entries of it that were told, in the upper half; then where to go on, or 0. */
static bool scan(struct scanning *scanning, uint64_t *from)
{
    const struct place *place = scanning->place;
    uint32_t block = (uint32_t)*from;
    for (scanning->skip = (uint32_t)(*from >> 32); block < place->dict.used && scanning->bytes < SCAN_BYTES; block++, scanning->skip = 0) {
        const uint8_t *bytes = read_block(place, block);
        scanning->seen = 0;
        if (!bytes)
            return false;
        if (dict_each(&place->dict, bytes, place->now_us / US_PER_MS, scan_one, scanning) != DICT_DONE)
            return say_damaged(place, block);
        if (scanning->has_failed)
            return false;
        if (scanning->bytes >= SCAN_BYTES) { /* there may be more in this block */
            *from = (uint64_t)scanning->seen << 32 | block;
            return true;
        }
    }
    *from = block < place->dict.used ? block : 0;
    return true;
}

bool past_dict_scan(const struct past *past, const Mcomp__V1__DictScan *scan_for, Mcomp__V1__DictScanResult *result)
{
    struct place place;
    struct scanning scanning = {.place = &place, .only_keys = scan_for->only_keys, .make = make_entry};
    result->next = scan_for->from;
    if (!open_place(past, scan_for->part, DICTIONARY, &place) || !scan(&scanning, &result->next))
        return false;
    result->n_entries = scanning.count;
    result->entries = (Mcomp__V1__DictEntry **)scanning.message;
    return true;
}

bool past_job_scan(const struct past *past, const Mcomp__V1__JobScan *scan_for, Mcomp__V1__JobScanResult *result)
{
    struct place place;
    struct scanning scanning = {.place = &place, .make = make_job};
    result->next = scan_for->from;
    if (!open_place(past, scan_for->part, QUEUE, &place) || !scan(&scanning, &result->next))
        return false;
    result->n_jobs = scanning.count;
    result->jobs = (Mcomp__V1__Job **)scanning.message;
    return true;
}

bool past_dict_get(const struct past *past, const Mcomp__V1__DictGet *get, Mcomp__V1__DictGetResult *result)
{
    struct place place;
    struct scanning making = {.place = &place};
    struct dict_entry entry;
    struct dict_value value;
    if (!open_place(past, get->part, DICTIONARY, &place))
        return false;
    if (get->key.len == 0 || get->key.len > DICT_KEY_BYTES_MAX) {
        (void)err_set(past->err, MCOMP_INVALID_ARGUMENT, "a key of %zu bytes: keys have 1 to %u", get->key.len, DICT_KEY_BYTES_MAX);
        return false;
    }
    uint64_t hash = dict_hash(&place.dict, get->key.data, get->key.len);
    const uint8_t *block = read_block_of(&place, hash);
    if (!block)
        return false;
    enum dict_says says = dict_get(block, hash, get->key.data, (uint32_t)get->key.len, place.now_us / US_PER_MS, &entry);
    if (says == DICT_REFUSED)
        return true;
    if (says != DICT_DONE)
        return say_damaged(&place, 0);
    if (!make_whole(&place, &entry, &value))
        return false;
    result->entry = make_entry(&making, &entry, &value);
    if (result->entry)
        result->entry->key = (ProtobufCBinaryData){0};
    return result->entry != NULL;
}

/* ---- logs ---- */

static bool look_at_block(void *arg, uint32_t block, uint8_t head[DICT_BLOCK_HEAD_BYTES])
{
    const struct place *place = arg;
    uint64_t address = place->address + dict_block_at(&place->dict, block);
    return read_bytes(place->past, address, DICT_BLOCK_HEAD_BYTES, head) == MCOMP_OK;
}

static bool look_at_ends(struct place *place, struct events_block *oldest, struct events_block *newest)
{
    uint8_t head[DICT_BLOCK_HEAD_BYTES];
    uint32_t first = events_oldest_block(&place->dict);
    if (!look_at_block(place, first, head))
        return false;
    if (!events_look(head, oldest))
        return say_damaged(place, first);
    return look_at_block(place, place->dict.current, head) && (events_look(head, newest) || say_damaged(place, place->dict.current));
}

static bool take_events(const struct past *past, const uint8_t *block, const struct events_run *run, Mcomp__V1__LogReadResult *result)
{
    const uint8_t *at = block + run->at, *end = block + run->end;
    Mcomp__V1__LogEntry *made = get_memory(past, (run->entries + 1) * sizeof *made);
    result->entries = get_memory(past, (run->entries + 1) * sizeof(void *));
    for (uint32_t i = 0; made && result->entries && i < run->entries; i++, made++) {
        struct event event;
        at = events_take(at, end, &event);
        if (!at) {
            (void)err_set(past->err, MCOMP_DATA_LOSS, "entry %" PRIu64 " was damaged when the snapshot was taken", run->number + i);
            return false;
        }
        mcomp__v1__log_entry__init(made);
        made->number = run->number + i;
        made->time_ms = event.time_ms;
        made->value = make_value(past, &event.value);
        if (!made->value)
            return false;
        result->entries[result->n_entries++] = made;
    }
    return made && result->entries;
}

bool past_log_read(const struct past *past, const Mcomp__V1__LogRead *read, Mcomp__V1__LogReadResult *result)
{
    struct place place;
    struct events_block oldest, newest;
    struct events_run run;
    if (!open_place(past, read->part, LOG, &place) || !look_at_ends(&place, &oldest, &newest))
        return false;
    result->next = newest.first + newest.entries;
    if (read->after + 1 >= result->next) {
        if (read->wait_ms)
            (void)err_set(past->err, MCOMP_FAILED_PRECONDITION, "this is a snapshot, and its log has no entry after %" PRIu64, read->after);
        return read->wait_ms == 0;
    }
    uint32_t number = events_find(&place.dict, read->after + 1, look_at_block, &place);
    const uint8_t *block = number == DICT_NO_BLOCK ? NULL : read_block(&place, number);
    if (!block)
        return false;
    if (!events_select(block, read->after + 1, read->most && read->most < READ_ENTRIES ? read->most : READ_ENTRIES, DICT_BLOCK_BYTES, &run))
        return say_damaged(&place, number);
    return take_events(past, block, &run, result);
}

/* ---- opening ---- */

static bool put_log_state(struct place *place, Mcomp__V1__OpenPartResult *result)
{
    struct events_block oldest, newest;
    uint8_t begin[EVENTS_TIME_BYTES];
    uint64_t address = place->address + dict_block_at(&place->dict, events_oldest_block(&place->dict));
    result->log = get_memory(place->past, sizeof *result->log);
    if (!result->log || !look_at_ends(place, &oldest, &newest) ||
        read_bytes(place->past, address, sizeof begin, begin) != MCOMP_OK)
        return false;
    mcomp__v1__log_state__init(result->log);
    result->log->first = oldest.first;
    result->log->next = newest.first + newest.entries;
    result->log->first_ms = result->log->next > result->log->first ? events_first_ms(begin) : 0;
    result->log->used_bytes = result->log->next > result->log->first ? (uint64_t)(place->dict.used - 1) * DICT_BLOCK_BYTES + newest.end : 0;
    result->log->room_bytes = (uint64_t)place->dict.blocks * DICT_BLOCK_BYTES;
    return true;
}

static bool put_jobs_state(const struct place *place, bool count, Mcomp__V1__OpenPartResult *result)
{
    result->jobs = get_memory(place->past, sizeof *result->jobs + sizeof *result->jobs->options);
    if (!result->jobs)
        return false;
    mcomp__v1__job_state__init(result->jobs);
    result->jobs->options = (Mcomp__V1__JobOptions *)(result->jobs + 1);
    mcomp__v1__job_options__init(result->jobs->options);
    result->jobs->options->attempts = place->dict.attempts;
    struct job_counts counts = {0};
    for (uint32_t i = 0; count && i < place->dict.used; i++) {
        const uint8_t *block = read_block(place, i);
        if (!block)
            return false;
        if (!jobs_count_block(&place->dict, block, place->now_us, 0, &counts))
            return say_damaged(place, i);
    }
    result->jobs->waiting = counts.waiting;
    result->jobs->delayed = counts.delayed;
    result->jobs->taken = counts.taken;
    result->jobs->failed = counts.failed;
    return true;
}

static bool put_dict_state(const struct place *place, bool count, Mcomp__V1__OpenPartResult *result)
{
    result->dict = get_memory(place->past, sizeof *result->dict + sizeof *result->dict->options);
    if (!result->dict)
        return false;
    mcomp__v1__dict_state__init(result->dict);
    result->dict->options = (Mcomp__V1__DictOptions *)(result->dict + 1);
    mcomp__v1__dict_options__init(result->dict->options);
    result->dict->options->cache = place->dict.cache;
    result->dict->options->parts = place->dict.parts;
    result->dict->room_bytes = count ? (uint64_t)place->dict.blocks * DICT_BLOCK_BYTES : 0;
    struct dict_expired expired = {0};
    uint8_t *block = count ? get_memory(place->past, DICT_BLOCK_BYTES) : NULL;
    bool may_expire = !dict_clock_is_unused(&place->clock);
    for (uint32_t i = 0; count && i < place->dict.used; i++) {
        uint64_t address = place->address + dict_block_at(&place->dict, i);
        struct dict_counts counts;
        if (!block ||
            read_bytes(place->past, address, may_expire ? DICT_BLOCK_BYTES : DICT_BLOCK_HEAD_BYTES, block) != MCOMP_OK)
            return false;
        if (!dict_count(block, &counts) || (may_expire && !dict_count_expired(block, place->now_us / US_PER_MS, &expired)))
            return say_damaged(place, i);
        result->dict->entries += counts.entries;
        result->dict->used_bytes += counts.used_bytes;
        result->dict->dropped += counts.dropped;
    }
    result->dict->entries -= expired.entries;
    result->dict->used_bytes -= expired.bytes < result->dict->used_bytes ? expired.bytes : result->dict->used_bytes;
    return true;
}

bool past_open_part(const struct past *past, const Mcomp__V1__OpenPart *open, Mcomp__V1__OpenPartResult *result)
{
    struct place place;
    if (!open_place(past, open->part, open->dict ? DICTIONARY : open->jobs ? QUEUE : open->log ? LOG : ANY, &place))
        return false;
    if (open->dict && (bool)open->dict->cache != place.dict.cache) {
        (void)err_set(past->err, MCOMP_FAILED_PRECONDITION,
                      place.dict.cache ? "this is a cache: open it as one" : "this is a dictionary, and no cache: open it as one");
        return false;
    }
    result->id = place.dict.id;
    return place.dict.is_log ? put_log_state(&place, result)
                             : place.dict.attempts ? put_jobs_state(&place, open->count, result) : put_dict_state(&place, open->count, result);
}
