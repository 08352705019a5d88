/* SPDX-License-Identifier: Apache-2.0 */
/** The requests OpenPart, DictGet, DictPeek and DictScan. Changes are in op_steps.c, batches in op_dict_batch.c, and
 *  JobScan is in op_jobs.c. */
#include <inttypes.h>
#include <string.h>

#include "base/clock.h"
#include "base/test_defects.h"
#include "base/time_units.h"
#include "core/regions/format.h"
#include "core/regions/lock_table.h"
#include "core/structures/dict_layout.h"
#include "core/structures/log_capacity.h"
#include "net/daemon/rights.h"
#include "server/journal/writer.h"
#include "server/migration/pin.h"
#include "server/migration/scrub.h"
#include "server/migration/seal.h"
#include "server/migration/shared.h"
#include "server/names/quota.h"
#include "server/request/structure_map.h"
#include "server/structures/dict_message.h"
#include "server/structures/dictionary.h"
#include "server/structures/event_log.h"
#include "server/structures/long_value/long_value.h"
#include "server/structures/long_value/long_value_refs.h"
#include "server/structures/long_value/long_value_reply.h"
#include "server/structures/long_value/long_value_scan.h"
#include "server/structures/long_value/long_value_step.h"
#include "server/structures/structure_clock.h"
#include "server/structures/structure_count.h"
#include "server/structures/table/table_change.h"
#include "server/structures/table/table_parts.h"

#define SCAN_BYTES (48u << 10) /* A DictScan stops after this many bytes of matching entries. */
#define SCAN_RUNS 4096u        /* Maximum runs of hash table slots that one DictScan visits. */

/* ---- validation ---- */

enum mcomp_status dict_check_part(const struct node *node, const Mcomp__V1__Part *part, struct err *err)
{
    if (!part || part->length == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the request has no part: it names the region of the dictionary, queue or log");
    enum mcomp_status code = node_check_range(node, part->address, part->length, err);
    if (code == MCOMP_OK && part->length == LOCK_REGION_BYTES)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "a region of 64 bytes is too small. Probably a lock has its name, as in jobs/NAME: rename that "
                       "lock in its program, and remove it with 'mcomp region drop'");
    /* The header and the clock are read before any other check of the length. */
    if (code == MCOMP_OK && part->length < DICT_CLOCK_END)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "a region of %" PRIu64 " bytes is too small: use 1 MiB or more",
                       part->length);
    if (code == MCOMP_OK && node->max_message < DICTIONARY_MESSAGE_BYTES_MIN)
        return err_set(
            err, MCOMP_FAILED_PRECONDITION,
            "dictionaries, queues and logs need server.max_message and segment_size of 256KiB or more, not %" PRIu64
            " bytes",
            node->max_message);
    return code;
}

enum mcomp_status dict_check_key(const ProtobufCBinaryData *key, struct err *err)
{
    if (key->len >= 1 && key->len <= DICT_KEY_BYTES_MAX)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "a key of %zu bytes: keys have 1 to %u", key->len, DICT_KEY_BYTES_MAX);
}

/** Returns the options for a new part of a dictionary or table, or NULL. */
static const Mcomp__V1__DictOptions *dict_options_of(const Mcomp__V1__OpenPart *open)
{
    return open->table ? open->table->dict : open->dict;
}

enum mcomp_status check_open_part(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__OpenPart *open = request->full->open_part;
    if ((open->dict != NULL) + (open->jobs != NULL) + (open->log != NULL) + (open->table != NULL) > 1)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "dict, jobs, log and table: a region holds one of them");
    const Mcomp__V1__DictOptions *dict = dict_options_of(open);
    if (open->table && open->table->format &&
        table_format_from_message(open->table->format, &(struct table_format){0}, err) != MCOMP_OK)
        return err->code;
    if (open->table && dict && dict->cache)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "a table cannot be a cache");
    if (open->jobs && open->jobs->attempts > JOBS_ATTEMPTS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "attempts %" PRIu32 ": use 1 to %u", open->jobs->attempts,
                       JOBS_ATTEMPTS_MAX);
    if (dict && dict->parts > DICT_PARTS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "a dictionary of %" PRIu32 " parts: use up to %u", dict->parts,
                       DICT_PARTS_MAX);
    if (dict && !hash_range_is_valid((struct hash_range){dict->hash_first, dict->hash_last}))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "hash_first must be less than hash_last, unless both are 0");
    return dict_check_part(node, open->part, err);
}

