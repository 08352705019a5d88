/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/event_log.h"

#include <inttypes.h>
#include <string.h>

#include "base/minmax.h"
#include "base/system_time.h"
#include "base/time_units.h"
#include "core/structures/log_capacity.h"
#include "server/structures/dict_lookup.h"
#include "server/migration/bounds.h"
#include "server/names/name_fetcher.h"
#include "server/structures/structure_table.h"
#include "storage/segment/changes/journaled.h"

#define READ_BYTES 65536u  /* Maximum bytes per read. */
#define READ_ENTRIES 4096u /* Maximum entries per read, so that an I/O thread can build the reply. */
#define ROUNDS_MAX 1000u   /* Attempts to read a log that keeps changing, before it is considered damaged. */
#define ROUNDS_AT_ONCE 4u  /* Attempts on an I/O thread before a worker takes over. */

static uint64_t block_offset(const struct dict_lookup *lookup, uint32_t block)
{
    return lookup->structure->offset + dict_block_offset(&lookup->dict, block);
}

static enum segment_outcome report_damage(const struct dict_lookup *lookup, uint32_t block)
{
    dict_lookup_set_damaged(lookup->executor, block_offset(lookup, block), lookup->err);
    return SEGMENT_UNDONE;
}

static enum segment_outcome report_grown(const struct dict_lookup *lookup)
{
    (void)err_set(lookup->err, MCOMP_NOT_FOUND, "the region may be longer by now: look its name up, and open it again");
    return SEGMENT_UNDONE;
}

/** Returns a number that changes when the log's region may have grown, since that renews the epoch of its first page.
 */
static uint64_t get_length_stamp(const struct dict_lookup *lookup)
{
    const struct node *node = lookup->executor->node;
    return node->structures ? page_epochs_get_stamp(restore_gate_epochs(node->gate), lookup->structure->offset, 1) : 0;
}

/** A log never becomes full, so its clients would never notice that the region has grown. Therefore a request with an
 *  outdated length is refused. */
enum segment_outcome event_log_find(struct dict_lookup *lookup)
{
    const struct executor *executor = lookup->executor;
    enum segment_outcome outcome = segment_read(executor->node->segment, lookup->structure->offset,
                                                sizeof lookup->header, lookup->header, executor->may_sleep);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (dict_lookup_parse_header(lookup->structure, lookup->header, &lookup->dict, lookup->err) != MCOMP_OK)
        return SEGMENT_UNDONE;
    struct structure_table *table = executor->node->structures;
    if (lookup->structure->id == 0)
        structure_table_confirm_length(table, lookup->dict.id, lookup->structure->offset, lookup->structure->length,
                                       get_length_stamp(lookup));
    else if (!structure_table_register(table, lookup->dict.id, lookup->structure->offset, lookup->structure->length))
        return report_grown(lookup);
    lookup->block = lookup->dict.current;
    return SEGMENT_DONE;
}

bool event_log_header_unchanged(struct dict_lookup *lookup, const uint8_t *bytes)
{
    lookup->moved = memcmp(bytes + lookup->structure->offset, lookup->header, sizeof lookup->header) != 0;
    return !lookup->moved;
}

/* ---- appending ---- */

struct append_context {
    struct dict_lookup lookup;
    struct step_txn *txn;
    uint64_t now_ms;
    bool is_full;
    struct events_change change;
};

static enum step_result run_append(struct segment_step *step, const uint8_t *bytes)
{
    struct append_context *append = step->arg;
    struct events_change *change = &append->change;
    uint64_t place = block_offset(&append->lookup, append->lookup.dict.current);
    if (!event_log_header_unchanged(&append->lookup, bytes))
        return STEP_NOTHING;
    if (structure_is_sealed(append->lookup.structure, bytes))
        return STEP_SEALED;
    enum dict_status status = events_append(bytes + place, &append->txn->steps->dict.value, append->now_ms, change);
    append->is_full = status == DICT_NO_SPACE;
    /* A refusal means that the current block is closed, which only damage can cause. */
    if (status == DICT_DAMAGED || status == DICT_REFUSED)
        (void)report_damage(&append->lookup, append->lookup.dict.current);
    if (status != DICT_DONE)
        return STEP_NOTHING;
    for (uint32_t i = 0; i < EVENTS_STORES && change->store[i].bytes > 0; i++)
        step->store[step->store_count++] =
            (struct step_store){place + change->store[i].at, change->store[i].bytes, change->store[i].data};
    append->txn->steps->encode(append->txn->steps, &(struct dict_step_result){.number = change->number}, NULL);
    return STEP_DONE;
}
_Static_assert(EVENTS_STORES <= STEP_STORES_MAX, "all stores of an append fit");

