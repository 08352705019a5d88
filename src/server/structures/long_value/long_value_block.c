/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/long_value/long_value_block.h"

#include "base/test_defects.h"
#include "server/structures/long_value/piece_cursor.h"

void long_block_init(struct long_block_op *block, const struct executor *executor,
                     const struct structure_ref *structure, const struct dict_piece *piece, struct err *err)
{
    block->lookup = (struct dict_lookup){.executor = executor, .structure = structure, .err = err, .piece = piece};
    block->writes = false;
    block->step.kind = DICT_REMOVE;
    block->change.store_count = 0;
    err->code = MCOMP_OK;
}

static enum step_result run_operation(struct segment_step *step, const uint8_t *bytes)
{
    struct long_block_op *block = step->arg;
    const struct dict_change *change = &block->change;
    const uint8_t *at = dict_lookup_locked_block(&block->lookup, bytes);
    if (!at)
        return STEP_NOTHING;
    if (block->writes && !DEFECT(PIECE_PASSES_SEAL) && structure_is_sealed(block->lookup.structure, bytes))
        return STEP_SEALED;
    block->status = block->operate(block, at);
    block->lookup.is_full = block->status == DICT_NO_SPACE;
    if (block->status == DICT_DAMAGED)
        dict_lookup_set_damaged(block->lookup.executor, (uint64_t)(at - bytes), block->lookup.err);
    if (block->status == DICT_DAMAGED || block->lookup.is_full)
        return STEP_NOTHING;
    if (block->writes && block->status == DICT_DONE)
        step->store_count = piece_list_stores((uint64_t)(at - bytes), &block->step, change, step->store);
    return STEP_DONE;
}

enum segment_outcome long_block_execute(struct long_block_op *block)
{
    struct dict_lookup *lookup = &block->lookup;
    const struct executor *executor = lookup->executor;
    struct lane_view view;
    for (;;) {
        enum segment_outcome outcome = dict_lookup_find(lookup);
        if (outcome != SEGMENT_DONE)
            return outcome;
        struct segment_step step = {.span = {{lookup->structure->offset, DICT_HEADER_BYTES, false}},
                                    .store_bytes = block->writes ? sizeof block->change : 0,
                                    .run = run_operation,
                                    .arg = block};
        step.span_count = 1 + dict_lookup_spans(lookup, step.span + 1, block->writes);
        struct segment_items items = {.step = &step};
        lookup->moved = lookup->is_full = false;
        outcome = segment_execute(executor->node->segment, executor->writer, NULL, &items, &view, executor->may_sleep);
        if (outcome != SEGMENT_UNDONE || (!lookup->moved && !lookup->is_full))
            return outcome;
        if (lookup->is_full && lookup->is_out_of_space)
            return SEGMENT_DONE;
        outcome = lookup->is_full ? dict_lookup_free_space(lookup) : SEGMENT_DONE;
        if (outcome != SEGMENT_DONE)
            return outcome;
    }
}

/** Tries the operation without locks. Returns false if a writer interfered. */
static bool try_optimistic(struct long_block_op *block, const struct dict *dict)
{
    const struct dict_lookup *lookup = &block->lookup;
    const struct segment *segment = lookup->executor->node->segment;
    struct segment_glance glance = {0};
    uint64_t hash = lookup->is_owner ? lookup->piece->owner : dict_piece_hash(dict, lookup->piece);
    struct optimistic_source source = {segment, lookup->structure->offset, &glance};
    uint32_t number;
    const uint8_t *bytes =
        structure_map_block((struct structure_source){optimistic_source_read, &source}, dict, hash, &number);
    if (!bytes)
        return false;
    block->lookup.hash = hash;
    block->lookup.dict = *dict;
    block->lookup.block = number;
    block->status = block->operate(block, bytes);
    return segment_stood_still(segment, &glance) && block->status != DICT_DAMAGED;
}

enum segment_outcome long_block_read(struct long_block_op *block, const struct dict *dict)
{
    return try_optimistic(block, dict) ? SEGMENT_DONE : long_block_execute(block);
}