enum mcomp_status check_dict_get(const struct node *node, const struct wire_request *request, struct err *err)
{
    enum mcomp_status code = dict_check_part(node, request->full->dict_get->part, err);
    return code == MCOMP_OK ? dict_check_key(&request->full->dict_get->key, err) : code;
}

enum mcomp_status check_dict_peek(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__DictPeek *peek = request->full->dict_peek;
    enum mcomp_status code = dict_check_part(node, peek->part, err);
    if (code == MCOMP_OK)
        code = allow_message_parse(peek->allow, &(struct dict_step){0}, err);
    return code == MCOMP_OK ? dict_check_key(&peek->allow->key, err) : code;
}

enum mcomp_status check_dict_scan(const struct node *node, const struct wire_request *request, struct err *err)
{
    return dict_check_part(node, request->full->dict_scan->part, err);
}

/* ---- replies ---- */

struct structure_ref structure_ref_from_part(const struct node *node, const Mcomp__V1__Part *part)
{
    return (struct structure_ref){.offset = part->address - node->base, .length = part->length, .id = part->id};
}

enum execute_result dict_reply_not_executed(const struct node *node, const struct wire_request *request,
                                            struct reply *reply, enum segment_outcome outcome, const struct err *err)
{
    return outcome == SEGMENT_UNDONE ? reply_fail(node, request, reply, err->code, err->text)
                                     : reply_defer(reply, outcome);
}

enum execute_result dict_reply_scan(const struct node *node, const struct wire_request *request, struct reply *reply,
                                    Mcomp__V1__Response__ResultCase which, void *result)
{
    struct err err;
    enum segment_outcome outcome =
        long_reply_reserve(reply, REPLY_SMALL_BYTES + protobuf_c_message_get_packed_size(result), &err);
    if (outcome != SEGMENT_DONE)
        return dict_reply_not_executed(node, request, reply, outcome, &err);
    const uint8_t *begin = reply->at;
    enum execute_result executed = reply_put_long(request, reply, which, result);
    stat_add(&reply->caller->traffic->count[TRAFFIC_READ_BYTES], (uint64_t)(reply->at - begin));
    return executed;
}

bool dict_reader_must_wait(const struct node *node, const struct structure_ref *structure, struct reply *reply)
{
    uint64_t notifications = waiting_migration_notifications(node->waiting);
    if (!migration_excludes_reader(node->migration, structure->offset))
        return false;
    wait_for_migration(&reply->wait, notifications, clock_mono_ns() + WAIT_MIGRATION_NS);
    return true;
}

/** Checks the id again after blocks were read without their header. If the part was split meanwhile, keys may have been
 *  missing from them. */
static enum segment_outcome check_still_there(const struct executor *executor, const struct structure_ref *structure,
                                              struct err *err)
{
    struct dict dict;
    return dictionary_read_header(executor, structure, &dict, err);
}

/* ---- OpenPart ---- */

/** Replaces the NOT_FOUND in *err with PERMISSION_DENIED if the region is empty. Otherwise the region has grown, and
 *  the client must look it up again. */
static enum segment_outcome refuse_to_create(const struct executor *executor, const struct structure_ref *structure,
                                             struct err *err)
{
    uint64_t magic, address = executor->node->base + structure->offset;
    enum segment_outcome outcome =
        segment_read(executor->node->segment, structure->offset, sizeof magic, &magic, executor->may_sleep);
    if (outcome == SEGMENT_DONE && magic == 0)
        (void)err_set(err, MCOMP_PERMISSION_DENIED,
                      "the region is empty, and creating a dictionary, queue or log there takes  write = \"0x%" PRIx64
                      "..0x%" PRIx64 "\"  in the user's section",
                      address, address + structure->length);
    return outcome == SEGMENT_DONE ? SEGMENT_UNDONE : outcome;
}

