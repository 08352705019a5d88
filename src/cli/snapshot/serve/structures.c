/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/serve/structures.h"

#include <inttypes.h>
#include <string.h>

#include "base/time_units.h"
#include "cli/place.h"
#include "core/regions/format.h"
#include "core/regions/place.h"
#include "core/structures/dict_clock.h"
#include "core/structures/dict_long.h"
#include "core/structures/messages.h"
#include "net/wire/key.h"

#define SCAN_BYTES (256u << 10) /* A scan stops once its keys and values reach this size. */
/* A scan or batch stops after this many blocks, because each is copied into the arena. */
#define REQUEST_BLOCKS_MAX 256u
#define READ_ENTRIES 4096u

static const char no_memory[] = "out of memory";

/** An open dictionary, queue or log in the snapshot. */
struct stored_structure {
    const struct snapshot_view *past;
    uint64_t address;
    struct dict dict;
    struct dict_clock clock; /* Unused for a log. */
    uint64_t now_us;         /* Time of the snapshot by the structure's clock. */
    bool is_unwritten;       /* The part has no header yet, and `dict` describes an empty one. */
};

/* ---- reading ---- */

enum mcomp_status snapshot_view_read(void *reader, uint64_t address, uint64_t length, void *bytes, struct err *err)
{
    return snapshot_reader_read(reader, address, length, bytes, err);
}

static enum mcomp_status read_bytes(const struct snapshot_view *view, uint64_t address, uint64_t length, void *bytes)
{
    return view->read(view->source, address, length, bytes, view->err);
}

static void *allocate(const struct snapshot_view *view, size_t bytes)
{
    void *memory = arena_alloc(view->arena, bytes);
    if (!memory)
        (void)err_set(view->err, MCOMP_RESOURCE_EXHAUSTED, no_memory);
    return memory;
}

static bool report_damage(const struct stored_structure *structure, uint32_t block)
{
    (void)err_set(structure->past->err, MCOMP_DATA_LOSS,
                  "the block at 0x%" PRIx64 " was damaged when the snapshot was taken",
                  structure->address + dict_block_offset(&structure->dict, block));
    return false;
}

static bool read_directory(const struct snapshot_view *view, struct region_directory *directory)
{
    return view->read == snapshot_view_read &&
           place_read_snapshot_directory(view->source, directory, view->err) == MCOMP_OK;
}

/** Gives a part of a dictionary whose creator had not yet written its header an empty one. Returns false for others. */
static bool init_unwritten_part(const struct snapshot_view *view, const Mcomp__V1__Part *part, uint8_t *header)
{
    static const uint8_t zeros[DICT_HEADER_BYTES];
    struct region_directory directory;
    struct region_parts parts;
    if (memcmp(header, zeros, sizeof zeros) != 0 || !read_directory(view, &directory))
        return false;
    const struct region_entry *entry = region_find_overlap(&directory, part->address, part->address + 1, NULL);
    bool is_first = entry && strncmp(entry->info.name, REGION_DICT_PREFIX, sizeof REGION_DICT_PREFIX - 1) == 0 &&
                    region_list_parts(&directory, entry->info.name, &parts, view->err) == MCOMP_OK;
    bool is_part = entry && entry->info.address == part->address &&
                   (is_first || region_part_number(&entry->info, NULL) > 0) &&
                   dict_init_header(header, part->length, part->address, part->id ? part->id : entry->info.id,
                                    &(struct dict_options){.parts = is_first ? parts.count : 0, .range = entry->range});
    region_directory_free(&directory);
    return is_part;
}

