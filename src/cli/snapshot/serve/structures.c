/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/serve/structures.h"

#include <inttypes.h>
#include <string.h>

#include "core/structures/dict_clock.h"
#include "core/structures/dict_long.h"
#include "core/structures/messages.h"

#define SCAN_BYTES (256u << 10) /* A scan stops once its keys and values reach this size. */
#define READ_ENTRIES 4096u
#define US_PER_MS 1000u

static const char no_memory[] = "out of memory";

/** An open dictionary, queue or log in the snapshot. */
struct place {
    const struct past *past;
    uint64_t address;
    struct dict dict;
    struct dict_clock clock; /* Unused for a log. */
    uint64_t now_us;         /* Time of the snapshot by the structure's clock. */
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

static const uint8_t *read_region(void *self, uint64_t offset, uint32_t length, uint8_t *buffer)
{
    const struct place *place = self;
    return read_bytes(place->past, place->address + offset, length, buffer) == MCOMP_OK ? buffer : NULL;
}

static struct structure_source source_of(const struct place *place)
{
    return (struct structure_source){read_region, (void *)(uintptr_t)place};
}

/** Returns true for STRUCTURE_OK. Otherwise the error is set, and names this block if it is damaged. */
static bool check_status(const struct place *place, uint32_t block, enum structure_status status)
{
    return status == STRUCTURE_DAMAGED ? say_damaged(place, block) : status == STRUCTURE_OK;
}

/** Copies a block into the arena. Returns NULL on error. */
static const uint8_t *read_block(const struct place *place, uint32_t block)
{
    uint8_t *buffer = get_memory(place->past, DICT_BLOCK_BYTES);
    return buffer ? read_region((void *)(uintptr_t)place, dict_block_at(&place->dict, block), DICT_BLOCK_BYTES, buffer) : NULL;
}

/** Copies the block that holds the entries with this hash into the arena. Returns NULL on error. */
static const uint8_t *read_block_of(const struct place *place, uint64_t hash)
{
    uint32_t block = 0;
    return check_status(place, 0, structure_find_block(source_of(place), &place->dict, hash, &block)) ? read_block(place, block) : NULL;
}

/* ---- values ---- */

/** Sets *value to the entry's value. A long value is assembled from its pieces in the arena. */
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

/* ---- entries ---- */

/** State of a scan, which lists entries in block order until the reply is full. */
struct scanning {
    const struct place *place;
    bool only_keys, has_failed;
    uint32_t skip, seen; /* Entries of the current block to skip, and entries seen so far. */
    uint64_t bytes;
    void **message;      /* Allocated in the arena. */
    size_t count, room;
    void *(*make)(struct scanning *scanning, const struct dict_entry *entry, const struct dict_value *value);
};

static void *make_entry(struct scanning *scanning, const struct dict_entry *entry, const struct dict_value *value)
{
    const struct place *place = scanning->place;
    const struct dict_entry loaded = {entry->key, entry->key_bytes, value ? *value : (struct dict_value){.type = DICT_DATA}, entry->version, entry->end_ms};
    struct entry_message *message = get_memory(place->past, sizeof *message);
    if (!message)
        return NULL;
    entry_message_init(message, &loaded, place->now_us, dict_clock_wall_offset(&place->clock));
    message->entry.key = (ProtobufCBinaryData){entry->key_bytes, (uint8_t *)(uintptr_t)entry->key};
    message->entry.value = value ? &message->value : NULL;
    return &message->entry;
}

static void *make_job(struct scanning *scanning, const struct dict_entry *entry, const struct dict_value *value)
{
    const struct past *past = scanning->place->past;
    const struct dict_entry whole = {entry->key, entry->key_bytes, *value, entry->version, entry->end_ms};
    struct job job;
    struct job_message *message = get_memory(past, sizeof *message);
    if (!message)
        return NULL;
    if (!jobs_of_entry(&whole, &job)) {
        (void)say_damaged(scanning->place, 0);
        return NULL;
    }
    uint64_t now_us = scanning->place->now_us;
    jobs_update_phase(&job, &scanning->place->dict, now_us, 0);
    job_message_init(message, &job, now_us);
    return &message->job;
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

/** Scans from the cursor *from, and sets it to the next cursor, or to 0 at the end. A cursor has the block in its low half, and the number of that block's
 *  entries already returned in its high half. */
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
        if (scanning->bytes >= SCAN_BYTES) { /* This block may have more entries. */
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

/** Reads the header of the log's current block, and the log's usage. */
static bool count_log(const struct place *place, struct structure_usage *usage)
{
    const struct dict *dict = &place->dict;
    struct events_block newest;
    return check_status(place, dict->current, structure_read_log_block(source_of(place), dict, dict->current, &newest)) &&
           check_status(place, events_oldest_block(dict), structure_count_log(source_of(place), dict, &newest, usage));
}

static bool take_events(const struct past *past, const uint8_t *block, const struct events_run *run, Mcomp__V1__LogReadResult *result)
{
    struct event_message *messages = get_memory(past, (run->entries + 1) * sizeof *messages);
    result->entries = get_memory(past, (run->entries + 1) * sizeof(void *));
    if (!messages || !result->entries)
        return false;
    if (event_messages_init(messages, block + run->at, block + run->end, run->number, run->entries, result))
        return true;
    (void)err_set(past->err, MCOMP_DATA_LOSS, "entry %" PRIu64 " was damaged when the snapshot was taken", run->number + result->n_entries);
    return false;
}

bool past_log_read(const struct past *past, const Mcomp__V1__LogRead *read, Mcomp__V1__LogReadResult *result)
{
    struct place place;
    struct structure_usage usage;
    struct events_run run;
    if (!open_place(past, read->part, LOG, &place) || !count_log(&place, &usage))
        return false;
    result->next = usage.next;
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

/** Counts the entries of a dictionary or the jobs of a queue. */
static bool count_blocks(const struct place *place, struct structure_usage *usage)
{
    const struct structure_count_time time = {.now_us = place->now_us, .may_expire = !dict_clock_is_unused(&place->clock)};
    uint8_t *buffer = get_memory(place->past, DICT_BLOCK_BYTES);
    for (uint32_t block = 0; block < place->dict.used; block++)
        if (!buffer || !check_status(place, block, structure_count_block(source_of(place), &place->dict, block, &time, buffer, usage)))
            return false;
    structure_finish_count(&place->dict, usage);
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
    struct structure_usage usage = {0};
    struct part_message *message = get_memory(past, sizeof *message);
    if (!message || !(place.dict.is_log ? count_log(&place, &usage) : !open->count || count_blocks(&place, &usage)))
        return false;
    part_message_init(message, &place.dict, &usage, result);
    return true;
}