/** Returns the capacity of a new log, or 0 if it may have a given size. Only the client that has created the region
 * knows the default length of that time, so for others this is its upper bound. `rights` is NULL without TLS. */
static uint64_t choose_log_capacity(const struct node *node, const Mcomp__V1__OpenPart *open,
                                    const struct rights *rights)
{
    if (open->expected_bytes || !log_is_growing_length(open->part->length))
        return open->expected_bytes;
    uint64_t bytes = dict_default_length(node->size);
    return rights && rights->user ? quota_limit_default_length(rights->user, bytes) : bytes;
}

/** Reads the header, first creating the structure if the request asks for that. Only creation needs the right to
 *  write. */
static enum segment_outcome open_or_create(const struct executor *executor, const struct structure_ref *structure,
                                           const Mcomp__V1__OpenPart *open, const struct caller *caller,
                                           struct dict *dict, struct err *err)
{
    enum segment_outcome outcome = dictionary_read_header(executor, structure, dict, err);
    if (outcome != SEGMENT_UNDONE || err->code != MCOMP_NOT_FOUND || !open_part_may_create(open))
        return outcome;
    if (!caller->may_create)
        return refuse_to_create(executor, structure, err);
    uint32_t attempts = open->jobs && open->jobs->attempts ? open->jobs->attempts : JOBS_ATTEMPTS;
    struct dict_options options = {0};
    const Mcomp__V1__DictOptions *given = dict_options_of(open);
    if (given)
        options = (struct dict_options){
            .cache = given->cache, .parts = given->parts, .range = {given->hash_first, given->hash_last}};
    struct table_format format;
    if (open->table) {
        if (table_format_from_message(open->table->format, &format, err) != MCOMP_OK)
            return SEGMENT_UNDONE;
        options.segments = table_count_segments(table_row_bytes(&format));
        options.has_row_times = format.track_idle;
    }
    uint64_t expected_bytes =
        open->log ? choose_log_capacity(executor->node, open, caller->held_rights) : open->expected_bytes;
    if (dict->id == 0) /* The region holds no structure. */
        migration_forget_waiters(executor->node->migration, structure->offset);
    outcome = dictionary_create(executor, structure, &options, open->table ? &format : NULL, open->jobs ? attempts : 0,
                                expected_bytes, err);
    return outcome == SEGMENT_DONE ? dictionary_read_header(executor, structure, dict, err) : outcome;
}

/** Replaces the NOT_FOUND in *err with ABORTED if the region is a tombstone. The client then looks the name up again,
 *  instead of giving up or creating an empty structure. */
static enum segment_outcome report_tombstone(const struct executor *executor, const struct structure_ref *structure,
                                             struct err *err)
{
    uint8_t header[DICT_HEADER_BYTES];
    enum segment_outcome outcome =
        segment_read(executor->node->segment, structure->offset, sizeof header, header, executor->may_sleep);
    if (outcome == SEGMENT_DONE && dict_is_tombstone(header)) {
        page_epochs_renew(restore_gate_epochs(executor->node->gate), structure->offset, sizeof header);
        (void)err_set(err, MCOMP_ABORTED, "the structure has migrated: look its name up again");
    }
    return outcome == SEGMENT_DONE ? SEGMENT_UNDONE : outcome;
}

/** Handles OpenPart.min_bytes: waits for the migration thread's verdict. wait.until_ns keeps the time of the first
 *  attempt. */