static enum segment_outcome attempt_append(void *arg, enum step_retry *retry)
{
    struct append_context *append = arg;
    const struct dict_lookup *lookup = &append->lookup;
    struct step_txn *txn = append->txn;
    struct segment_step step = {.span = {{lookup->structure->offset, DICT_HEADER_BYTES, false},
                                         {block_offset(lookup, lookup->dict.current), DICT_BLOCK_BYTES, true}},
                                .span_count = 2,
                                .answer_bytes = txn->answer_bytes,
                                .store_bytes = sizeof append->change + txn->steps->dict.value.bytes,
                                .run = run_append,
                                .arg = append};
    struct segment_items items = {.step = &step, .answer = txn->answer};
    append->is_full = append->lookup.moved = false;
    enum segment_outcome outcome = step_txn_submit(lookup->executor, txn, &items);
    *retry = append->is_full ? STEP_RETRY_CLEANUP : lookup->moved ? STEP_RETRY_LOOKUP : STEP_RETRY_NO;
    return outcome;
}

/** State of the transaction that advances a log to its next block. */
struct advance_context {
    struct dict_lookup *lookup;
    struct log_advance plan;
};

static enum step_result run_advance(struct segment_step *step, const uint8_t *bytes)
{
    struct advance_context *context = step->arg;
    struct dict_lookup *lookup = context->lookup;
    struct log_advance *advance = &context->plan;
    if (!event_log_header_unchanged(lookup, bytes))
        return STEP_NOTHING;
    if (structure_is_sealed(lookup->structure, bytes))
        return STEP_SEALED;
    enum dict_status status = events_advance(bytes + advance->full_offset, &advance->closed, &advance->opened);
    if (status != DICT_DONE) {
        (void)report_damage(lookup, lookup->dict.current);
        return STEP_NOTHING;
    }
    for (uint32_t i = 0; i < LOG_ADVANCE_STORES; i++)
        step->store[step->store_count++] = advance->store[i];
    step->store[step->store_count++] =
        (struct step_store){block_offset(lookup, advance->ring.current), sizeof advance->opened, &advance->opened};
    return STEP_DONE;
}

/** Asks for a longer region if the log is below its capacity, and is about to enter the last quarter of its blocks or
 *  to leave the last. Returns DONE if it may advance. It overwrites entries rather than wait for a node that is down,
 * or for space that has been refused before. */
static enum segment_outcome grow_towards_capacity(const struct dict_lookup *lookup)
{
    const struct executor *executor = lookup->executor;
    const struct structure_ref *structure = lookup->structure;
    const struct dict *log = &lookup->dict;
    uint32_t blocks_left = log->blocks - 1 - log->current;
    uint64_t capacity;
    if (blocks_left != 0 && blocks_left != log->blocks / 4 + 1)
        return SEGMENT_DONE;
    enum segment_outcome outcome = segment_read(executor->node->segment, structure->offset + LOG_CAPACITY_AT,
                                                sizeof capacity, &capacity, executor->may_sleep);
    if (outcome != SEGMENT_DONE || !log_is_below_capacity(log, capacity))
        return outcome;
    const struct space_demand demand = {.id = log->id,
                                        .offset = structure->offset,
                                        .length = structure->length,
                                        .need = blocks_left ? SPACE_SHORT : SPACE_FULL,
                                        .min_bytes = log_next_length(structure->length, capacity)};
    enum space_verdict verdict =
        migration_demand_space_cached(executor->node->migration, &demand, executor->received_ns);
    if (blocks_left || verdict == SPACE_REFUSED)
        return SEGMENT_DONE;
    if (verdict == SPACE_CHANGED)
        return report_grown(lookup);
    return migration_has_refused(executor->node->migration, &demand) ||
                   name_fetcher_is_directory_down(executor->node->names)
               ? SEGMENT_DONE
               : SEGMENT_MIGRATING;
}

