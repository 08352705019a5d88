/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/long_value/long_value_block.h"

void long_block_begin(struct long_block *block, const struct executor *with, const struct dictionary *at, const struct dict_piece *piece, struct err *err)
{
    block->spot = (struct dict_lookup){.with = with, .at = at, .err = err, .piece = piece};
    block->writes = false;
    block->change.store_count = 0;
    err->code = MCOMP_OK;
}

static enum step_says run(struct segment_step *step, const uint8_t *bytes)
{
    struct long_block *block = step->arg;
    const struct dict_change *change = &block->change;
    const uint8_t *at = dict_lookup_look(&block->spot, bytes);
    if (!at)
        return STEP_NOTHING;
    block->says = block->act(block, at);
    block->spot.is_full = block->says == DICT_NO_ROOM;
    if (block->says == DICT_DAMAGED)
        dict_lookup_damaged(block->spot.with, (uint64_t)(at - bytes), block->spot.err);
    if (block->says == DICT_DAMAGED || block->spot.is_full)
        return STEP_NOTHING;
    for (uint32_t i = 0; block->writes && block->says == DICT_DONE && i < change->store_count; i++)
        step->store[step->store_count++] = (struct step_store){(uint64_t)(at - bytes) + change->store[i].at, change->store[i].bytes, change->store[i].data};
    return STEP_DONE;
}

enum segment_outcome long_block_do(struct long_block *block)
{
    struct dict_lookup *spot = &block->spot;
    const struct executor *with = spot->with;
    struct lane_view view;
    for (;;) {
        enum segment_outcome outcome = dict_lookup_find(spot);
        if (outcome != SEGMENT_DONE)
            return outcome;
        struct segment_step step = {.span = {{spot->at->offset, DICT_HEAD_BYTES, false}}, .store_bytes = block->writes ? sizeof block->change : 0,
                                    .run = run, .arg = block};
        step.span_count = 1 + dict_lookup_spans(spot, step.span + 1, block->writes);
        struct segment_items items = {.step = &step};
        spot->moved = spot->is_full = false;
        outcome = segment_execute(with->node->segment, with->writer, NULL, &items, &view, with->may_sleep);
        if (outcome != SEGMENT_UNDONE || (!spot->moved && !spot->is_full))
            return outcome;
        if (spot->is_full && spot->is_hopeless)
            return SEGMENT_DONE;
        outcome = spot->is_full ? dict_lookup_make_room(spot) : SEGMENT_DONE;
        if (outcome != SEGMENT_DONE)
            return outcome;
    }
}

/** Tries the operation without permits. Returns false if a writer interfered. */
static bool glance(struct long_block *block, const struct dict *dict)
{
    const struct dict_lookup *spot = &block->spot;
    const struct segment *segment = spot->with->node->segment;
    struct segment_glance glance = {0};
    uint64_t hash = spot->is_owner ? spot->piece->owner : dict_piece_hash(dict, spot->piece);
    struct optimistic_source source = {segment, spot->at->offset, &glance};
    uint32_t number;
    const uint8_t *bytes = structure_map_block((struct structure_source){optimistic_source_read, &source}, dict, hash, &number);
    if (!bytes)
        return false;
    block->spot.hash = hash;
    block->spot.dict = *dict;
    block->spot.block = number;
    block->says = block->act(block, bytes);
    return segment_stood_still(segment, &glance) && block->says != DICT_DAMAGED;
}

enum segment_outcome long_block_look(struct long_block *block, const struct dict *dict)
{
    return glance(block, dict) ? SEGMENT_DONE : long_block_do(block);
}