static enum execute_result request_length(const struct executor *executor, const struct wire_request *request,
                                          struct reply *reply, const struct dict *dict)
{
    const struct node *node = executor->node;
    const Mcomp__V1__OpenPart *open = request->full->open_part;
    const struct rights *rights = reply->caller->held_rights;
    const struct space_demand demand = {.id = dict->id,
                                        .offset = open->part->address - node->base,
                                        .length = open->part->length,
                                        .need = SPACE_REQUESTED,
                                        .min_bytes = open->min_bytes,
                                        .ignores_quotas = rights && !rights->user};
    uint64_t notifications = waiting_migration_notifications(node->waiting), now_ns = clock_mono_ns();
    bool has_demanded = reply->wait.kind == WAIT_MIGRATION && reply->wait.migration.demanded_ns;
    uint64_t since_ns = has_demanded ? reply->wait.migration.demanded_ns : now_ns;
    struct err err;
    if (!reply->caller->may_create)
        return reply_fail(node, request, reply, MCOMP_PERMISSION_DENIED,
                          "making a dictionary, queue or log longer takes the right to write its region");
    enum space_verdict verdict = migration_demand_space(node->migration, &demand, since_ns, &err);
    if (verdict == SPACE_CHANGED)
        return reply_fail(node, request, reply, MCOMP_NOT_FOUND,
                          "the region is longer by now: look its name up, and open it again");
    if (verdict == SPACE_REFUSED)
        return reply_fail(node, request, reply, err.code, err.text);
    if (migration_has_no_space_in_time(node->migration, executor->received_ns, executor->give_up_ns))
        return reply_fail(node, request, reply, MCOMP_FAILED_PRECONDITION, MIGRATION_SHORTAGE_TEXT);
    wait_for_migration(&reply->wait, notifications, now_ns + WAIT_MIGRATION_NS);
    reply->wait.migration.demanded_ns = since_ns;
    return EXECUTED_WAIT;
}

/** Stores the part's full name, and runs OpenPart.keep and maintenance. */
static enum segment_outcome maintain_part(const struct executor *executor, const Mcomp__V1__OpenPart *open,
                                          struct reply *reply, const struct dict *dict, uint32_t *next_block,
                                          struct err *err)
{
    const struct node *node = executor->node;
    const Mcomp__V1__Maintenance *maintenance = open->maintenance;
    struct structure_ref structure = structure_ref_from_part(node, open->part);
    uint64_t notifications = waiting_migration_notifications(node->waiting);
    enum segment_outcome outcome = SEGMENT_DONE;
    structure.id = dict->id;
    structure.kind = DICTIONARY_ANY;
    if (maintenance && !reply->caller->may_create) {
        (void)err_set(err, MCOMP_PERMISSION_DENIED,
                      "scrubbing or shrinking a structure takes the right to write its region: ask an administrator");
        return SEGMENT_UNDONE;
    }
    if (open->full_name[0] && reply->caller->may_create && !journal_writer_refuses_changes(node->journal))
        outcome = pin_store_label(executor, &structure, dict, open->full_name, err);
    if (outcome == SEGMENT_DONE && open->keep && reply->caller->may_create)
        outcome = pin_keep(executor, &structure, dict, err);
    if (outcome == SEGMENT_DONE && maintenance && maintenance->floor_bytes)
        outcome =
            pin_store_floor(executor, &structure, dict, maintenance->floor_bytes, maintenance->only_first_floor, err);
    if (outcome == SEGMENT_DONE && maintenance && maintenance->scrub) {
        *next_block = maintenance->block;
        outcome = scrub_blocks(executor, &structure, dict, next_block, err);
    }
    if (outcome != SEGMENT_MIGRATING)
        return outcome;
    uint64_t retry_ns = clock_mono_ns() + WAIT_MIGRATION_NS;
    outcome = seal_remove_if_stale(executor, &structure, &retry_ns);
    if (outcome != SEGMENT_DONE)
        return outcome;
    wait_for_migration(&reply->wait, notifications, retry_ns);
    return SEGMENT_MIGRATING;
}

