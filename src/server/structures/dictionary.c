/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/dictionary.h"

#include <inttypes.h>
#include <string.h>

#include "base/le.h"
#include "base/random.h"
#include "base/time_units.h"
#include "core/structures/dict_layout.h"
#include "core/structures/log_capacity.h"
#include "core/structures/shrink_record.h"
#include "core/structures/stored_length.h"
#include "server/structures/dict_lookup.h"
#include "server/structures/step.h"
#include "server/structures/structure_clock.h"
#include "server/structures/structure_table.h"

#define RUN_SLOTS_MAX 1024u

/* ---- the header ---- */

enum segment_outcome dictionary_read_header(const struct executor *executor, const struct structure_ref *structure,
                                            struct dict *dict, struct err *err)
{
    uint8_t header[DICT_HEADER_BYTES];
    enum segment_outcome outcome =
        segment_read(executor->node->segment, structure->offset, sizeof header, header, executor->may_sleep);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (dict_lookup_parse_header(structure, header, dict, err) != MCOMP_OK)
        return SEGMENT_UNDONE;
    structure_table_register(executor->node->structures, dict->id, structure->offset, structure->length);
    return SEGMENT_DONE;
}

static struct txn_item write_item(uint64_t address, const void *data, uint32_t bytes)
{
    return (struct txn_item){.address = address, .length = bytes, .data = data, .kind = TXN_ITEM_WRITE};
}

enum segment_outcome dictionary_create(const struct executor *executor, const struct structure_ref *structure,
                                       const struct dict_options *options, const struct table_format *table,
                                       uint32_t attempts, uint64_t expected_bytes, struct err *err)
{
    static const uint8_t zeros[DICT_HEADER_BYTES];
    const struct node *node = executor->node;
    uint8_t header[DICT_HEADER_BYTES];
    uint64_t id = structure->id ? structure->id : random_nonzero(), address = node->base + structure->offset;
    struct lane_view view;
    bool fits = structure->kind == DICTIONARY_LOG
                    ? dict_init_log_header(header, structure->length, structure->offset, id)
                : attempts ? dict_init_queue_header(header, structure->length, structure->offset, id, attempts)
                           : dict_init_header(header, structure->length, structure->offset, id, options);
    if (!fits) {
        (void)err_set(err, MCOMP_INVALID_ARGUMENT, "a region of %" PRIu64 " bytes is too small: use 1 MiB or more",
                      structure->length);
        return SEGMENT_UNDONE;
    }
    if (structure->offset % DICT_BLOCK_BYTES == 0)
        dict_expect_length(header, structure->length, expected_bytes);
    static const struct dict_clock_saved clock = {.system.boot_id = DICT_CLOCK_UNUSED};
    const struct stored_length length = {address, structure->length};
    bool starts_small = expected_bytes || structure->length < DICT_SMALL_BLOCK_BYTES;
    const struct shrink_record shrink = {.floor_bytes = starts_small ? SHRINK_FLOOR_NONE : structure->length};
    struct dict dict;
    if (dict_parse_header(header, structure->length, &dict, err) != MCOMP_OK)
        return SEGMENT_UNDONE;
    bool is_disposable = dict.is_log ? expected_bytes != 0 : starts_small && attempts == JOBS_ATTEMPTS;
    const uint64_t capacity = log_is_growing_length(structure->length) ? expected_bytes : 0;
    struct txn_item list[7] = {{.address = address, .length = sizeof header, .data = zeros, .kind = TXN_ITEM_COMPARE},
                               write_item(address, header, sizeof header)};
    struct segment_items items = {.items = list, .count = 2, .base = node->base};
    if (stored_length_fits(&dict)) {
        list[items.count++] = write_item(address + STORED_LENGTH_AT, &length, sizeof length);
        list[items.count++] = dict.is_log ? write_item(address + LOG_CAPACITY_AT, &capacity, sizeof capacity)
                                          : write_item(address + DICT_CLOCK_SAVED_AT, &clock, sizeof clock);
        if (shrink_record_applies(&dict))
            list[items.count++] = write_item(address + SHRINK_RECORD_AT, &shrink, sizeof shrink);
        if (table)
            list[items.count++] = write_item(address + TABLE_FORMAT_AT, table, sizeof *table);
        if (is_disposable)
            list[items.count++] =
                write_item(address + DISPOSABLE_LENGTH_AT, &structure->length, sizeof structure->length);
    }
    enum segment_outcome outcome =
        segment_execute(node->segment, executor->writer, NULL, &items, &view, executor->may_sleep);
    if (outcome == SEGMENT_DONE)
        cache_reads_reset(node, &dict, structure->offset);
    return outcome;
}