static bool open_structure(const struct snapshot_view *view, const Mcomp__V1__Part *part, enum dictionary_kind kind,
                           struct stored_structure *structure)
{
    uint8_t head[DICT_CLOCK_END];
    if (!part || part->length < sizeof head) {
        (void)err_set(view->err, MCOMP_INVALID_ARGUMENT,
                      "the request has no part: it names the region of the dictionary, queue or log");
        return false;
    }
    *structure = (struct stored_structure){.past = view, .address = part->address};
    if (read_bytes(view, part->address, sizeof head, head) != MCOMP_OK)
        return false;
    structure->is_unwritten =
        (kind == DICTIONARY_PLAIN || kind == DICTIONARY_ANY) && init_unwritten_part(view, part, head);
    enum mcomp_status status = dict_parse_header(head, part->length, &structure->dict, view->err);
    if (status == MCOMP_NOT_FOUND)
        (void)err_set(view->err, status, "the structure was still being created: choose a later snapshot or time");
    if (status != MCOMP_OK)
        return false;
    memcpy(&structure->clock, head + DICT_CLOCK_AT, sizeof structure->clock);
    structure->now_us = dict_clock_read(&structure->clock, &(struct system_time){.wall_us = view->now_us});
    const struct dict *dict = &structure->dict;
    enum dictionary_kind found = dict_kind(dict);
    if (part->id && part->id != dict->id)
        (void)err_set(view->err, MCOMP_NOT_FOUND,
                      "another dictionary, queue or log was there: look its name up, and open it again");
    else if (kind != DICTIONARY_ANY && kind != found)
        (void)err_set(view->err, MCOMP_FAILED_PRECONDITION, "this is a %s",
                      found == DICTIONARY_QUEUE   ? "job queue"
                      : found == DICTIONARY_LOG   ? "log"
                      : found == DICTIONARY_TABLE ? "table"
                                                  : "dictionary");
    else
        return true;
    return false;
}

static const uint8_t *read_region(void *self, uint64_t offset, uint32_t length, uint8_t *buffer)
{
    const struct stored_structure *structure = self;
    return read_bytes(structure->past, structure->address + offset, length, buffer) == MCOMP_OK ? buffer : NULL;
}

static struct structure_source source_of(const struct stored_structure *structure)
{
    return (struct structure_source){read_region, (void *)(uintptr_t)structure};
}

/** Returns true for STRUCTURE_OK. Otherwise the error is set, and names this block if it is damaged. */
static bool check_status(const struct stored_structure *structure, uint32_t block, enum structure_status status)
{
    return status == STRUCTURE_DAMAGED ? report_damage(structure, block) : status == STRUCTURE_OK;
}

/** Copies a block into the arena. Returns NULL on error. */
static const uint8_t *read_block(const struct stored_structure *structure, uint32_t block)
{
    uint8_t *buffer = allocate(structure->past, DICT_BLOCK_BYTES);
    return buffer ? read_region((void *)(uintptr_t)structure, dict_block_offset(&structure->dict, block),
                                DICT_BLOCK_BYTES, buffer)
                  : NULL;
}

/** Copies the block that holds the entries with this hash into the arena. Returns NULL on error. */
static const uint8_t *read_block_of(const struct stored_structure *structure, uint64_t hash)
{
    uint32_t block = 0;
    return check_status(structure, 0, structure_find_block(source_of(structure), &structure->dict, hash, &block))
               ? read_block(structure, block)
               : NULL;
}

/* ---- values ---- */

/** Sets *value to the entry's value. A long value is assembled from its pieces in the arena. */
static bool load_value(const struct stored_structure *structure, const struct dict_entry *entry,
                       struct dict_value *value)
{
    struct dict_long_ref ref;
    *value = entry->value;
    if (!dict_value_is_long(value))
        return true;
    uint32_t before = value->bytes - (uint32_t)sizeof ref;
    memcpy(&ref, value->data + before, sizeof ref);
    uint8_t *bytes = ref.bytes <= DICT_LONG_BYTES_MAX ? allocate(structure->past, before + ref.bytes) : NULL;
    if (!bytes)
        return ref.bytes <= DICT_LONG_BYTES_MAX ? false : report_damage(structure, 0);
    memcpy(bytes, value->data, before);
    const uint64_t owner = dict_hash(&structure->dict, entry->key, entry->key_bytes);
    for (uint32_t i = 0; i < dict_piece_count(ref.bytes); i++) {
        const struct dict_piece piece = {.id = ref.id, .owner = owner, .number = i};
        const uint64_t hash = dict_piece_hash(&structure->dict, &piece);
        const uint8_t *block = read_block_of(structure, hash);
        struct dict_value part;
        if (!block)
            return false;
        if (dict_get_piece(block, hash, &piece, &part) != DICT_DONE || part.bytes != dict_piece_bytes(ref.bytes, i))
            return report_damage(structure, 0);
        memcpy(bytes + before + (size_t)i * DICT_PIECE_BYTES, part.data, part.bytes);
    }
    *value = (struct dict_value){(enum dict_type)(value->type & ~DICT_LONG), before + ref.bytes, bytes};
    return true;
}