/** Removes dropped structures from the structure table, which they would fill in time. */
static void sweep_structure_table(const struct node *node)
{
    for (uint32_t i = 0; i < STRUCTURES_MAX; i++) {
        uint8_t header[DICT_HEADER_BYTES];
        struct structure_record record;
        struct dict dict;
        struct err err;
        if (!structure_table_get(node->structures, i, &record) ||
            segment_read(node->segment, record.offset, sizeof header, header, false) != SEGMENT_DONE)
            continue;
        enum mcomp_status status = dict_parse_header(header, node->size - record.offset, &dict, &err);
        if (status == MCOMP_OK ? dict.id != record.id : status != MCOMP_DATA_LOSS)
            structure_table_remove(node->structures, i, record.id);
    }
}

/** Replies with the state of an open part. */
static enum execute_result describe_part(const struct executor *executor, const struct wire_request *request,
                                         struct reply *reply, const struct dict *dict,
                                         Mcomp__V1__MaintenanceResult *maintained)
{
    const Mcomp__V1__OpenPart *open = request->full->open_part;
    struct structure_ref structure = structure_ref_from_part(executor->node, open->part);
    struct structure_usage usage = {0};
    struct table_format format = {0};
    struct err err;
    structure.kind = dict_kind(dict);
    structure.id = 0; /* Tells event_log_find() that the client has just looked up the region. */
    enum segment_outcome outcome = dict->is_log  ? event_log_usage(executor, &structure, &usage, &err)
                                   : open->count ? structure_count(executor, &structure, dict, &usage, &err)
                                                 : SEGMENT_DONE;
    structure.id = dict->id;
    if (outcome == SEGMENT_DONE && open->table)
        outcome = table_part_open(executor, &structure, &(struct table_part){0}, &format, &err);
    else if (outcome == SEGMENT_DONE && open->count && !dict->is_log)
        outcome = check_still_there(executor, &structure, &err);
    if (outcome != SEGMENT_DONE)
        return dict_reply_not_executed(executor->node, request, reply, outcome, &err);
    Mcomp__V1__OpenPartResult result = MCOMP__V1__OPEN_PART_RESULT__INIT;
    Mcomp__V1__TableFormat table = table_format_to_message(&format);
    struct part_message message;
    part_message_init(&message, dict, &usage, &result);
    result.maintenance = maintained;
    if (open->table) {
        const struct table_change_limits limits = table_change_get_limits(executor->node, &format);
        result.table = &table;
        result.step_rows = limits.rows;
        result.step_new_rows = limits.new_rows;
    }
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_OPEN_PART, &result);
}

enum execute_result run_open_part(const struct executor *executor, const struct wire_request *request,
                                  struct reply *reply)
{
    const Mcomp__V1__OpenPart *open = request->full->open_part;
    struct structure_ref structure = structure_ref_from_part(executor->node, open->part);
    struct dict dict = {0};
    struct err err;
    if (structure_table_begin_sweep(executor->node->structures))
        sweep_structure_table(executor->node);
    structure.kind = open_part_kind(open);
    if ((open->count || open->maintenance) && dict_reader_must_wait(executor->node, &structure, reply))
        return EXECUTED_WAIT;
    enum segment_outcome outcome = open_or_create(executor, &structure, open, reply->caller, &dict, &err);
    if (outcome == SEGMENT_DONE)
        structure_map_add(executor->node, structure.offset, structure.length);
    if (outcome == SEGMENT_UNDONE && err.code == MCOMP_PERMISSION_DENIED && reply->caller->has_patterns)
        (void)err_set(
            &err, err.code,
            "the region is empty, and only a user whose  names  match it may create a dictionary, queue or log there");
    Mcomp__V1__MaintenanceResult maintained = MCOMP__V1__MAINTENANCE_RESULT__INIT;
    if (outcome == SEGMENT_DONE && (open->maintenance || open->keep || open->full_name[0]))
        outcome = maintain_part(executor, open, reply, &dict, &maintained.next_block, &err);
    if (outcome == SEGMENT_UNDONE && err.code == MCOMP_NOT_FOUND)
        outcome = report_tombstone(executor, &structure, &err);
    if (outcome != SEGMENT_DONE)
        return dict_reply_not_executed(executor->node, request, reply, outcome, &err);
    if (open->min_bytes > structure.length && executor->node->config->migration != CONFIG_MIGRATION_OFF)
        return request_length(executor, request, reply, &dict);
    if (open->dict && dict.cache != (bool)open->dict->cache)
        return reply_fail(executor->node, request, reply, MCOMP_FAILED_PRECONDITION,
                          dict.cache ? "this is a cache: open it as one"
                                     : "this is a dictionary, and no cache: open it as one");
    if (dict.segments && open_part_expects_no_table(open))
        return reply_fail(executor->node, request, reply, MCOMP_FAILED_PRECONDITION, DICT_IS_TABLE_TEXT);
    return describe_part(executor, request, reply, &dict, open->maintenance ? &maintained : NULL);
}