struct feature_check {
    const struct structure_ref *structure;
    struct err *err;
    uint32_t needs;
};

static enum step_result run_require_features(struct segment_step *step, const uint8_t *bytes)
{
    struct feature_check *context = step->arg;
    const uint8_t *header = bytes + context->structure->offset;
    struct dict dict;
    if (dict_lookup_parse_header(context->structure, header, &dict, context->err) != MCOMP_OK)
        return STEP_NOTHING;
    if (structure_is_sealed(context->structure, bytes))
        return STEP_SEALED;
    context->needs |= le32_get(header + DICT_NEEDS_AT);
    step->store[step->store_count++] =
        (struct step_store){context->structure->offset + DICT_NEEDS_AT, sizeof context->needs, &context->needs};
    return STEP_DONE;
}

enum segment_outcome dictionary_require_features(const struct executor *executor, const struct structure_ref *structure,
                                                 uint32_t needs, struct err *err)
{
    struct feature_check context = {.structure = structure, .err = err, .needs = needs};
    struct segment_step step = {.span = {{structure->offset, DICT_HEADER_BYTES, true}},
                                .span_count = 1,
                                .store_bytes = sizeof needs,
                                .run = run_require_features,
                                .arg = &context};
    struct segment_items items = {.step = &step};
    struct lane_view view;
    return segment_execute(executor->node->segment, executor->writer, NULL, &items, &view, executor->may_sleep);
}

enum segment_outcome dictionary_require_step_features(const struct executor *executor,
                                                      const struct structure_ref *structure,
                                                      const struct dict_step *step, struct err *err)
{
    struct dict dict;
    if (step->kind != DICT_ALLOW_STRICT)
        return SEGMENT_DONE;
    enum segment_outcome outcome = dictionary_read_header(executor, structure, &dict, err);
    return outcome != SEGMENT_DONE || dict.has_windows
               ? outcome
               : dictionary_require_features(executor, structure, DICT_NEEDS_WINDOWS, err);
}

/* ---- one block ---- */

/** State of a get or a change of one key. */
struct key_context {
    struct dict_lookup lookup;
    struct dictionary_value *value; /* Results of a get: the entry, and whether it exists. */
    bool *found;
    struct step *step; /* This and the next two fields are used only by changes. */
    struct step_txn *txn;
    struct dict_change change;
};

static enum step_result run_get(struct segment_step *step, const uint8_t *bytes)
{
    struct key_context *context = step->arg;
    struct dictionary_value *value = context->value;
    const uint8_t *block = dict_lookup_locked_block(&context->lookup, bytes);
    if (!block)
        return STEP_NOTHING;
    const struct dict_lookup *lookup = &context->lookup;
    uint64_t hash = dict_hash(&lookup->dict, lookup->key, lookup->key_bytes);
    enum dict_status status = dict_get(block, lookup->dict.generation, hash, lookup->key, lookup->key_bytes,
                                       lookup->now_us / US_PER_MS, &value->entry);
    if (status == DICT_DAMAGED) {
        dict_lookup_set_damaged(context->lookup.executor, (uint64_t)(block - bytes), context->lookup.err);
        return STEP_NOTHING;
    }
    *context->found = status == DICT_DONE;
    if (*context->found) {
        dict_lookup_mark_read(&context->lookup, block, value->entry.key);
        memcpy(value->bytes, value->entry.value.data, value->entry.value.bytes);
        value->entry.value.data = value->bytes;
    }
    return STEP_DONE;
}

