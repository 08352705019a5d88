/* SPDX-License-Identifier: Apache-2.0 */
/* The steps ignore the seal. No migration of this node runs meanwhile, and a cutover that arrives late has a copy that
 * is still marked for compaction. */
#include "server/migration/compact.h"

#include <stdlib.h>

#include "net/daemon/rights.h"
#include "server/journal/writer.h"
#include "server/migration/worker_call.h"
#include "server/recovery/restore_gate.h"
#include "server/structures/long_value/long_value_garbage.h"
#include "server/structures/structure_clock.h"

#define SLICE_BLOCKS 32u

/** A slice of the work, which a worker does. */
struct slice {
    struct compactor *compactor;
    struct structure_ref structure;
    struct dict_lookup lookup;
    struct err err;
    uint8_t header[DICT_HEADER_BYTES];
    struct long_garbage garbage;
    struct dict_compaction compaction;
    struct step_store store[MULTI_RANGES_MAX];
};

static enum step_result run_compact_block(struct segment_step *step, const uint8_t *bytes)
{
    struct slice *slice = step->arg;
    const struct step_span *block = &step->span[1];
    const struct dict_full_block full = {
        .from_block = bytes + block->offset, .released_ids = slice->garbage.id, .released_count = slice->garbage.count};
    struct dict dict;
    if (dict_lookup_parse_header(&slice->structure, bytes + slice->structure.offset, &dict, &slice->err) != MCOMP_OK ||
        slice->structure.offset + dict_block_offset(&dict, slice->compactor->block) != block->offset ||
        dict_discard_foreign_keys(&dict, &full, &slice->compaction) != DICT_DONE)
        return STEP_NOTHING;
    if (slice->compaction.from_bytes > 0)
        step->store_count = dict_list_block_stores(slice->store, bytes, block->offset, &slice->compaction, false);
    return STEP_DONE;
}

static enum step_result run_clear_flag(struct segment_step *step, const uint8_t *bytes)
{
    struct slice *slice = step->arg;
    struct dict dict;
    memcpy(slice->header, bytes + slice->structure.offset, sizeof slice->header);
    if (dict_lookup_parse_header(&slice->structure, slice->header, &dict, &slice->err) != MCOMP_OK)
        return STEP_NOTHING;
    dict_clear_foreign_keys(slice->header);
    step->store[step->store_count++] =
        (struct step_store){slice->structure.offset, DICT_RANGE_FIELDS_BYTES, slice->header};
    return STEP_DONE;
}

static enum segment_outcome compact_block(struct slice *slice, const struct executor *executor)
{
    const struct dict *dict = &slice->lookup.dict;
    uint64_t offset = slice->structure.offset, block = offset + dict_block_offset(dict, slice->compactor->block);
    struct segment_step step = {.span = {{offset, DICT_HEADER_BYTES, false}, {block, DICT_BLOCK_BYTES, true}},
                                .span_count = 2,
                                .store_bytes = DICT_BLOCK_BYTES,
                                .run = run_compact_block,
                                .arg = slice};
    slice->garbage.count = 0;
    enum segment_outcome outcome = SEGMENT_DONE;
    if (dict->has_pieces)
        outcome = long_garbage_find(&slice->lookup, slice->compactor->block, slice->compaction.from, &slice->garbage);
    if (outcome != SEGMENT_DONE)
        return outcome;
    const struct step_arrays arrays = {.span = step.span, .store = slice->store};
    struct segment_items items = {.step = &step, .wide = &arrays};
    struct lane_view view;
    return segment_execute(executor->node->segment, executor->writer, NULL, &items, &view, true);
}