/* ---- DictGet ---- */

uint64_t dict_get_reply_size(const struct wire_request *request)
{
    (void)request;
    return REPLY_SMALL_BYTES + DICT_VALUE_BYTES_MAX;
}

/** Writes the reply with a long value, and sets *end. If the entry changes meanwhile, loads its new state into *value
 *  and *found instead, and enlarges the reply for it. Returns BUSY if that requires a worker. */
static __attribute__((noinline)) enum segment_outcome get_long_value(
    const struct executor *executor, const struct structure_ref *structure, const struct wire_request *request,
    struct reply *reply, struct dictionary_value *value, bool *found, uint8_t **end, struct err *err)
{
    const ProtobufCBinaryData *key = &request->full->dict_get->key;
    const struct dict_long_ref ref = long_value_ref(&value->entry.value);
    const struct wire_dict_entry entry = long_value_describe(value);
    if (long_value_check(executor->node, &ref, err) != MCOMP_OK)
        return SEGMENT_UNDONE;
    if (!executor->may_sleep && ref.bytes > INLINE_VALUES_FACTOR * executor->node->inline_max)
        return SEGMENT_BUSY;
    enum segment_outcome outcome =
        long_reply_reserve_values(executor, reply, REPLY_SMALL_BYTES + (uint64_t)ref.bytes, err);
    if (outcome != SEGMENT_DONE)
        return outcome;
    *end = long_value_put_entry(executor, structure, key->data, (uint32_t)key->len, value,
                                wire_begin_long_get(reply->at, request->id, &entry));
    if (*end)
        return SEGMENT_DONE;
    outcome = long_value_fetch(executor, structure, key->data, (uint32_t)key->len, value, found, err);
    return outcome == SEGMENT_DONE && *found
               ? long_reply_reserve(reply, REPLY_SMALL_BYTES + (uint64_t)value->entry.value.bytes, err)
               : outcome;
}

enum execute_result run_dict_get(const struct executor *executor, const struct wire_request *request,
                                 struct reply *reply)
{
    const struct node *node = executor->node;
    const Mcomp__V1__DictGet *get = request->full->dict_get;
    const struct structure_ref structure = structure_ref_from_part(node, get->part);
    struct dictionary_value value;
    struct err err;
    bool found = false;
    enum segment_outcome outcome =
        dictionary_get(executor, &structure, get->key.data, (uint32_t)get->key.len, &value, &found, &err);
    uint8_t *end = NULL;
    if (outcome == SEGMENT_DONE && found && dict_value_is_long(&value.entry.value))
        outcome = get_long_value(executor, &structure, request, reply, &value, &found, &end, &err);
    if (outcome != SEGMENT_DONE)
        return dict_reply_not_executed(node, request, reply, outcome, &err);
    reply->position = value.position;
    if (!end) {
        struct entry_message message;
        if (found)
            entry_message_init(&message, &value.entry, value.time.now_us, value.time.wall_offset_us);
        end = wire_put_dict_get_result(reply->at, request->id, found ? &message.entry : NULL);
    }
    stat_add(&reply->caller->traffic->count[TRAFFIC_READ_BYTES], (uint64_t)(end - reply->at));
    return reply_end(reply, end);
}

