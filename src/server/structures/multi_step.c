/* SPDX-License-Identifier: Apache-2.0 */
/** The executor first looks up the blocks of all steps. With these locked, it evaluates the steps in order. If several
 *  steps use one block, the later ones see a copy with the earlier changes. All changes are stored together at the
 *  end. */
#include "server/structures/multi_step.h"

#include <stdlib.h>
#include <string.h>

#include "base/hot_path.h"
#include "base/le.h"
#include "base/time_units.h"
#include "base/varint.h"
#include "server/structures/dict_lookup.h"
#include "server/structures/event_log.h"
#include "server/structures/job_lookup.h"
#include "server/structures/structure_clock.h"
#include "storage/segment/layout.h"

#define HEADER_BYTES (JOBS_HEADER_AT + sizeof(struct jobs_header))
#define STACK_STEPS 4u
#define SPANS_OF_STEP 4u
/* A step on a job may also write a link to its details, a due time and the queue's header. */
#define STORES_OF_STEP (DICT_STORES_MAX + 3)
#define SPANS_OF_KEY 6u /* A step with a job's key has two more blocks, each with a slot and a due time. */
_Static_assert(SPANS_OF_STEP + SPANS_OF_KEY <= STORES_OF_STEP + MULTI_STEP_ITEMS_OF_KEY,
               "there are no more spans than stores");
_Static_assert(DICT_STORES_MAX + 1 <= MULTI_STEP_ITEMS_OF_KEY &&
                   MULTI_STEP_MAX * MULTI_STEP_ITEMS_OF_KEY <= MULTI_STEP_ITEMS_MAX,
               "each step may have a key");
_Static_assert(EVENTS_STORES + LOG_ADVANCE_STORES <= STORES_OF_STEP, "an append has no more");
_Static_assert(MULTI_STEP_MAX *STORES_OF_STEP + MULTI_STEP_ITEMS_MAX <= MULTI_RANGES_MAX,
               "all stores fit into a redo record");
_Static_assert(2 * MULTI_STEP_MAX <= DICT_PLANNED_MAX, "room can be made for all steps and their keys");

/** A region that the transaction's steps use. */
struct region_state {
    const struct structure_ref *structure;
    struct jobs_header header;        /* For a queue: its header after the steps so far. */
    const struct dict_lookup *lookup; /* A lookup that has parsed the header in this attempt, or NULL. */
    struct log_advance *advance;      /* For a log: an advance that is part of the transaction, or NULL. */
    bool is_queue, is_log, has_header;
    bool stores_time; /* A step may store a time here. */
    struct structure_time time;
    uint64_t last;       /* Number of the newest job, including those that this transaction may put. */
    uint64_t found_last; /* Number of the newest job when the blocks were looked up. */
    bool is_outnumbered; /* Another transaction has put a job since then, so the numbers chosen here are in use. */
};

/** A block that the transaction's steps use. */
struct block_state {
    const struct region_state *region;
    uint64_t offset, due_at; /* Segment offsets of the block and, for a queue, of its due time. */
    bool has_writer;         /* An access that was looked up so far may change the block. */
    const uint8_t *current;  /* The block's bytes after the steps so far. */
    uint8_t *copy;           /* Private copy if an access follows one that may change the block, else NULL. */
    uint64_t due_us;         /* The block's due time after the steps so far. */
    uint64_t found_due_us;   /* The block's due time before the transaction. */
    bool is_changed;
};

/** A step's access to one block. */
struct access {
    struct dict_lookup lookup;
    struct block_state *block; /* NULL if the step does not need this access. */
    uint8_t key[JOBS_KEY_BYTES];
    uint64_t number;      /* Number of the job, or 0. */
    uint32_t added_bytes; /* Bytes by which this access has extended the block's used space. */
};

/** Indexes of a step's accesses. Only a step with a job's key has more than the first. */
enum {
    ACCESS_ENTRY,  /* The entry, job or log entry that the step is about. A cancellation by key has none. */
    ACCESS_KEY,    /* The record of the job's key. */
    ACCESS_HOLDER, /* The job that this record named when it was looked up, if any. */
    ACCESSES_OF_KEY
};

/** Execution state of one step. */
struct step_state {
    struct access *access;
    uint32_t access_count;
    struct step *step;
    struct region_state *region;
    struct dict_change *key_change; /* For a step with a job's key, the change of the key's record. */
    union {
        struct dict_change dict;
        struct jobs_change job;
        struct events_change event;
    } change;
};

struct txn_context {
    const struct executor *executor;
    struct step_txn *txn;
    struct err *err;
    struct step_state *state; /* This array and the next have one element per step. */
    struct region_state *region;
    struct access *access; /* The accesses of all steps, in order. The next two arrays have one element per access. */
    struct block_state *block;
    uint8_t **copy;
    uint32_t access_count, region_count, block_count, copy_count;
    uint64_t *sum; /* The new value of each add item. */
    struct step_span *span;
    struct step_span *held_span; /* Spans that stay locked after a prepare (see struct step_arrays). */
    struct step_store *store;
    uint32_t span_count, held_count, store_count;
    bool moved;          /* A lookup is out of date and must be repeated. */
    struct access *full; /* The access that found its block full, or NULL. */
};