bool snapshot_view_value(const struct snapshot_view *view, uint64_t address, const struct dict *dict,
                         const struct dict_entry *entry, struct dict_value *value)
{
    return load_value(&(struct stored_structure){.past = view, .address = address, .dict = *dict}, entry, value);
}

/* ---- entries ---- */

/** State of a scan, which lists entries in block order until the reply is full. */
struct scan_state {
    const struct stored_structure *structure;
    bool only_keys, only_failed, has_failed;
    uint32_t limit;       /* Maximum number of entries, or 0. */
    const uint8_t *block; /* The current block. */
    ProtobufCBinaryData prefix;
    uint32_t skip, seen; /* Entries of the current block to skip, and entries seen so far. */
    uint64_t bytes;
    void **message; /* Allocated in the arena. */
    size_t count, capacity;
    void *(*build)(struct scan_state *state, const struct dict_entry *entry, const struct dict_value *value);
};

static void *build_entry(struct scan_state *state, const struct dict_entry *entry, const struct dict_value *value)
{
    const struct stored_structure *structure = state->structure;
    const struct dict_entry loaded = {entry->key, entry->key_bytes,
                                      value ? *value : (struct dict_value){.type = DICT_DATA}, entry->version,
                                      entry->expiry_ms};
    struct entry_message *message = allocate(structure->past, sizeof *message);
    if (!message)
        return NULL;
    entry_message_init(message, &loaded, structure->now_us, dict_clock_wall_offset(&structure->clock));
    message->entry.key = (ProtobufCBinaryData){entry->key_bytes, (uint8_t *)(uintptr_t)entry->key};
    message->entry.value = value ? &message->value : NULL;
    return &message->entry;
}

static void *build_job(struct scan_state *state, const struct dict_entry *entry, const struct dict_value *value)
{
    const struct snapshot_view *view = state->structure->past;
    const struct dict_entry loaded = {entry->key, entry->key_bytes, *value, entry->version, entry->expiry_ms};
    struct job job;
    struct job_details details;
    struct job_message *message = allocate(view, sizeof *message);
    if (!message)
        return NULL;
    if (!jobs_parse_entry(&loaded, &job) || !jobs_get_details(&state->structure->dict, state->block, &job, &details)) {
        (void)report_damage(state->structure, 0);
        return NULL;
    }
    uint64_t now_us = state->structure->now_us;
    jobs_update_phase(&job, &state->structure->dict, now_us, 0);
    job_message_init(message, &job, now_us);
    job_message_add_details(message, &job, &details, dict_clock_wall_offset(&state->structure->clock));
    return &message->job;
}

/** Returns true if a scan for failed jobs skips this entry. A damaged one is not skipped, so that it is reported. */
static bool is_active_job(const struct stored_structure *structure, const struct dict_entry *entry)
{
    struct job job;
    if (!jobs_parse_entry(entry, &job))
        return false;
    jobs_update_phase(&job, &structure->dict, structure->now_us, 0);
    return job.phase != JOB_FAILED;
}

static bool is_full(const struct scan_state *state)
{
    return state->bytes >= SCAN_BYTES || (state->limit != 0 && state->count == state->limit);
}