/* ---- DictPeek ---- */

enum execute_result run_dict_peek(const struct executor *executor, const struct wire_request *request,
                                  struct reply *reply)
{
    const Mcomp__V1__DictPeek *peek = request->full->dict_peek;
    const Mcomp__V1__DictAllow *allow = peek->allow;
    const struct structure_ref structure = structure_ref_from_part(executor->node, peek->part);
    const struct dict_step step = {.kind = peek->strict ? DICT_ALLOW_STRICT : DICT_ALLOW,
                                   .count = allow->count,
                                   .limit = allow->limit,
                                   .period_ms = allow->period_ms};
    struct dictionary_value value;
    struct dict_step_result decision;
    struct err err;
    bool found = false;
    enum segment_outcome outcome =
        dictionary_get(executor, &structure, allow->key.data, (uint32_t)allow->key.len, &value, &found, &err);
    if (outcome == SEGMENT_DONE)
        outcome = structure_clock_read(executor, &structure, &value.time);
    if (outcome != SEGMENT_DONE)
        return dict_reply_not_executed(executor->node, request, reply, outcome, &err);
    reply->position = value.position;
    if (found && value.entry.value.type != DICT_LIMIT)
        return reply_fail(executor->node, request, reply, MCOMP_FAILED_PRECONDITION, DICT_NO_LIMITER_TEXT);
    dict_peek(&step, found ? &value.entry : NULL, value.time.now_us, &decision);
    Mcomp__V1__Allowance result = allowance_message(&decision);
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_DICT_PEEK, &result);
}

/* ---- DictScan ---- */

struct run_visitor {
    const struct dictionary_run *run;
    const struct dict_scan_options *options;
    uint64_t position; /* Entries before this position were visited earlier. */
    uint64_t bytes;    /* Total size of the entries visited. */
    dict_visit_entry *visit;
    void *arg;
    bool no_memory;
};

static void visit_if_in_run(void *arg, uint64_t hash, const struct dict_entry *entry)
{
    struct run_visitor *visitor = arg;
    uint32_t slot = dict_slot(&visitor->run->dict, hash);
    /* Entries of other slots are visited with their own run. */
    if (slot < visitor->run->slot || slot >= visitor->run->until ||
        dict_scan_position(&visitor->run->dict, hash) < visitor->position ||
        !dict_entry_has_prefix(entry, visitor->options->prefix, visitor->options->prefix_bytes))
        return;
    visitor->bytes += DICT_ENTRY_HEADER_BYTES + entry->key_bytes + entry->value.bytes;
    visitor->no_memory |= !visitor->visit(visitor->arg, entry);
}