static enum step_result run_step(struct segment_step *step, const uint8_t *bytes)
{
    struct key_context *context = step->arg;
    struct dict_change *change = &context->change;
    struct dict_step_result answer;
    const uint8_t *block = dict_lookup_locked_block(&context->lookup, bytes);
    if (!block)
        return STEP_NOTHING;
    if (structure_is_sealed(context->lookup.structure, bytes))
        return STEP_SEALED;
    enum dict_status status = dict_eval_step(block, context->lookup.dict.generation, &context->step->dict,
                                             context->lookup.now_us, change, &answer);
    context->lookup.is_full = status == DICT_NO_SPACE;
    if (status == DICT_DAMAGED)
        dict_lookup_set_damaged(context->lookup.executor, (uint64_t)(block - bytes), context->lookup.err);
    if (status == DICT_MIXED_PERIODS)
        dict_lookup_set_mixed_periods(context->lookup.err);
    if (context->lookup.is_full && context->lookup.is_out_of_space) {
        change->refusal = DICT_FULL;
        status = DICT_REFUSED;
    }
    step->refusal = change->refusal;
    if (status != DICT_DONE)
        return status == DICT_REFUSED ? STEP_REFUSED : STEP_NOTHING;
    /* This must come first, because long_refs_record() points a long value to a copy outside the block. */
    if (context->step->dict.kind == DICT_RENEW && answer.has_value)
        dict_lookup_mark_read(&context->lookup, block, answer.value.data - context->lookup.key_bytes);
    if (__builtin_expect(context->lookup.dict.has_pieces, 0) &&
        !long_refs_record(&context->step->refs, context->lookup.executor->may_sleep, context->lookup.hash,
                          answer.has_value ? &answer.value : NULL, &answer.released))
        return STEP_NOTHING;
    for (uint32_t i = 0; i < change->store_count; i++)
        step->store[i] = (struct step_store){(uint64_t)(block - bytes) + change->store[i].at, change->store[i].bytes,
                                             change->store[i].data};
    step->store_count = change->store_count;
    context->step->encode(context->step, &answer, NULL);
    return STEP_DONE;
}
_Static_assert(DICT_STORES_MAX <= STEP_STORES_MAX, "all stores of a dictionary fit");

/** Tries an optimistic read, without locking stripes. Returns false if a writer interfered or anything is unusual; the
 *  caller then reads with locks. */
static bool try_optimistic_get(struct key_context *context)
{
    struct dict_lookup *lookup = &context->lookup;
    const struct segment *segment = lookup->executor->node->segment;
    struct dictionary_value *value = context->value;
    struct dict *dict = &lookup->dict;
    struct segment_glance glance = {0};
    struct dict_clock clock;
    uint8_t header[DICT_HEADER_BYTES];
    const uint8_t *bytes = segment_look(segment, &glance, lookup->structure->offset, DICT_CLOCK_END);
    if (!bytes)
        return false;
    memcpy(header, bytes, sizeof header);
    memcpy(&clock, bytes + DICT_CLOCK_AT, sizeof clock);
    if (!segment_stood_still(segment, &glance) ||
        dict_lookup_parse_header(lookup->structure, header, dict, lookup->err) != MCOMP_OK)
        return false;
    uint64_t hash = dict_hash(dict, lookup->key, lookup->key_bytes);
    struct optimistic_source source = {segment, lookup->structure->offset, &glance};
    lookup->slot = dict_slot(dict, hash);
    bytes = structure_map_block((struct structure_source){optimistic_source_read, &source}, dict, hash, &lookup->block);
    if (!bytes)
        return false;
    enum dict_status status = dict_get(bytes, dict->generation, hash, lookup->key, lookup->key_bytes, 0, &value->entry);
    if (status == DICT_DONE)
        memcpy(value->bytes, value->entry.value.data, value->entry.value.bytes);
    if (status == DICT_DAMAGED || !segment_stood_still(segment, &glance))
        return false;
    if (status == DICT_DONE)
        dict_lookup_mark_read(lookup, bytes, value->entry.key);
    value->entry.value.data = value->bytes;
    *context->found = status == DICT_DONE;
    if (status == DICT_DONE && value->entry.expiry_ms != 0) { /* Most entries never expire, and need no clock. */
        structure_table_register(lookup->executor->node->structures, dict->id, lookup->structure->offset,
                                 lookup->structure->length);
        value->time = structure_time_of(&clock);
        *context->found = value->entry.expiry_ms > value->time.now_us / US_PER_MS;
    }
    return true;
}