/** The arrays of a txn_context, for up to STACK_STEPS steps without other items or keys of jobs. */
struct stack_arrays {
    struct region_state region[STACK_STEPS];
    struct access access[STACK_STEPS];
    struct block_state block[STACK_STEPS];
    uint8_t *copy[STACK_STEPS];
    struct step_span span[STACK_STEPS * SPANS_OF_STEP], held_span[STACK_STEPS * SPANS_OF_STEP];
    struct step_store store[STACK_STEPS * STORES_OF_STEP];
    struct step_state state[STACK_STEPS];
};

static bool is_job(const struct step_state *state)
{
    return state->step->job.kind != 0;
}

static bool is_append(const struct step_state *state)
{
    return !is_job(state) && state->step->dict.kind == DICT_APPEND;
}

static bool is_in_log(const struct access *access)
{
    return access->lookup.structure->kind == DICTIONARY_LOG;
}

/* ---- finding the blocks ---- */

static struct region_state *find_region(struct txn_context *context, const struct structure_ref *structure)
{
    struct region_state *region = context->region, *end = region + context->region_count;
    while (region < end && region->structure->offset != structure->offset)
        region++;
    if (region == end) {
        *region = (struct region_state){.structure = structure};
        context->region_count++;
    }
    region->is_queue |= structure->kind == DICTIONARY_QUEUE;
    region->is_log |= structure->kind == DICTIONARY_LOG;
    return region;
}

/** Returns the state of the lookup's block, adding it if it is new. Returns NULL if memory runs out. */
static struct block_state *block_of(struct txn_context *context, const struct step_state *state,
                                    const struct dict_lookup *lookup)
{
    uint64_t region_offset = lookup->structure->offset,
             offset = region_offset + dict_block_offset(&lookup->dict, lookup->block);
    struct block_state *block = context->block, *end = block + context->block_count;
    while (block < end && block->offset != offset)
        block++;
    if (block == end) {
        *block = (struct block_state){.region = state->region,
                                      .offset = offset,
                                      .due_at = region_offset + dict_due_offset(&lookup->dict, lookup->block)};
        context->block_count++;
    }
    bool needs_copy = block->has_writer && !block->copy;
    block->has_writer |= state->step->dict.kind != DICT_CHECK;
    if (!needs_copy)
        return block;
    uint8_t **copy = &context->copy[context->copy_count++];
    *copy = *copy ? *copy : arena_alloc(context->executor->arena, DICT_BLOCK_BYTES);
    block->copy = *copy;
    return *copy ? block : NULL;
}