enum segment_outcome dict_scan(const struct executor *executor, const struct structure_ref *structure, uint64_t now_ms,
                               uint64_t *from, const struct dict_scan_options *options, dict_visit_entry *visit,
                               void *arg, struct err *err)
{
    struct dictionary_run run = {0};
    struct run_visitor visitor = {
        .run = &run, .options = options, .position = dict_swap_cursor(*from), .visit = visit, .arg = arg};
    uint64_t bytes = 0;
    enum segment_outcome outcome = dictionary_read_header(executor, structure, &run.dict, err);
    if (outcome == SEGMENT_DONE && dict_slot_of_position(&run.dict, visitor.position) >= run.dict.slots) {
        (void)err_set(err, MCOMP_INVALID_ARGUMENT, "from is neither 0 nor the `next` of an earlier result");
        return SEGMENT_UNDONE;
    }
    if (outcome == SEGMENT_DONE && run.dict.has_pieces)
        return long_value_scan(executor, structure, now_ms, from, options, visit, arg, err);
    run.until = (uint32_t)dict_slot_of_position(&run.dict, visitor.position);
    for (unsigned runs = 0; outcome == SEGMENT_DONE && run.until < run.dict.slots; runs++) {
        if (runs == SCAN_RUNS || visitor.bytes >= SCAN_BYTES || bytes >= DICT_SCAN_BLOCK_BYTES)
            break;
        run.slot = run.until;
        outcome = dictionary_read_run(executor, structure, &run, err);
        if (outcome != SEGMENT_DONE || !run.block)
            continue;
        bytes += run.block_bytes;
        if (dict_for_each(&run.dict, run.block, now_ms, visit_if_in_run, &visitor) != DICT_DONE) {
            (void)err_set(err, MCOMP_DATA_LOSS, "a block is damaged: a program wrote over it");
            outcome = SEGMENT_UNDONE;
        }
    }
    *from = run.until < run.dict.slots ? dict_swap_cursor(dict_position_of_slot(&run.dict, run.until)) : 0;
    if (outcome != SEGMENT_DONE || !visitor.no_memory)
        return outcome;
    (void)err_set(err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    return SEGMENT_UNDONE;
}

bool dict_list_add(struct arena *arena, struct dict_list *list, void *message)
{
    if (list->count == list->capacity) {
        size_t room = list->capacity ? 2 * list->capacity : 256;
        void **larger = arena_alloc(arena, room * sizeof *larger);
        if (!larger)
            return false;
        if (list->count > 0)
            memcpy(larger, list->message, list->count * sizeof *larger);
        list->message = larger;
        list->capacity = room;
    }
    list->message[list->count++] = message;
    return message;
}

uint64_t dict_scan_reply_size(const struct wire_request *request)
{
    (void)request;
    return DICT_SCAN_REPLY_BYTES;
}

struct scan_context {
    struct arena *arena;
    struct structure_time time;
    bool only_keys;
    struct dict_list list;
};

static bool add_entry(void *arg, const struct dict_entry *entry)
{
    struct scan_context *context = arg;
    struct entry_message *message = arena_alloc(context->arena, sizeof *message);
    if (!message)
        return false;
    entry_message_init(message, entry, context->time.now_us, context->time.wall_offset_us);
    message->entry.key = (ProtobufCBinaryData){entry->key_bytes, (uint8_t *)entry->key};
    message->entry.value = context->only_keys ? NULL : &message->value;
    return dict_list_add(context->arena, &context->list, &message->entry);
}

enum execute_result run_dict_scan(const struct executor *executor, const struct wire_request *request,
                                  struct reply *reply)
{
    const Mcomp__V1__DictScan *scan = request->full->dict_scan;
    const struct structure_ref structure = structure_ref_from_part(executor->node, scan->part);
    const struct dict_scan_options options = {
        .only_keys = scan->only_keys, .prefix = scan->prefix.data, .prefix_bytes = scan->prefix.len};
    struct scan_context context = {.arena = executor->arena, .only_keys = scan->only_keys};
    struct err err;
    uint64_t next = scan->from;
    if (dict_reader_must_wait(executor->node, &structure, reply))
        return EXECUTED_WAIT;
    enum segment_outcome outcome = structure_clock_read(executor, &structure, &context.time);
    if (outcome == SEGMENT_DONE)
        outcome = dict_scan(executor, &structure, context.time.now_us / US_PER_MS, &next, &options, add_entry, &context,
                            &err);
    if (outcome == SEGMENT_DONE)
        outcome = check_still_there(executor, &structure, &err);
    if (outcome != SEGMENT_DONE)
        return dict_reply_not_executed(executor->node, request, reply, outcome, &err);
    Mcomp__V1__DictScanResult result = MCOMP__V1__DICT_SCAN_RESULT__INIT;
    result.n_entries = context.list.count;
    result.entries = (Mcomp__V1__DictEntry **)context.list.message;
    result.next = next;
    return dict_reply_scan(executor->node, request, reply, MCOMP__V1__RESPONSE__RESULT_DICT_SCAN, &result);
}