/** Sets up a segment step that reads the header and the key's hash table slot, and reads or writes the block. */
static void init_segment_step(struct segment_step *step, struct key_context *context, bool write)
{
    step->span[0] = (struct step_span){context->lookup.structure->offset, DICT_HEADER_BYTES, false};
    step->span_count = 1 + dict_lookup_spans(&context->lookup, step->span + 1, write);
    step->answer_bytes = 0;
    step->store_bytes = 0;
    step->run = write ? run_step : run_get;
    step->arg = context;
}

/** Returns the journal position of the last change to the data that a get has read. */
static uint64_t journal_position(const struct key_context *context)
{
    const struct dict_lookup *lookup = &context->lookup;
    uint64_t region = lookup->structure->offset;
    return dict_lookup_journal_position(lookup->executor->node->segment, region,
                                        region + dict_slot_offset(lookup->slot),
                                        region + dict_block_offset(&lookup->dict, lookup->block));
}

enum segment_outcome dictionary_get(const struct executor *executor, const struct structure_ref *structure,
                                    const void *key, uint32_t key_bytes, struct dictionary_value *value, bool *found,
                                    struct err *err)
{
    struct key_context context;
    struct lane_view view;
    enum segment_outcome outcome;
    context.lookup.executor = executor;
    context.lookup.structure = structure;
    context.lookup.err = err;
    context.lookup.key = key;
    context.lookup.key_bytes = key_bytes;
    context.value = value;
    context.found = found;
    value->time = (struct structure_time){0};
    if (try_optimistic_get(&context)) {
        value->position = executor->node->journal ? journal_position(&context) : 0;
        return SEGMENT_DONE;
    }
    outcome = structure_clock_read(executor, structure, &value->time);
    if (outcome != SEGMENT_DONE)
        return outcome;
    context.lookup.now_us = value->time.now_us;
    do {
        outcome = dict_lookup_find(&context.lookup);
        if (outcome != SEGMENT_DONE)
            return outcome;
        struct segment_step step;
        init_segment_step(&step, &context, false);
        struct segment_items items = {.step = &step};
        context.lookup.moved = false;
        outcome = segment_execute(executor->node->segment, executor->writer, NULL, &items, &view, executor->may_sleep);
        value->position = executor->node->journal ? journal_position(&context) : 0;
    } while (outcome == SEGMENT_UNDONE && context.lookup.moved);
    return outcome;
}

/* ---- changes ---- */

static enum segment_outcome find_block(void *arg)
{
    struct key_context *context = arg;
    return dict_lookup_find(&context->lookup);
}

static enum segment_outcome attempt_change(void *arg, enum step_retry *retry)
{
    struct key_context *context = arg;
    struct segment_step step;
    context->step->dict.hash = context->lookup.hash;
    init_segment_step(&step, context, true);
    step.answer_bytes = context->txn->answer_bytes;
    step.store_bytes = sizeof context->change;
    struct segment_items items = {.step = &step, .answer = context->txn->answer};
    context->lookup.moved = context->lookup.is_full = false;
    enum segment_outcome outcome = step_txn_submit(context->lookup.executor, context->txn, &items);
    *retry = context->lookup.is_full ? STEP_RETRY_CLEANUP : context->lookup.moved ? STEP_RETRY_LOOKUP : STEP_RETRY_NO;
    return outcome;
}

static enum segment_outcome free_space(void *arg)
{
    struct key_context *context = arg;
    return dict_lookup_free_space(&context->lookup);
}

enum segment_outcome dictionary_execute(const struct executor *executor, struct step_txn *txn, struct err *err)
{
    struct key_context context;
    struct step *step = txn->steps;
    dict_lookup_init(&context.lookup, executor, step, err);
    context.step = step;
    context.txn = txn;
    step->answer = txn->answer;
    enum segment_outcome outcome = dictionary_require_step_features(executor, &step->structure, &step->dict, err);
    if (outcome == SEGMENT_DONE)
        outcome = structure_clock_read_for_change(executor, &step->structure, dict_step_stores_time(&step->dict),
                                                  &step->time, err);
    if (outcome != SEGMENT_DONE)
        return outcome;
    context.lookup.now_us = step->time.now_us;
    return step_retry_loop(executor, (struct step_callbacks){find_block, attempt_change, free_space}, &context);
}