/** Records that the step uses the block that an access has looked up. */
static enum segment_outcome use_block(struct txn_context *context, const struct step_state *state,
                                      struct access *access)
{
    access->block = block_of(context, state, &access->lookup);
    if (access->block)
        return SEGMENT_DONE;
    (void)err_set(context->err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    return SEGMENT_UNDONE;
}

/** Looks up a key's block with the header that an `earlier` lookup has parsed. Returns false if it needs
 * dict_lookup_find(). */
static bool find_with_known_header(struct dict_lookup *lookup, const struct dict_lookup *earlier)
{
    const struct structure_ref *structure = lookup->structure;
    struct copy_source source = {lookup->executor, structure->offset, SEGMENT_DONE};
    if (!earlier || earlier->structure->id != structure->id || earlier->structure->kind != structure->kind)
        return false;
    memcpy(lookup->header, earlier->header, sizeof lookup->header);
    lookup->dict = earlier->dict;
    lookup->hash = dict_hash(&lookup->dict, lookup->key, lookup->key_bytes);
    lookup->slot = dict_slot(&lookup->dict, lookup->hash);
    return structure_find_block((struct structure_source){copy_source_read, &source}, &lookup->dict, lookup->hash,
                                &lookup->block) == STRUCTURE_OK;
}

/** Looks up the block to append to. Abandons the planned advance if another transaction has changed the log's header.
 */
static enum segment_outcome find_log_block(struct region_state *region, struct dict_lookup *lookup)
{
    enum segment_outcome outcome = event_log_find(lookup);
    if (outcome != SEGMENT_DONE || !region->advance)
        return outcome;
    if (!region->lookup && memcmp(region->advance->header, lookup->header, sizeof lookup->header) != 0)
        region->advance = NULL;
    else
        lookup->block = region->advance->ring.current;
    return SEGMENT_DONE;
}

static enum segment_outcome find_block(struct txn_context *context, const struct step_state *state,
                                       struct access *access)
{
    enum segment_outcome outcome = SEGMENT_DONE;
    if (is_in_log(access))
        outcome = find_log_block(state->region, &access->lookup);
    else if (!find_with_known_header(&access->lookup, state->region->lookup))
        outcome = dict_lookup_find(&access->lookup);
    state->region->lookup = &access->lookup;
    return outcome == SEGMENT_DONE ? use_block(context, state, access) : outcome;
}

static enum segment_outcome find_job_block(struct txn_context *context, const struct step_state *state,
                                           struct access *access, uint64_t number)
{
    access->number = number;
    jobs_encode_key(number, access->key);
    return find_block(context, state, access);
}

static bool puts_same_key(const struct step_state *earlier, const struct step_state *state)
{
    const struct job_details *one = &earlier->step->job.details, *other = &state->step->job.details;
    return earlier->region == state->region && earlier->step->job.kind == JOB_PUT &&
           one->key_bytes == other->key_bytes && memcmp(one->key, other->key, one->key_bytes) == 0;
}

/** Looks up the blocks of a key's record and of the job that it names. The step also uses the block of any job that an
 *  earlier step puts with the key. */
static enum segment_outcome find_key_blocks(struct txn_context *context, struct step_state *state)
{
    const struct job_details *details = &state->step->job.details;
    struct access *holder = &state->access[ACCESS_HOLDER];
    holder->block = NULL;
    enum segment_outcome outcome = job_lookup_key(context->executor, &state->step->structure, details->key,
                                                  details->key_bytes, &holder->number, context->err);
    if (outcome == SEGMENT_DONE && holder->number != 0)
        outcome = find_job_block(context, state, holder, holder->number);
    for (const struct step_state *earlier = context->state; outcome == SEGMENT_DONE && earlier < state; earlier++)
        if (puts_same_key(earlier, state))
            outcome = use_block(context, state, earlier->access);
    return outcome == SEGMENT_DONE ? find_block(context, state, &state->access[ACCESS_KEY]) : outcome;
}

static enum segment_outcome find_step_blocks(struct txn_context *context, struct step_state *state)
{
    const struct job_step *job = &state->step->job;
    if (!is_job(state))
        return find_block(context, state, state->access);
    bool has_key = step_has_job_key(state->step);
    enum segment_outcome outcome = has_key ? find_key_blocks(context, state) : SEGMENT_DONE;
    if (outcome != SEGMENT_DONE || (has_key && job->kind == JOB_CANCEL))
        return outcome;
    return find_job_block(context, state, state->access,
                          job->kind == JOB_PUT && !job->number ? ++state->region->last : job->number);
}

/** Looks up the blocks of all steps. */
static enum segment_outcome find_blocks(void *arg)
{
    struct txn_context *context = arg;
    const struct executor *executor = context->executor;
    enum segment_outcome outcome = SEGMENT_DONE;
    context->block_count = context->copy_count = 0;
    for (uint32_t i = 0; outcome == SEGMENT_DONE && i < context->region_count; i++) {
        struct region_state *region = &context->region[i];
        struct jobs_header header = {0};
        if (region->is_queue)
            outcome = segment_read(executor->node->segment, job_queue_header_offset(region->structure), sizeof header,
                                   (uint8_t *)&header, executor->may_sleep);
        region->lookup = NULL;
        region->last = region->found_last = header.last;
    }
    for (uint32_t i = 0; outcome == SEGMENT_DONE && i < context->txn->step_count; i++)
        outcome = find_step_blocks(context, &context->state[i]);
    return outcome;
}

static void add_span(struct txn_context *context, uint64_t offset, uint64_t length, bool write)
{
    if (length > 0)
        context->span[context->span_count++] = (struct step_span){offset, length, write};
}

/** Adds the span of an access's slot, or extends that of its region's header if this needs no other permit. */
static void add_slot_span(struct txn_context *context, const struct access *access)
{
    struct step_span *header = &context->span[access->block->region - context->region];
    uint64_t end = dict_slot_offset(access->lookup.slot) + DICT_WORD_BYTES;
    if (header->write || header->offset % STRIPE_BYTES + end > STRIPE_BYTES)
        add_span(context, header->offset + end - DICT_WORD_BYTES, DICT_WORD_BYTES, false);
    else if (end > header->length)
        header->length = end;
}

static void collect_spans(struct txn_context *context)
{
    const struct step_txn *txn = context->txn;
    context->span_count = 0;
    for (const struct region_state *region = context->region; region < context->region + context->region_count;
         region++)
        add_span(context, region->structure->offset, region->is_log ? DICT_HEADER_BYTES : HEADER_BYTES,
                 region->is_queue || region->advance);
    for (const struct access *access = context->access; access < context->access + context->access_count; access++)
        if (access->block && !is_in_log(access))
            add_slot_span(context, access);
    for (const struct block_state *block = context->block; block < context->block + context->block_count; block++) {
        add_span(context, block->offset, DICT_BLOCK_BYTES, true);
        if (block->region->is_queue)
            add_span(context, block->due_at, sizeof block->due_us, true);
        else if (block->region->advance)
            add_span(context, block->region->advance->full_offset, sizeof(struct events_block_header), true);
    }
    for (const struct txn_item *item = txn->items; item < txn->items + txn->item_count; item++)
        add_span(context, item->address - context->executor->node->base, item->length, txn_item_changes(item));
}

/* ---- addresses ---- */

static void record_difference(struct step_txn *txn, uint32_t compare, const struct txn_item *item, const uint8_t *found)
{
    struct segment_difference *difference = &txn->differences[txn->difference_count++];
    difference->compare = compare;
    difference->bytes = item->length <= TXN_FOUND_BYTES_MAX ? (uint32_t)item->length : 0;
    memcpy(difference->found, found, difference->bytes);
}

/** Evaluates all compares. Returns false if any fails, and sets *failed to the first one. */
static bool eval_compares(struct txn_context *context, const uint8_t *bytes, uint32_t *failed)
{
    struct step_txn *txn = context->txn;
    const struct segment_filter *filter = context->executor->filter;
    uint32_t compares = 0;
    txn->difference_count = 0;
    for (const struct txn_item *item = txn->items; item < txn->items + txn->item_count; item++) {
        const uint8_t *found = bytes + (item->address - context->executor->node->base);
        if (item->kind == TXN_ITEM_COMPARE && segment_filter_applies(filter, item)) {
            if (!segment_filter_compare(filter, item, found, &txn->differences[txn->difference_count]))
                txn->differences[txn->difference_count++].compare = compares;
        } else if (item->kind == TXN_ITEM_COMPARE && item->length > 0 && memcmp(found, item->data, item->length) != 0) {
            record_difference(txn, compares, item, found);
        }
        compares += item->kind == TXN_ITEM_COMPARE;
    }
    if (txn->difference_count > 0)
        *failed = txn->differences[0].compare | STEP_REFUSAL;
    return txn->difference_count == 0;
}

static void add_store(struct txn_context *context, uint64_t offset, uint64_t length, const void *data)
{
    context->store[context->store_count++] = (struct step_store){offset, length, data};
}

/** Evaluates the reads, writes and adds. Copies what reads and adds find into the answer, and returns the end of these
 *  bytes. */
static uint8_t *eval_items(struct txn_context *context, const uint8_t *bytes)
{
    const struct step_txn *txn = context->txn;
    const struct txn_item *end = txn->items + txn->item_count;
    const struct segment_filter *filter = context->executor->filter;
    uint8_t *answer = txn->answer;
    uint64_t *sum = context->sum;
    for (const struct txn_item *item = txn->items; item < end; item++) {
        if (item->kind != TXN_ITEM_READ || item->length == 0)
            continue;
        const uint8_t *stored = bytes + (item->address - context->executor->node->base);
        memcpy(answer, stored, item->length);
        if (segment_filter_applies(filter, item))
            (void)filter->mask(filter, item, stored, answer);
        answer += item->length;
    }
    for (const struct txn_item *item = txn->items; item < end; item++) {
        uint64_t offset = item->address - context->executor->node->base;
        if (item->kind == TXN_ITEM_WRITE && item->length > 0)
            add_store(context, offset, item->length, item->data);
        if (item->kind != TXN_ITEM_ADD)
            continue;
        memcpy(answer, bytes + offset, ATOMIC_WORD_BYTES);
        le64_put((uint8_t *)sum, le64_get(answer) + item->delta);
        add_store(context, offset, ATOMIC_WORD_BYTES, sum++);
        answer += ATOMIC_WORD_BYTES;
    }
    return answer;
}

/* ---- steps ---- */

/** Returns the offset after the last entry in the access's block. */
static uint32_t used_bytes(const struct access *access, const uint8_t *block)
{
    struct dict_counts counts;
    struct events_block_header events;
    if (is_in_log(access))
        return events_parse_header(block, &events) ? events.end : DICT_BLOCK_BYTES;
    /* Damage is reported later. */
    return dict_parse_counts(&access->lookup.dict, block, &counts) ? counts.end : DICT_BLOCK_BYTES;
}

/** Queues a step's writes to a block, and applies them to the block's private copy if it has one. */
static void apply_stores(struct txn_context *context, struct access *access, const struct dict_block_write *stores,
                         uint32_t count)
{
    struct block_state *block = access->block;
    if (count == 0)
        return;
    uint32_t end = block->copy ? used_bytes(access, block->current) : 0;
    block->is_changed = true;
    if (block->copy && block->current != block->copy) {
        memcpy(block->copy, block->current, end);
        block->current = block->copy;
    }
    for (const struct dict_block_write *store = stores; store < stores + count; store++) {
        if (block->copy && store->bytes > 0)
            memcpy(block->copy + store->at, store->data, store->bytes);
        if (store->bytes > 0)
            add_store(context, block->offset + store->at, store->bytes,
                      block->copy ? block->copy + store->at : store->data);
    }
    access->added_bytes += block->copy ? used_bytes(access, block->copy) - end : 0;
}

/** Records the long values that the step involves. Returns false if the step cannot proceed yet. */
static bool record_long_values(struct step *step, const struct dict_lookup *lookup, struct dict_value *value,
                               const struct dict_long_ref *removed)
{
    return !lookup->dict.has_pieces ||
           long_refs_record(&step->refs, lookup->executor->may_sleep, lookup->hash, value, removed);
}

/** Evaluates a queue step on the job of `access`, without encoding its result. Like the following functions, returns
 *  DICT_STALE_DUE_TIME if the step cannot proceed yet. */
static enum dict_status change_job(struct txn_context *context, struct step_state *state, struct access *access,
                                   uint32_t *refusal)
{
    struct block_state *block = access->block;
    struct region_state *region = state->region;
    struct jobs_change *change = &state->change.job;
    struct job_step step = state->step->job;
    const struct jobs_step_input view = {.dict = &access->lookup.dict,
                                         .block = block->current,
                                         .head = region->header,
                                         .due_us = block->due_us,
                                         .now_us = access->lookup.now_us,
                                         .started_us = job_queue_started_us(context->executor->node, &region->time),
                                         .is_full = access->lookup.is_out_of_space};
    context->moved = step.kind == JOB_PUT && !step.number && region->is_outnumbered;
    if (context->moved)
        return DICT_STALE_DUE_TIME;
    step.number = access->number;
    enum dict_status status = jobs_eval_step(&view, &step, change);
    *refusal = change->block.refusal;
    if (status != DICT_DONE || !record_long_values(state->step, &access->lookup, NULL, &change->released))
        return status == DICT_DONE ? DICT_STALE_DUE_TIME : status;
    apply_stores(context, access, change->block.store, change->block.store_count);
    apply_stores(context, access, change->details, change->details_count);
    block->due_us = change->due_us;
    region->header = change->head;
    region->has_header |= change->has_head;
    return DICT_DONE;
}

static enum dict_status eval_job(struct txn_context *context, struct step_state *state, struct access *access,
                                 uint32_t *refusal)
{
    enum dict_status status = change_job(context, state, access, refusal);
    if (status == DICT_DONE)
        state->step->encode(state->step, NULL, &state->change.job.job);
    return status;
}

/** Returns an access to the job that a key's record names now: this step's own, or that of an earlier step that has put
 *  the job. Returns NULL if another transaction has changed the record since the lookup. */
static struct access *find_holder(const struct txn_context *context, const struct step_state *state, uint64_t number)
{
    if (state->access[ACCESS_HOLDER].number == number)
        return &state->access[ACCESS_HOLDER];
    for (const struct step_state *earlier = context->state; earlier < state; earlier++)
        if (earlier->access->number == number && puts_same_key(earlier, state))
            return earlier->access;
    return NULL;
}

/** Evaluates a put with a key. `holder` is the access to the job that `record` names, or NULL. Sets *last to the access
 *  that a failure refers to. */
static enum dict_status eval_unique_put(struct txn_context *context, struct step_state *state,
                                        const struct job_key_record *record, struct access *holder,
                                        struct access **last, uint32_t *refusal)
{
    const struct job_step *step = &state->step->job;
    struct access *key = &state->access[ACCESS_KEY];
    const struct dict *dict = &key->lookup.dict;
    uint64_t now_us = jobs_now_us(&state->region->header, key->lookup.now_us), now_ms = now_us / US_PER_MS;
    struct job job;
    *last = holder;
    enum dict_status status = holder ? jobs_get(dict, holder->block->current, holder->number, &job) : DICT_REFUSED;
    if (status == DICT_DAMAGED)
        return status;
    if (status == DICT_DONE)
        jobs_update_phase(&job, dict, now_us, job_queue_started_us(context->executor->node, &state->region->time));
    const struct dict_step_result result = {
        .found = job_key_is_in_use(record, status == DICT_DONE && job.phase != JOB_FAILED, step->period_ms, now_us),
        .retry_ms = step->period_ms ? job_period_end_ms(now_ms, step->period_ms) - now_ms : 0};
    state->step->refs.is_unused = result.found;
    state->step->encode(state->step, &result,
                        &(struct job){.number = result.found ? record->header.job : state->access->number});
    if (result.found)
        return DICT_DONE;
    *last = state->access;
    status = change_job(context, state, state->access, refusal);
    if (status != DICT_DONE)
        return status;
    *last = key;
    status = job_key_eval_assign(dict, key->block->current, step->details.key, step->details.key_bytes,
                                 state->access->number, step->period_ms, now_us, state->key_change);
    if (status == DICT_DONE)
        apply_stores(context, key, state->key_change->store, state->key_change->store_count);
    return status;
}

/** Evaluates a put or a cancellation with a job's key. Sets *last to the access that a failure refers to. */
static enum dict_status eval_job_with_key(struct txn_context *context, struct step_state *state, struct access **last,
                                          uint32_t *refusal)
{
    const struct job_step *step = &state->step->job;
    struct access *key = &state->access[ACCESS_KEY];
    struct job_key_record record;
    *last = key;
    if (job_key_get(&key->lookup.dict, key->block->current, step->details.key, step->details.key_bytes, &record) ==
        DICT_DAMAGED)
        return DICT_DAMAGED;
    struct access *holder = record.header.job ? find_holder(context, state, record.header.job) : NULL;
    context->moved = record.header.job && !holder;
    if (context->moved)
        return DICT_STALE_DUE_TIME;
    if (step->kind == JOB_PUT)
        return eval_unique_put(context, state, &record, holder, last, refusal);
    *refusal = DICT_ABSENT;
    *last = holder ? holder : key;
    return holder ? eval_job(context, state, holder, refusal) : DICT_REFUSED;
}

static enum dict_status eval_entry(struct txn_context *context, struct step_state *state, uint32_t *refusal)
{
    struct access *access = state->access;
    struct dict_step_result answer;
    state->step->dict.hash = access->lookup.hash;
    enum dict_status status = dict_eval_step(access->block->current, access->lookup.dict.generation, &state->step->dict,
                                             access->lookup.now_us, &state->change.dict, &answer);
    *refusal = state->change.dict.refusal;
    if (status != DICT_DONE ||
        !record_long_values(state->step, &access->lookup, answer.has_value ? &answer.value : NULL, &answer.released))
        return status == DICT_DONE ? DICT_STALE_DUE_TIME : status;
    state->step->encode(state->step, &answer, NULL);
    apply_stores(context, access, state->change.dict.store, state->change.dict.store_count);
    return DICT_DONE;
}

/** Closes the log's full block, and lets the appends see the next one as empty. */
static enum dict_status eval_advance(struct txn_context *context, struct step_state *state, const uint8_t *bytes)
{
    struct log_advance *advance = state->region->advance;
    enum dict_status status = events_advance(bytes + advance->full_offset, &advance->closed, &advance->opened);
    /* If the block is empty, other appends have gone once around the log since the advance was planned. */
    context->moved = status == DICT_REFUSED && advance->closed.end == sizeof advance->closed;
    if (status != DICT_DONE) {
        state->region->advance = NULL;
        return context->moved ? DICT_STALE_DUE_TIME : DICT_DAMAGED;
    }
    for (uint32_t i = 0; i < LOG_ADVANCE_STORES; i++)
        context->store[context->store_count++] = advance->store[i];
    state->access->block->current = (const uint8_t *)&advance->opened; /* An append reads only the block's header. */
    return DICT_DONE;
}

static enum dict_status eval_append(struct txn_context *context, struct step_state *state, const uint8_t *bytes)
{
    struct events_change *change = &state->change.event;
    enum dict_status status = DICT_DONE;
    if (state->region->advance && !state->access->block->is_changed)
        status = eval_advance(context, state, bytes);
    if (status == DICT_DONE)
        status = events_append(state->access->block->current, &state->step->dict.value,
                               state->access->lookup.now_us / US_PER_MS, change);
    if (status != DICT_DONE)
        /* A refusal means that the current block is closed, which only damage can cause. */
        return status == DICT_REFUSED ? DICT_DAMAGED : status;
    state->step->encode(state->step, &(struct dict_step_result){.number = change->number}, NULL);
    apply_stores(context, state->access, change->store, EVENTS_STORES);
    return DICT_DONE;
}

/** Returns true if the step's blocks are still the ones that were looked up. */
static bool lookups_are_current(const struct step_state *state, const uint8_t *bytes)
{
    if (is_append(state))
        return event_log_header_unchanged(&state->access->lookup, bytes);
    for (struct access *access = state->access; access < state->access + state->access_count; access++)
        if (access->block && !dict_lookup_locked_block(&access->lookup, bytes))
            return false;
    return true;
}

/** Evaluates one step. A new kind of structure needs a case here and in find_block(). */
static enum step_result eval_step(struct txn_context *context, struct step_state *state, const uint8_t *bytes,
                                  uint32_t *refusal)
{
    struct access *access = state->access;
    if (!lookups_are_current(state, bytes)) {
        context->moved = context->err->code == MCOMP_OK;
        return STEP_NOTHING;
    }
    enum dict_status status = step_has_job_key(state->step) ? eval_job_with_key(context, state, &access, refusal)
                              : is_job(state)               ? eval_job(context, state, access, refusal)
                              : is_append(state)            ? eval_append(context, state, bytes)
                                                            : eval_entry(context, state, refusal);
    if (status == DICT_NO_SPACE && access->lookup.is_out_of_space) {
        *refusal = DICT_FULL;
        return STEP_REFUSED;
    }
    if (status == DICT_NO_SPACE)
        context->full = access;
    if (status == DICT_DAMAGED)
        dict_lookup_set_damaged(context->executor, access->block->offset, context->err);
    if (status == DICT_MIXED_PERIODS)
        dict_lookup_set_mixed_periods(context->err);
    return status == DICT_DONE ? STEP_DONE : status == DICT_REFUSED ? STEP_REFUSED : STEP_NOTHING;
}

/* ---- the whole transaction ---- */

static void load_state(struct txn_context *context, const uint8_t *bytes)
{
    context->store_count = 0;
    context->moved = false;
    context->full = NULL;
    for (struct region_state *region = context->region; region < context->region + context->region_count; region++) {
        memcpy(&region->header, bytes + job_queue_header_offset(region->structure), sizeof region->header);
        region->has_header = false;
        region->is_outnumbered = region->header.last != region->found_last;
    }
    for (struct block_state *block = context->block; block < context->block + context->block_count; block++) {
        block->current = bytes + block->offset;
        block->due_us = block->found_due_us = block->region->is_queue ? le64_get(bytes + block->due_at) : 0;
        block->is_changed = false;
    }
    for (struct access *access = context->access; access < context->access + context->access_count; access++)
        access->added_bytes = 0;
}

static int compare_offsets(const void *a, const void *b)
{
    uint64_t state = ((const struct step_store *)a)->offset, other = ((const struct step_store *)b)->offset;
    return state < other ? -1 : state > other;
}

/** Merges overlapping stores of steps in the same block. Their data is in the block's private copy, so it is
 *  contiguous. */
static void merge_stores(struct txn_context *context)
{
    struct step_store *last = context->store;
    if (context->copy_count == 0 || context->store_count == 0)
        return;
    qsort(context->store, context->store_count, sizeof *context->store, compare_offsets);
    for (const struct step_store *store = last + 1; store < context->store + context->store_count; store++) {
        uint64_t end = store->offset + store->length, last_end = last->offset + last->length;
        if (store->offset >= last_end)
            *++last = *store;
        else if (end > last_end)
            last->length = end - last->offset;
    }
    context->store_count = (uint32_t)(last - context->store) + 1;
}

static void finish_stores(struct txn_context *context)
{
    merge_stores(context);
    for (const struct region_state *region = context->region; region < context->region + context->region_count;
         region++)
        if (region->has_header)
            add_store(context, job_queue_header_offset(region->structure), sizeof region->header, &region->header);
    for (const struct block_state *block = context->block; block < context->block + context->block_count; block++)
        if (block->due_us != block->found_due_us)
            add_store(context, block->due_at, sizeof block->due_us, &block->due_us);
}

static void add_lock(struct txn_context *context, uint64_t offset, uint64_t length, bool write)
{
    if (length > 0)
        context->held_span[context->held_count++] = (struct step_span){offset, length, write};
}

/** Lists the ranges that a prepared transaction locks until the decision. Blocks are locked entirely, because steps and
 *  reads use entire blocks. The table needs no lock: a slot cannot move without a write to its block. */
static void collect_locks(struct txn_context *context)
{
    const struct step_txn *txn = context->txn;
    context->held_count = 0;
    for (const struct region_state *region = context->region; region < context->region + context->region_count;
         region++)
        add_lock(context, job_queue_header_offset(region->structure), region->has_header ? sizeof region->header : 0,
                 true);
    for (const struct block_state *block = context->block; block < context->block + context->block_count; block++) {
        add_lock(context, block->offset, DICT_BLOCK_BYTES, block->is_changed);
        add_lock(context, block->due_at, block->due_us != block->found_due_us ? sizeof block->due_us : 0, true);
        for (uint32_t i = 0; block->region->advance && i < LOG_ADVANCE_STORES; i++)
            add_lock(context, block->region->advance->store[i].offset, block->region->advance->store[i].length, true);
    }
    for (const struct txn_item *item = txn->items; item < txn->items + txn->item_count; item++)
        add_lock(context, item->address - context->executor->node->base, item->length, txn_item_changes(item));
}

static HOT_PATH enum step_result run_transaction(struct segment_step *step, const uint8_t *bytes)
{
    struct txn_context *context = step->arg;
    const struct step_txn *txn = context->txn;
    load_state(context, bytes);
    for (const struct region_state *region = context->region; region < context->region + context->region_count;
         region++)
        if (structure_is_sealed(region->structure, bytes))
            return STEP_SEALED;
    if (txn->item_count > 0 && !eval_compares(context, bytes, &step->refusal))
        return STEP_REFUSED;
    uint8_t *answer = txn->item_count > 0 ? eval_items(context, bytes) : txn->answer;
    for (uint32_t i = 0; i < txn->step_count; i++) {
        struct step_state *state = &context->state[i];
        uint32_t refusal = 0;
        uint64_t length;
        state->step->answer = answer;
        enum step_result status = eval_step(context, state, bytes, &refusal);
        step->refusal = multi_step_pack_refusal(i, refusal);
        if (status != STEP_DONE)
            return status;
        struct varint_cursor encoded = {answer, answer + state->step->answer_bytes};
        MC_ASSERT(varint_take(&encoded, &length));
        answer = (uint8_t *)encoded.at + length;
    }
    memset(answer, 0, (size_t)(txn->answer + txn->answer_bytes - answer));
    finish_stores(context);
    step->store_count = context->store_count;
    if (txn->participants)
        collect_locks(context);
    step->kept_count = context->held_count;
    return STEP_DONE;
}

static uint64_t store_bytes(const struct step_txn *txn)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < txn->step_count; i++)
        if (!txn->steps[i].is_full) /* A step with is_full stores nothing, and its value's length is a placeholder. */
            bytes += multi_step_stored_bytes(&txn->steps[i]);
    for (uint32_t i = 0; i < txn->item_count; i++)
        bytes += txn_item_changes(&txn->items[i]) ? txn->items[i].length : 0;
    return bytes;
}