static bool add_message(struct scan_state *state, void *message)
{
    if (state->count == state->capacity) {
        size_t capacity = state->capacity ? 2 * state->capacity : 256;
        void **larger = allocate(state->structure->past, capacity * sizeof *larger);
        if (!larger)
            return false;
        if (state->count)
            memcpy(larger, state->message, state->count * sizeof *larger);
        state->message = larger;
        state->capacity = capacity;
    }
    state->message[state->count++] = message;
    return true;
}

static void visit_entry(void *arg, uint64_t hash UNUSED, const struct dict_entry *entry)
{
    struct scan_state *state = arg;
    struct dict_value value;
    if (state->has_failed || is_full(state) || state->seen++ < state->skip ||
        !dict_entry_has_prefix(entry, state->prefix.data, state->prefix.len) ||
        (state->only_failed && is_active_job(state->structure, entry)))
        return;
    state->has_failed = !state->only_keys && !load_value(state->structure, entry, &value);
    void *message = state->has_failed ? NULL : state->build(state, entry, state->only_keys ? NULL : &value);
    state->has_failed = !message || !add_message(state, message);
    state->bytes += state->has_failed ? 0 : protobuf_c_message_get_packed_size(message);
}

/** Scans from the cursor *from, and sets it to the next cursor, or to 0 at the end. A cursor has the block in its low
 *  half, and the number of that block's entries already returned in its high half. */
static bool scan(struct scan_state *state, uint64_t *from)
{
    const struct stored_structure *structure = state->structure;
    uint32_t block = (uint32_t)*from, first = block;
    for (state->skip = (uint32_t)(*from >> 32); block < structure->dict.used && block - first < REQUEST_BLOCKS_MAX;
         block++, state->skip = 0) {
        const uint8_t *bytes = read_block(structure, block);
        state->block = bytes;
        state->seen = 0;
        if (!bytes)
            return false;
        if (dict_for_each(&structure->dict, bytes, structure->now_us / US_PER_MS, visit_entry, state) != DICT_DONE)
            return report_damage(structure, block);
        if (state->has_failed)
            return false;
        if (is_full(state)) { /* This block may have more entries. */
            *from = (uint64_t)state->seen << 32 | block;
            return true;
        }
    }
    *from = block < structure->dict.used ? block : 0;
    return true;
}

bool snapshot_view_dict_scan(const struct snapshot_view *view, const Mcomp__V1__DictScan *request,
                             Mcomp__V1__DictScanResult *result)
{
    struct stored_structure structure;
    struct scan_state state = {
        .structure = &structure, .only_keys = request->only_keys, .prefix = request->prefix, .build = build_entry};
    result->next = request->from;
    if (!open_structure(view, request->part, DICTIONARY_PLAIN, &structure) || !scan(&state, &result->next))
        return false;
    result->n_entries = state.count;
    result->entries = (Mcomp__V1__DictEntry **)state.message;
    return true;
}

bool snapshot_view_job_scan(const struct snapshot_view *view, const Mcomp__V1__JobScan *request,
                            Mcomp__V1__JobScanResult *result)
{
    struct stored_structure structure;
    struct scan_state state = {
        .structure = &structure, .only_failed = request->only_failed, .limit = request->limit, .build = build_job};
    result->next = request->from;
    if (!open_structure(view, request->part, DICTIONARY_QUEUE, &structure) || !scan(&state, &result->next))
        return false;
    result->n_jobs = state.count;
    result->jobs = (Mcomp__V1__Job **)state.message;
    return true;
}

/** Looks up a key. Sets *found to whether it exists, and returns false on error. */
static bool find_entry(const struct stored_structure *structure, const ProtobufCBinaryData *key,
                       struct dict_entry *entry, bool *found)
{
    if (key->len == 0 || key->len > DICT_KEY_BYTES_MAX) {
        (void)err_set(structure->past->err, MCOMP_INVALID_ARGUMENT, "a key of %zu bytes: keys have 1 to %u", key->len,
                      DICT_KEY_BYTES_MAX);
        return false;
    }
    uint64_t hash = dict_hash(&structure->dict, key->data, key->len);
    const uint8_t *block = read_block_of(structure, hash);
    if (!block)
        return false;
    enum dict_status status = dict_get(block, structure->dict.generation, hash, key->data, (uint32_t)key->len,
                                       structure->now_us / US_PER_MS, entry);
    *found = status == DICT_DONE;
    return status != DICT_DAMAGED || report_damage(structure, 0);
}