/* ---- scanning ---- */

/** Atomically reads a run of hash table slots and the first block_bytes of a block. */
static enum segment_outcome read_words_and_block(const struct executor *executor, const struct structure_ref *structure,
                                                 const struct dictionary_run *run, uint32_t block, uint32_t block_bytes,
                                                 uint8_t *answer)
{
    const struct node *node = executor->node;
    uint64_t address = node->base + structure->offset;
    const struct txn_item items[] = {
        {.address = address + dict_slot_offset(run->slot),
         .length = (run->until - run->slot) * DICT_WORD_BYTES,
         .kind = TXN_ITEM_READ},
        {.address = address + dict_block_offset(&run->dict, block), .length = block_bytes, .kind = TXN_ITEM_READ}};
    struct segment_items both = {.items = items, .count = 2, .base = node->base, .answer = answer};
    struct lane_view view;
    return segment_execute(node->segment, executor->writer, NULL, &both, &view, executor->may_sleep);
}

/** Shortens the run to the slots that map to the same block as its first slot, and returns that block. */
static uint32_t trim_run(struct dictionary_run *run, const uint8_t *words)
{
    uint32_t slot = run->slot, block = dict_block_of_slot(&run->dict, slot, le32_get(words));
    while (slot < run->until &&
           dict_block_of_slot(&run->dict, slot, le32_get(words + (slot - run->slot) * DICT_WORD_BYTES)) == block)
        slot++;
    run->until = slot;
    return block;
}

enum segment_outcome dictionary_read_run(const struct executor *executor, const struct structure_ref *structure,
                                         struct dictionary_run *run, struct err *err)
{
    uint8_t words[RUN_SLOTS_MAX * DICT_WORD_BYTES + DICT_BLOCK_HEADER_BYTES];
    struct dict_counts counts;
    enum segment_outcome outcome = dictionary_read_header(executor, structure, &run->dict, err);
    run->block = NULL;
    if (outcome != SEGMENT_DONE)
        return outcome;
    run->until = run->dict.slots - run->slot < RUN_SLOTS_MAX ? run->dict.slots : run->slot + RUN_SLOTS_MAX;
    outcome = segment_read(executor->node->segment, structure->offset + dict_slot_offset(run->slot),
                           (run->until - run->slot) * DICT_WORD_BYTES, words, executor->may_sleep);
    if (outcome != SEGMENT_DONE)
        return outcome;
    uint32_t block = trim_run(run, words), bytes = DICT_BLOCK_HEADER_BYTES;
    uint8_t *answer = words;
    struct dict now = run->dict;
    if (block >= now.used) /* The block may have been allocated after the header was read. */
        outcome = dictionary_read_header(executor, structure, &now, err);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (now.used > run->dict.used)
        return dictionary_read_run(executor, structure, run, err);
    while (block < run->dict.used) { /* Repeat until the copy covers all used bytes of the block. */
        uint32_t words_bytes = (run->until - run->slot) * DICT_WORD_BYTES;
        outcome = read_words_and_block(executor, structure, run, block, bytes, answer);
        if (outcome != SEGMENT_DONE)
            return outcome;
        if (trim_run(run, answer) != block)
            return dictionary_read_run(executor, structure, run, err); /* The slot has moved meanwhile. */
        if (!dict_parse_counts(&run->dict, answer + words_bytes, &counts))
            break;
        if (counts.entries == 0)
            return SEGMENT_DONE;
        if (bytes >= counts.end) {
            run->block = answer + words_bytes;
            run->block_bytes = bytes;
            return SEGMENT_DONE;
        }
        bytes = counts.end;
        answer = arena_alloc(executor->arena, (run->until - run->slot) * DICT_WORD_BYTES + bytes);
        if (!answer) {
            (void)err_set(err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
            return SEGMENT_UNDONE;
        }
    }
    dict_lookup_set_damaged(executor, structure->offset + dict_slot_offset(run->slot), err);
    return SEGMENT_UNDONE;
}