/** If the region may have grown, a client must look up this region's length again before entries are overwritten. */
enum segment_outcome event_log_plan_advance(const struct dict_lookup *lookup, struct log_advance *advance)
{
    const struct executor *executor = lookup->executor;
    *advance = (struct log_advance){
        .full_offset = block_offset(lookup, lookup->dict.current),
        .ring = events_next_block(&lookup->dict),
        .store = {{lookup->structure->offset + EVENTS_RING_AT, sizeof advance->ring, &advance->ring},
                  {block_offset(lookup, lookup->dict.current), sizeof advance->closed, &advance->closed}}};
    memcpy(advance->header, lookup->header, sizeof advance->header);
    enum segment_outcome outcome = grow_towards_capacity(lookup);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (advance->ring.used == lookup->dict.used &&
        !structure_table_is_confirmed(executor->node->structures, lookup->dict.id, lookup->structure->offset,
                                      get_length_stamp(lookup)))
        return report_grown(lookup);
    return advance->ring.used > lookup->dict.used ? bounds_admit_block(lookup) : SEGMENT_DONE;
}

enum segment_outcome event_log_advance(struct dict_lookup *lookup)
{
    const struct executor *executor = lookup->executor;
    struct advance_context context = {.lookup = lookup};
    struct log_advance *plan = &context.plan;
    enum segment_outcome outcome = event_log_plan_advance(lookup, plan);
    if (outcome != SEGMENT_DONE)
        return outcome;
    struct segment_step step = {.span = {{lookup->structure->offset, DICT_HEADER_BYTES, true},
                                         {plan->full_offset, sizeof plan->closed, true},
                                         {block_offset(lookup, plan->ring.current), sizeof plan->opened, true}},
                                .span_count = 3,
                                .store_bytes = sizeof *plan,
                                .run = run_advance,
                                .arg = &context};
    struct segment_items items = {.step = &step};
    struct lane_view view;
    outcome = segment_execute(executor->node->segment, executor->writer, NULL, &items, &view, executor->may_sleep);
    return outcome == SEGMENT_UNDONE && lookup->moved ? SEGMENT_DONE : outcome;
}

static enum segment_outcome find_current_block(void *arg)
{
    struct append_context *append = arg;
    return event_log_find(&append->lookup);
}

static enum segment_outcome start_next_block(void *arg)
{
    struct append_context *append = arg;
    return event_log_advance(&append->lookup);
}

enum segment_outcome event_log_append(const struct executor *executor, struct step_txn *txn, struct err *err)
{
    struct append_context append;
    dict_lookup_init(&append.lookup, executor, txn->steps, err);
    append.txn = txn;
    append.now_ms = system_wall_us() / US_PER_MS;
    txn->steps->answer = txn->answer;
    return step_retry_loop(executor, (struct step_callbacks){find_current_block, attempt_append, start_next_block},
                           &append);
}

/* ---- reading ---- */

static bool read_block_header(void *arg, uint32_t block, uint8_t header[DICT_BLOCK_HEADER_BYTES])
{
    const struct dict_lookup *lookup = arg;
    return segment_read(lookup->executor->node->segment, block_offset(lookup, block), DICT_BLOCK_HEADER_BYTES, header,
                        lookup->executor->may_sleep) == SEGMENT_DONE;
}

/** Returns why read_block_header() has failed. Workers wait for busy blocks, so on a worker the cause is a prepared
 *  transaction's lock. */
static enum segment_outcome unreadable_outcome(const struct dict_lookup *lookup)
{
    return lookup->executor->may_sleep ? SEGMENT_LOCKED : SEGMENT_BUSY;
}

/** Reads the header of the current block. Returns UNDONE without an error if the log has advanced meanwhile. */
static enum segment_outcome read_newest(struct dict_lookup *lookup, struct events_block_header *newest)
{
    struct copy_source source = {lookup->executor, lookup->structure->offset, SEGMENT_DONE};
    enum structure_status status = structure_read_log_block((struct structure_source){copy_source_read, &source},
                                                            &lookup->dict, lookup->dict.current, newest);
    if (status == STRUCTURE_UNREADABLE)
        return source.outcome;
    if (status == STRUCTURE_DAMAGED)
        return report_damage(lookup, lookup->dict.current);
    return newest->is_closed ? SEGMENT_UNDONE : SEGMENT_DONE;
}