/* Blocks that come into use meanwhile need no pass: freeing space copies no foreign key. */
static enum segment_outcome compact_blocks(struct slice *slice, const struct executor *executor)
{
    struct compactor *compactor = slice->compactor;
    struct structure_time time = {0};
    slice->structure = (struct structure_ref){.offset = compactor->part.offset,
                                              .length = compactor->part.length,
                                              .id = compactor->part.id,
                                              .kind = DICTIONARY_ANY};
    slice->lookup = (struct dict_lookup){.executor = executor, .structure = &slice->structure, .err = &slice->err};
    enum segment_outcome outcome =
        dictionary_read_header(executor, &slice->structure, &slice->lookup.dict, &slice->err);
    if (outcome == SEGMENT_DONE)
        outcome = structure_clock_read(executor, &slice->structure, &time);
    slice->lookup.now_us = time.now_us;
    for (uint32_t i = 0; outcome == SEGMENT_DONE && i < SLICE_BLOCKS && compactor->block < slice->lookup.dict.used;
         i++) {
        outcome = compact_block(slice, executor);
        compactor->block += outcome == SEGMENT_DONE;
    }
    if (outcome != SEGMENT_DONE || compactor->block < slice->lookup.dict.used)
        return outcome;
    struct segment_step step = {.span = {{slice->structure.offset, DICT_HEADER_BYTES, true}},
                                .span_count = 1,
                                .store_bytes = DICT_RANGE_FIELDS_BYTES,
                                .run = run_clear_flag,
                                .arg = slice};
    outcome = worker_execute_step(executor, &step);
    compactor->part.id = outcome == SEGMENT_DONE ? 0 : compactor->part.id;
    return outcome;
}

static enum segment_outcome run_slice(void *arg, const struct executor *executor)
{
    struct slice *slice = arg;
    /* The epoch is compared inside the gate, where a change of owner waits for the slice. */
    return compact_needs_check(executor->node, slice->compactor) ? SEGMENT_DONE : compact_blocks(slice, executor);
}

static bool needs_compaction(const struct node *node, const struct structure_record *record)
{
    uint8_t header[DICT_HEADER_BYTES];
    struct dict dict;
    struct err err;
    if (segment_read(node->segment, record->offset, sizeof header, header, true) != SEGMENT_DONE ||
        dict_parse_header(header, record->length, &dict, &err) != MCOMP_OK || dict.id != record->id ||
        !dict.has_foreign_keys)
        return false;
    /* A user who may write only the header must not make the node remove keys from blocks that the user may only
     * read. */
    const struct migration_part part = {
        .entry.info = {.address = node->base + record->offset, .bytes = record->length}};
    return migration_keeps_rights(&part, part.entry.info.address, part.entry.info.bytes);
}

/** Continues the search in the structure table. Returns false at its end, so that a part that cannot be compacted is
 *  tried only once per round, and also after STRUCTURES_PER_TICK structures. */
static bool find_part(const struct node *node, struct compactor *compactor)
{
    compactor->restore_id = migration_restore_id(node);
    compactor->block = 0;
    compactor->region_epoch = 0;
    for (uint32_t checked = 0; compactor->index < STRUCTURES_MAX && checked < STRUCTURES_PER_TICK;) {
        if (!structure_table_get(node->structures, compactor->index++, &compactor->part))
            continue;
        if (needs_compaction(node, &compactor->part))
            return true;
        checked++;
    }
    *compactor = (struct compactor){.index = compactor->index % STRUCTURES_MAX};
    return false;
}

bool compact_select_part(const struct node *node, struct compactor *compactor)
{
    return !restore_gate_is_closed(node->gate) && !journal_writer_refuses_changes(node->journal) &&
           (compactor->part.id || find_part(node, compactor));
}

bool compact_needs_check(const struct node *node, const struct compactor *compactor)
{
    return rights_use_patterns() && compactor->region_epoch != segment_region_epoch(node->segment);
}

bool compact_check_entry(const struct migration_context *context, struct compactor *compactor, uint64_t region_epoch)
{
    struct structure_record *part = &compactor->part;
    uint64_t address = context->node->base + part->offset;
    const struct region_entry *entry = region_find_overlap(&context->directory, address, address + 1, NULL);
    if (entry && entry->state == REGION_IN_USE && !entry->is_suspect && entry->info.address == address &&
        entry->info.bytes >= part->length) {
        compactor->region_epoch = region_epoch;
        return true;
    }
    /* The next request registers a real part again. */
    structure_table_forget(context->node->structures, part->id, part->offset);
    part->id = 0;
    return false;
}

bool compact_slice(struct migration_context *context, struct compactor *compactor)
{
    struct slice *slice = malloc(sizeof *slice);
    if (!slice)
        return false;
    slice->compactor = compactor;
    migration_wait_for_budget(context);
    /* A restore brings back keys in the finished blocks. */
    enum segment_outcome outcome = worker_call(context->workers, compactor->restore_id, run_slice, slice);
    free(slice);
    if (outcome == SEGMENT_UNDONE) /* The part has changed or is damaged. */
        compactor->part.id = 0;
    return outcome == SEGMENT_DONE || outcome == SEGMENT_UNDONE;
}