/** Sets *message to a key's entry without the key, or to NULL if there is none. Returns false on error. */
static bool get_entry(const struct stored_structure *structure, const ProtobufCBinaryData *key,
                      Mcomp__V1__DictEntry **message)
{
    struct dict_entry entry;
    struct dict_value value;
    bool found;
    *message = NULL;
    if (!find_entry(structure, key, &entry, &found))
        return false;
    if (!found)
        return true;
    if (load_value(structure, &entry, &value))
        *message = build_entry(&(struct scan_state){.structure = structure}, &entry, &value);
    if (*message)
        (*message)->key = (ProtobufCBinaryData){0};
    return *message;
}

bool snapshot_view_dict_get(const struct snapshot_view *view, const Mcomp__V1__DictGet *get,
                            Mcomp__V1__DictGetResult *result)
{
    struct stored_structure structure;
    return open_structure(view, get->part, DICTIONARY_PLAIN, &structure) &&
           get_entry(&structure, &get->key, &result->entry);
}

bool snapshot_view_dict_get_many(const struct snapshot_view *view, const Mcomp__V1__DictGetMany *get,
                                 Mcomp__V1__DictGetManyResult *result)
{
    static Mcomp__V1__DictEntry missing = MCOMP__V1__DICT_ENTRY__INIT;
    struct stored_structure structure;
    if (get->n_keys == 0 || get->n_keys > WIRE_BATCH_KEYS_MAX) {
        (void)err_set(view->err, MCOMP_INVALID_ARGUMENT, "%zu keys: a batch takes 1 to %u", get->n_keys,
                      WIRE_BATCH_KEYS_MAX);
        return false;
    }
    if (!open_structure(view, get->part, DICTIONARY_PLAIN, &structure) ||
        !(result->entries = allocate(view, get->n_keys * sizeof(void *))))
        return false;
    for (size_t bytes = 0; result->n_entries < get->n_keys && result->n_entries < REQUEST_BLOCKS_MAX;) {
        Mcomp__V1__DictEntry *entry;
        if (!get_entry(&structure, &get->keys[result->n_entries], &entry))
            return false;
        bytes += entry ? protobuf_c_message_get_packed_size(&entry->base) : 0;
        if (bytes > SCAN_BYTES && result->n_entries > 0)
            break;
        result->entries[result->n_entries++] = entry ? entry : &missing;
    }
    return true;
}

bool snapshot_view_dict_peek(const struct snapshot_view *view, const Mcomp__V1__DictPeek *peek,
                             Mcomp__V1__Allowance *result)
{
    const Mcomp__V1__DictAllow *allow = peek->allow;
    struct stored_structure structure;
    struct dict_step step = {.kind = peek->strict ? DICT_ALLOW_STRICT : DICT_ALLOW};
    struct dict_step_result decision;
    struct dict_entry entry;
    bool found;
    if (!open_structure(view, peek->part, DICTIONARY_PLAIN, &structure) ||
        allow_message_parse(allow, &step, view->err) != MCOMP_OK ||
        !find_entry(&structure, &allow->key, &entry, &found))
        return false;
    if (found && entry.value.type != DICT_LIMIT) {
        (void)err_set(view->err, MCOMP_FAILED_PRECONDITION, DICT_NO_LIMITER_TEXT);
        return false;
    }
    dict_peek(&step, found ? &entry : NULL, structure.now_us, &decision);
    *result = allowance_message(&decision);
    return true;
}

/* ---- jobs ---- */