static enum segment_outcome report_no_memory(const struct dict_lookup *lookup)
{
    (void)err_set(lookup->err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    return SEGMENT_UNDONE;
}

/** Returns the later of `position` and the journal position of the block's last change. */
static uint64_t journal_position(const struct dict_lookup *lookup, uint32_t block, uint64_t position)
{
    uint64_t seen = lookup->executor->node->journal
                        ? segment_journal_required_position(lookup->executor->node->segment,
                                                            block_offset(lookup, block), DICT_BLOCK_BYTES)
                        : 0;
    return MAX(seen, position);
}

/** Copies entries of a block without locks, which nearly always works. Returns false if the caller must read with
 *  locks. */
static bool try_optimistic_select(const struct dict_lookup *lookup, uint32_t block, uint64_t number, uint32_t entries,
                                  struct events_range *run, uint8_t **copy)
{
    const struct segment *segment = lookup->executor->node->segment;
    struct segment_glance glance = {0};
    const uint8_t *bytes = segment_look(segment, &glance, block_offset(lookup, block), DICT_BLOCK_BYTES);
    if (!bytes || !events_select(bytes, number, entries, READ_BYTES, run) ||
        !(*copy = arena_alloc(lookup->executor->arena, run->end - run->at + 1)))
        return false;
    memcpy(*copy, bytes + run->at, run->end - run->at);
    return segment_stood_still(segment, &glance);
}

static enum segment_outcome select_entries(const struct dict_lookup *lookup, uint32_t block, uint64_t number,
                                           uint32_t entries, struct events_range *run, uint8_t **copy)
{
    const struct executor *executor = lookup->executor;
    if (try_optimistic_select(lookup, block, number, entries, run, copy))
        return SEGMENT_DONE;
    uint8_t *whole = arena_alloc(executor->arena, DICT_BLOCK_BYTES);
    if (!whole)
        return report_no_memory(lookup);
    enum segment_outcome outcome = segment_read(executor->node->segment, block_offset(lookup, block), DICT_BLOCK_BYTES,
                                                whole, executor->may_sleep);
    if (outcome != SEGMENT_DONE)
        return outcome;
    *copy = whole;
    if (!events_select(whole, number, entries, READ_BYTES, run))
        return report_damage(lookup, block);
    *copy = whole + run->at;
    return SEGMENT_DONE;
}

/** Makes one attempt to read the entries. Returns UNDONE without an error if concurrent appends invalidated it. */
static enum segment_outcome try_to_read(struct dict_lookup *lookup, struct event_log_query *query)
{
    uint64_t number = query->after + 1;
    struct events_range run;
    uint8_t *copy = NULL;
    uint32_t block = lookup->dict.current;
    if (number < query->newest.first)
        block = events_find_block(&lookup->dict, number, read_block_header, lookup);
    if (block == DICT_NO_BLOCK)
        return unreadable_outcome(lookup);
    enum segment_outcome outcome = select_entries(lookup, block, number, query->max_entries, &run, &copy);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (run.entries == 0)
        return SEGMENT_UNDONE;
    /* The entry was overwritten. The run starts at the oldest entry only if the log has not advanced meanwhile. */
    if (run.number != number) {
        struct dict_lookup now = *lookup;
        outcome = event_log_find(&now);
        if (outcome != SEGMENT_DONE || memcmp(now.header, lookup->header, sizeof now.header) != 0)
            return outcome == SEGMENT_DONE ? SEGMENT_UNDONE : outcome;
    }
    query->number = run.number;
    query->entries = run.entries;
    query->bytes = copy;
    query->end = copy + (run.end - run.at);
    query->next = MAX(run.number + run.entries, query->next);
    query->position = journal_position(lookup, block, query->position);
    return SEGMENT_DONE;
}

/* Verifies that the reader's last entry is still in the log. After a drop, a restore or a loss of recent writes,
 * another entry may have its number, but not its time. An entry that was overwritten cannot be verified. Call this
 * after the read, so that entries of a log that replaced the old one meanwhile are refused. Returns UNDONE without an
 * error if the log has moved on to another block. */
static enum segment_outcome verify_position(struct dict_lookup *lookup, struct event_log_query *query)
{
    struct events_range run;
    struct event event;
    uint8_t *copy = NULL;
    if (query->after == 0 || (query->after_ms == 0 && (query->entries > 0 || !query->wants_after_ms)))
        return SEGMENT_DONE;
    uint32_t block = query->after < query->newest.first
                         ? events_find_block(&lookup->dict, query->after, read_block_header, lookup)
                         : lookup->dict.current;
    if (block == DICT_NO_BLOCK)
        return unreadable_outcome(lookup);
    enum segment_outcome outcome = select_entries(lookup, block, query->after, 1, &run, &copy);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (run.entries == 0)
        return SEGMENT_UNDONE;
    bool is_there = run.number == query->after && events_parse_entry(copy, copy + (run.end - run.at), &event);
    if (!is_there || query->after_ms == 0 || query->after_ms == event.time_ms) {
        query->after_ms = is_there ? event.time_ms : 0;
        return SEGMENT_DONE;
    }
    (void)err_set(lookup->err, MCOMP_OUT_OF_RANGE,
                  "entry %" PRIu64
                  " is not the one that was read: the log was dropped or restored since. Read it again from "
                  "the start, or from an entry that it still has",
                  query->after);
    return SEGMENT_UNDONE;
}

/** Makes one attempt to read and verify the entries after query->after, of which there may be none. */
static enum segment_outcome try_query(struct dict_lookup *lookup, void *arg)
{
    struct event_log_query *query = arg;
    query->append_offset = block_offset(lookup, lookup->dict.current);
    query->page_writes = segment_page_writes(lookup->executor->node->segment, query->append_offset);
    enum segment_outcome outcome = read_newest(lookup, &query->newest);
    if (outcome != SEGMENT_DONE)
        return outcome;
    query->next = query->newest.first + query->newest.entries;
    query->entries = 0;
    query->position = journal_position(lookup, lookup->dict.current, 0);
    if (query->after < query->next) {
        outcome = query->after + 1 < query->next ? try_to_read(lookup, query) : SEGMENT_DONE;
        return outcome == SEGMENT_DONE ? verify_position(lookup, query) : outcome;
    }
    (void)err_set(lookup->err, MCOMP_OUT_OF_RANGE,
                  "the log has no entry %" PRIu64 " yet: the last is %" PRIu64
                  ". If it was restored, read on from there",
                  query->after, query->next - 1);
    return SEGMENT_UNDONE;
}

static enum segment_outcome try_usage(struct dict_lookup *lookup, void *arg)
{
    struct copy_source source = {lookup->executor, lookup->structure->offset, SEGMENT_DONE};
    struct events_block_header newest;
    struct dict_lookup now = *lookup;
    enum segment_outcome outcome = read_newest(lookup, &newest);
    if (outcome != SEGMENT_DONE)
        return outcome;
    enum structure_status status =
        structure_count_log((struct structure_source){copy_source_read, &source}, &lookup->dict, &newest, arg);
    outcome = status == STRUCTURE_UNREADABLE ? source.outcome : event_log_find(&now);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (memcmp(now.header, lookup->header, sizeof now.header) != 0)
        return SEGMENT_UNDONE;
    return status == STRUCTURE_OK ? SEGMENT_DONE : report_damage(lookup, events_oldest_block(&lookup->dict));
}

/** Repeats an attempt until it sees a consistent log. The attempt returns UNDONE without an error if the log has
 *  advanced meanwhile. */
static enum segment_outcome retry_read(struct dict_lookup *lookup,
                                       enum segment_outcome (*attempt)(struct dict_lookup *lookup, void *arg),
                                       void *arg)
{
    lookup->err->code = MCOMP_OK;
    for (uint32_t rounds = 0; rounds < ROUNDS_MAX; rounds++) {
        if (!lookup->executor->may_sleep && rounds == ROUNDS_AT_ONCE)
            return SEGMENT_BUSY;
        enum segment_outcome outcome = event_log_find(lookup);
        if (outcome == SEGMENT_DONE)
            outcome = attempt(lookup, arg);
        if (outcome != SEGMENT_UNDONE || lookup->err->code != MCOMP_OK)
            return outcome;
    }
    return report_damage(lookup, lookup->dict.current);
}

enum segment_outcome event_log_usage(const struct executor *executor, const struct structure_ref *structure,
                                     struct structure_usage *usage, struct err *err)
{
    return retry_read(&(struct dict_lookup){.executor = executor, .structure = structure, .err = err}, try_usage,
                      usage);
}

enum segment_outcome event_log_read(const struct executor *executor, const struct structure_ref *structure,
                                    struct event_log_query *query, struct err *err)
{
    query->max_entries = query->max_entries && query->max_entries < READ_ENTRIES ? query->max_entries : READ_ENTRIES;
    return retry_read(&(struct dict_lookup){.executor = executor, .structure = structure, .err = err}, try_query,
                      query);
}