static enum segment_outcome attempt_steps(void *arg, enum step_retry *retry)
{
    struct txn_context *context = arg;
    struct step_txn *txn = context->txn;
    collect_spans(context);
    struct segment_step step = {.span_count = context->span_count,
                                .answer_bytes = txn->answer_bytes,
                                .store_bytes = store_bytes(txn),
                                .run = run_transaction,
                                .arg = context};
    const struct step_arrays wide = {context->span, context->store, context->held_span};
    struct segment_items items = {.step = &step, .wide = &wide, .answer = txn->answer};
    context->moved = false;
    context->full = NULL;
    enum segment_outcome outcome = step_txn_submit(context->executor, txn, &items);
    *retry = context->full ? STEP_RETRY_CLEANUP : context->moved ? STEP_RETRY_LOOKUP : STEP_RETRY_NO;
    return outcome;
}

static enum step_result run_abort(struct segment_step *step, const uint8_t *bytes)
{
    (void)step;
    (void)bytes;
    return STEP_BUSY;
}

enum segment_outcome multi_step_abort(const struct executor *executor, struct step_txn *txn)
{
    struct segment_step step = {.run = run_abort};
    struct segment_items items = {.step = &step, .wide = &(struct step_arrays){0}};
    return step_txn_submit(executor, txn, &items);
}