/** Sets *number to the job that the request names, or to 0 if its key is unknown. Returns false on error. */
static bool find_job_number(const struct stored_structure *structure, const Mcomp__V1__JobGet *get, uint64_t *number)
{
    struct job_key_record record;
    *number = get->number;
    if (get->job_case == MCOMP__V1__JOB_GET__JOB_NUMBER)
        return true;
    if (get->job_case != MCOMP__V1__JOB_GET__JOB_KEY || get->key.len == 0 || get->key.len > JOB_UNIQUE_KEY_BYTES_MAX) {
        (void)err_set(structure->past->err, MCOMP_INVALID_ARGUMENT,
                      "the request needs a job's number, or a key of 1 to %u bytes", JOB_UNIQUE_KEY_BYTES_MAX);
        return false;
    }
    const uint8_t *block = read_block_of(structure, dict_hash(&structure->dict, get->key.data, get->key.len));
    if (!block)
        return false;
    if (job_key_get(&structure->dict, block, get->key.data, (uint32_t)get->key.len, &record) == DICT_DAMAGED)
        return report_damage(structure, 0);
    *number = record.header.job;
    return true;
}

bool snapshot_view_job_get(const struct snapshot_view *view, const Mcomp__V1__JobGet *get,
                           Mcomp__V1__JobGetResult *result)
{
    struct stored_structure structure;
    struct dict_entry entry;
    struct dict_value value;
    uint8_t key[JOBS_KEY_BYTES];
    uint64_t number;
    if (!open_structure(view, get->part, DICTIONARY_QUEUE, &structure) || !find_job_number(&structure, get, &number))
        return false;
    jobs_encode_key(number, key);
    uint64_t hash = dict_hash(&structure.dict, key, sizeof key);
    struct scan_state state = {.structure = &structure, .block = read_block_of(&structure, hash)};
    if (!state.block)
        return false;
    enum dict_status status = dict_get(state.block, 0, hash, key, sizeof key, 0, &entry);
    if (status != DICT_DONE)
        return status == DICT_REFUSED || report_damage(&structure, 0);
    result->job = load_value(&structure, &entry, &value) ? build_job(&state, &entry, &value) : NULL;
    /* Its lease had expired. */
    if (result->job && result->job->phase == MCOMP__V1__JOB_PHASE__JOB_PHASE_TAKEN && result->job->due_ms == 0)
        result->job->phase = MCOMP__V1__JOB_PHASE__JOB_PHASE_WAITING;
    return result->job;
}

/* ---- logs ---- */

static bool read_block_header(void *arg, uint32_t block, uint8_t head[DICT_BLOCK_HEADER_BYTES])
{
    const struct stored_structure *structure = arg;
    uint64_t address = structure->address + dict_block_offset(&structure->dict, block);
    return read_bytes(structure->past, address, DICT_BLOCK_HEADER_BYTES, head) == MCOMP_OK;
}

/** Reads the header of the log's current block, and the log's usage. */
static bool count_log(const struct stored_structure *structure, struct structure_usage *usage)
{
    const struct dict *dict = &structure->dict;
    struct events_block_header newest;
    return check_status(structure, dict->current,
                        structure_read_log_block(source_of(structure), dict, dict->current, &newest)) &&
           check_status(structure, events_oldest_block(dict),
                        structure_count_log(source_of(structure), dict, &newest, usage));
}

static bool build_events(const struct snapshot_view *view, const uint8_t *block, const struct events_range *run,
                         Mcomp__V1__LogReadResult *result)
{
    struct event_message *messages = allocate(view, (run->entries + 1) * sizeof *messages);
    result->entries = allocate(view, (run->entries + 1) * sizeof(void *));
    if (!messages || !result->entries)
        return false;
    if (event_messages_init(messages, block + run->at, block + run->end, run->number, run->entries, result))
        return true;
    (void)err_set(view->err, MCOMP_DATA_LOSS, "entry %" PRIu64 " was damaged when the snapshot was taken",
                  run->number + result->n_entries);
    return false;
}

bool snapshot_view_log_read(const struct snapshot_view *view, const Mcomp__V1__LogRead *read,
                            Mcomp__V1__LogReadResult *result)
{
    struct stored_structure structure;
    struct structure_usage usage;
    struct events_range run;
    if (!open_structure(view, read->part, DICTIONARY_LOG, &structure) || !count_log(&structure, &usage))
        return false;
    result->next = usage.next;
    if (read->after + 1 >= result->next) {
        if (read->wait_ms)
            (void)err_set(view->err, MCOMP_FAILED_PRECONDITION,
                          "this is a snapshot, and its log has no entry after %" PRIu64, read->after);
        return read->wait_ms == 0;
    }
    uint32_t number = events_find_block(&structure.dict, read->after + 1, read_block_header, &structure);
    const uint8_t *block = number == DICT_NO_BLOCK ? NULL : read_block(&structure, number);
    if (!block)
        return false;
    if (!events_select(block, read->after + 1, read->most && read->most < READ_ENTRIES ? read->most : READ_ENTRIES,
                       DICT_BLOCK_BYTES, &run))
        return report_damage(&structure, number);
    return build_events(view, block, &run, result);
}

/* ---- opening ---- */

/** Counts the entries of a dictionary or the jobs of a queue. */
static bool count_blocks(const struct stored_structure *structure, struct structure_usage *usage)
{
    const struct structure_count_time time = {.now_us = structure->now_us,
                                              .may_expire = !dict_clock_is_unused(&structure->clock)};
    uint8_t *buffer = allocate(structure->past, DICT_BLOCK_BYTES);
    for (uint32_t block = 0; block < structure->dict.used; block++)
        if (!buffer ||
            !check_status(structure, block,
                          structure_count_block(source_of(structure), &structure->dict, block, &time, buffer, usage)))
            return false;
    structure_finish_count(&structure->dict, usage);
    return true;
}

/** Reduces a dictionary whose creator had not yet created all its regions to those that exist. It had no entries. */
static void omit_missing_parts(struct stored_structure *first)
{
    struct region_directory directory;
    struct region_parts parts;
    if (first->dict.parts <= 1 || !read_directory(first->past, &directory))
        return;
    const struct region_entry *entry = region_find_overlap(&directory, first->address, first->address + 1, NULL);
    if (entry && region_list_parts(&directory, entry->info.name, &parts, first->past->err) == MCOMP_OK &&
        !parts.is_ranged && parts.count < first->dict.parts)
        first->dict.parts = parts.count;
    region_directory_free(&directory);
}

bool snapshot_view_open_part(const struct snapshot_view *view, const Mcomp__V1__OpenPart *open,
                             Mcomp__V1__OpenPartResult *result)
{
    struct stored_structure structure;
    if (!open_structure(view, open->part, open_part_kind(open), &structure))
        return false;
    if (structure.dict.segments && (open->table || open_part_expects_no_table(open))) {
        (void)err_set(view->err, MCOMP_FAILED_PRECONDITION,
                      "this is a table, which a served snapshot cannot read: restore it by name, also in another grid");
        return false;
    }
    omit_missing_parts(&structure);
    if (open->dict && structure.is_unwritten) {
        structure.dict.cache = open->dict->cache;
        structure.dict.range = (struct hash_range){open->dict->hash_first, open->dict->hash_last};
    }
    if (open->dict && (bool)open->dict->cache != structure.dict.cache) {
        (void)err_set(view->err, MCOMP_FAILED_PRECONDITION,
                      structure.dict.cache ? "this is a cache: open it as one"
                                           : "this is a dictionary, and no cache: open it as one");
        return false;
    }
    struct structure_usage usage = {0};
    struct part_message *message = allocate(view, sizeof *message);
    if (!message ||
        !(structure.dict.is_log ? count_log(&structure, &usage) : !open->count || count_blocks(&structure, &usage)))
        return false;
    part_message_init(message, &structure.dict, &usage, result);
    return true;
}