/** Advances a log whose block is full. If that overwrites entries, it becomes part of the transaction, which may yet be
 *  refused. */
static enum segment_outcome advance_log(struct txn_context *context, struct access *full)
{
    const struct dict *log = &full->lookup.dict;
    struct region_state *region = &context->region[full->block->region - context->region];
    if (events_next_block(log).used > log->used)
        return event_log_advance(&full->lookup);
    region->advance = arena_alloc(context->executor->arena, sizeof *region->advance);
    if (region->advance)
        return event_log_plan_advance(&full->lookup, region->advance);
    (void)err_set(context->err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    return SEGMENT_UNDONE;
}

/** Frees space for the access that found its block full, and for the earlier ones in that block. */
static enum segment_outcome free_space(void *arg)
{
    struct txn_context *context = arg;
    struct access *full = context->full;
    struct dict_planned_entry planned[DICT_PLANNED_MAX];
    uint32_t count = 0;
    if (is_in_log(full))
        return advance_log(context, full);
    for (const struct access *access = context->access; access < full; access++)
        if (access->block == full->block && access->added_bytes > 0)
            planned[count++] = (struct dict_planned_entry){access->lookup.hash, access->added_bytes};
    return dict_lookup_free_space_for(&full->lookup, planned, count);
}

/** Initializes the accesses of a step. Returns false if memory runs out. */
static bool init_accesses(struct txn_context *context, struct step_state *state)
{
    const struct step *step = state->step;
    state->access = context->access + context->access_count;
    state->access_count = step_has_job_key(step) ? ACCESSES_OF_KEY : 1;
    context->access_count += state->access_count;
    for (struct access *access = state->access; access < context->access + context->access_count; access++) {
        dict_lookup_init(&access->lookup, context->executor, step, context->err);
        access->block = NULL;
        access->number = 0;
        if (is_job(state)) {
            access->lookup.key = access->key;
            access->lookup.key_bytes = sizeof access->key;
        }
    }
    if (!step_has_job_key(step))
        return true;
    struct dict_lookup *key = &state->access[ACCESS_KEY].lookup;
    key->key = step->job.details.key;
    key->key_bytes = step->job.details.key_bytes;
    key->entry_bytes = JOB_RECORD_BYTES;
    state->key_change = arena_alloc(context->executor->arena, sizeof *state->key_change);
    return state->key_change;
}

/** Replaces the arrays on the stack if they are too small. Returns false if memory runs out. */
static bool allocate_arrays(struct txn_context *context)
{
    struct step_txn *txn = context->txn;
    struct arena *arena = context->executor->arena;
    uint32_t steps = txn->step_count, items = txn->item_count, keys = 0;
    for (uint32_t i = 0; i < steps; i++)
        keys += step_has_job_key(&txn->steps[i]);
    if (steps <= STACK_STEPS && items == 0 && keys == 0)
        return true;
    uint32_t accesses = steps + keys * (ACCESSES_OF_KEY - 1),
             spans = steps * SPANS_OF_STEP + keys * SPANS_OF_KEY + items;
    if (steps > STACK_STEPS)
        context->state = arena_alloc(arena, steps * sizeof *context->state);
    context->region = arena_alloc(arena, steps * sizeof *context->region);
    context->access = arena_alloc(arena, accesses * sizeof *context->access);
    context->block = arena_alloc(arena, accesses * sizeof *context->block);
    context->copy = arena_alloc(arena, accesses * sizeof *context->copy);
    context->sum = arena_alloc(arena, items * sizeof *context->sum);
    context->span = arena_alloc(arena, spans * sizeof *context->span);
    context->held_span = arena_alloc(arena, spans * sizeof *context->held_span);
    context->store =
        arena_alloc(arena, (steps * STORES_OF_STEP + keys * MULTI_STEP_ITEMS_OF_KEY + items) * sizeof *context->store);
    if (!context->state || !context->region || !context->access || !context->block || !context->copy || !context->sum ||
        !context->span || !context->held_span || !context->store)
        return false;
    memset(context->copy, 0, accesses * sizeof *context->copy);
    return true;
}

/** Initializes the state of all steps. Returns false if memory runs out. */
static bool init_context(struct txn_context *context)
{
    struct step_txn *txn = context->txn;
    if (!allocate_arrays(context))
        return false;
    for (uint32_t i = 0; i < txn->step_count; i++) {
        struct step_state *state = &context->state[i];
        struct step *step = &txn->steps[i];
        state->step = step;
        state->region = find_region(context, &step->structure);
        state->region->stores_time |= is_job(state) || dict_step_stores_time(&step->dict);
        if (!init_accesses(context, state))
            return false;
    }
    return true;
}

/** Reads the clock of each region, so that all steps on a region see the same time. Entries of logs get the wall-clock
 *  time. */
static enum segment_outcome read_clocks(struct txn_context *context)
{
    enum segment_outcome outcome = SEGMENT_DONE;
    for (struct region_state *region = context->region;
         outcome == SEGMENT_DONE && region < context->region + context->region_count; region++) {
        if (region->is_log)
            region->time.now_us = system_wall_us();
        else
            outcome = structure_clock_read_for_change(context->executor, region->structure, region->stores_time,
                                                      &region->time, context->err);
    }
    for (struct step_state *state = context->state; state < context->state + context->txn->step_count; state++) {
        state->step->time = state->region->time;
        for (uint32_t i = 0; i < state->access_count; i++)
            state->access[i].lookup.now_us = state->region->time.now_us;
    }
    return outcome;
}

HOT_PATH enum segment_outcome multi_step_execute(const struct executor *executor, struct step_txn *txn, struct err *err)
{
    struct stack_arrays arrays;
    memset(arrays.copy, 0, sizeof arrays.copy);
    struct txn_context context = {.executor = executor,
                                  .txn = txn,
                                  .err = err,
                                  .state = arrays.state,
                                  .region = arrays.region,
                                  .access = arrays.access,
                                  .block = arrays.block,
                                  .copy = arrays.copy,
                                  .span = arrays.span,
                                  .held_span = arrays.held_span,
                                  .store = arrays.store};
    if (!init_context(&context)) {
        (void)err_set(err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
        return SEGMENT_UNDONE;
    }
    enum segment_outcome outcome = read_clocks(&context);
    for (uint32_t i = 0; outcome == SEGMENT_DONE && i < txn->step_count; i++)
        outcome = dictionary_require_step_features(executor, &txn->steps[i].structure, &txn->steps[i].dict, err);
    return outcome == SEGMENT_DONE
               ? step_retry_loop(executor, (struct step_callbacks){find_blocks, attempt_steps, free_space}, &context)
               : outcome;
}
