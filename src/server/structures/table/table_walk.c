/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/table/table_walk.h"

#include <stdlib.h>

#include "base/crc32.h"
#include "base/minmax.h"
#include "core/structures/table_block.h"
#include "server/structures/dict_message.h"

#define CHUNK_SLOTS 4096u

struct run_list {
    struct slot_run *run; /* Owned. */
    size_t count, capacity;
};

/** One pass over some runs. Those that have left their block meanwhile need another pass. */
struct pass {
    struct table_walk *walk;
    struct slot_run *runs; /* Of the current block. */
    uint32_t count, confirmed;
};

enum segment_outcome table_walk_open(struct table_walk *walk, const struct executor *executor,
                                     const Mcomp__V1__TableSlice *slice, struct err *err)
{
    const struct structure_ref structure = structure_ref_from_part(executor->node, slice->part);
    walk->executor = executor;
    walk->err = err;
    walk->range = (struct hash_range){slice->hash_first, slice->hash_last};
    walk->position = slice->cursor;
    return table_part_open(executor, &structure, &walk->part, &walk->format, err);
}

bool table_walk_accepts(const struct table_walk *walk, uint32_t index, struct table_id *id)
{
    const struct dict *dict = &walk->part.dict;
    uint32_t key_bytes = walk->key_bytes[index];
    *id = (struct table_id){walk->value[index] - key_bytes, key_bytes - (dict->segments > 1)};
    if (dict->segments > 1 && id->data[id->bytes] != 0)
        return false;
    uint64_t hash = dict_hash(dict, id->data, key_bytes);
    uint32_t slot = dict_slot(dict, hash), run = 0;
    while (run < walk->run_count && !(slot >= walk->runs[run].slot && slot < walk->runs[run].end))
        run++;
    if (run == walk->run_count || dict_scan_position(dict, hash) < walk->position ||
        !table_id_is_valid(&walk->format, *id))
        return false;
    if (!walk->checks_range)
        return true;
    uint32_t crc = crc32_compute(id->data, id->bytes);
    return hash_range_contains(walk->range, crc) && (!dict->has_foreign_keys || hash_range_contains(dict->range, crc));
}

/* ---- runs ---- */

static bool add_slot(struct run_list *list, uint32_t block, uint32_t slot)
{
    if (list->count > 0 && list->run[list->count - 1].block == block && list->run[list->count - 1].end == slot) {
        list->run[list->count - 1].end++;
        return true;
    }
    if (list->count == list->capacity) {
        size_t capacity = list->capacity ? 2 * list->capacity : 1024;
        struct slot_run *larger = realloc(list->run, capacity * sizeof *larger);
        if (!larger)
            return false;
        list->run = larger;
        list->capacity = capacity;
    }
    list->run[list->count++] = (struct slot_run){block, slot, slot + 1};
    return true;
}

/** Appends the runs of the slots from *slot to `end`. Stops early when the list has `max_runs`, and advances *slot. */
static enum segment_outcome list_runs(struct table_walk *walk, struct run_list *list, uint32_t *slot, uint32_t end,
                                      size_t max_runs)
{
    const struct table_part *part = &walk->part;
    uint32_t words[CHUNK_SLOTS];
    while (*slot < end) {
        uint32_t count = MIN(end - *slot, CHUNK_SLOTS);
        enum segment_outcome outcome =
            segment_read(walk->executor->node->segment, part->structure.offset + dict_slot_offset(*slot),
                         count * DICT_WORD_BYTES, words, true);
        if (outcome != SEGMENT_DONE)
            return outcome;
        for (uint32_t i = 0; i < count; i++, ++*slot) {
            uint32_t block = dict_block_of_slot(&part->dict, *slot, words[i]);
            if (list->count == max_runs && list->run[list->count - 1].block != block)
                return SEGMENT_DONE;
            /* The visit tells whether a block beyond the region means growth or damage. */
            if (!add_slot(list, block < part->dict.blocks ? block : 0, *slot))
                return table_fail(walk->err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
        }
    }
    return SEGMENT_DONE;
}

/** Sorts the runs by their blocks, which are below `blocks`. Returns false if out of memory. */
static bool sort_runs(struct run_list *list, uint32_t blocks)
{
    struct slot_run *from = list->run, *to = malloc(list->count * sizeof *to);
    if (!to)
        return false;
    for (uint32_t shift = 0; shift < 32 && (blocks - 1) >> shift; shift += 8) { /* a radix sort */
        size_t start[UINT8_MAX + 2] = {};
        for (size_t i = 0; i < list->count; i++)
            start[(uint8_t)(from[i].block >> shift) + 1]++;
        for (size_t digit = 1; digit <= UINT8_MAX; digit++)
            start[digit] += start[digit - 1];
        for (size_t i = 0; i < list->count; i++)
            to[start[(uint8_t)(from[i].block >> shift)]++] = from[i];
        struct slot_run *sorted = to;
        to = from;
        from = sorted;
    }
    free(to);
    *list = (struct run_list){from, list->count, list->count};
    return true;
}

/** Prefetches what the visit of a run's block reads first. */
static void prefetch_block(const struct table_walk *walk, const struct slot_run *run)
{
    const struct segment *segment = walk->executor->node->segment;
    segment_prefetch(segment, table_part_block_offset(&walk->part, run->block));
    segment_prefetch(segment, walk->part.structure.offset + dict_slot_offset(run->slot));
}

/* ---- blocks ---- */

/** Moves the runs that are still entirely in their block to the front. Returns false if the slot table is damaged. */
static bool confirm_runs(struct pass *pass, const uint8_t *bytes)
{
    const struct table_part *part = &pass->walk->part;
    for (uint32_t i = 0; i < pass->count; i++) {
        const struct slot_run run = pass->runs[i];
        uint32_t block = run.block;
        for (uint32_t slot = run.slot; slot < run.end && block == run.block; slot++)
            block = table_part_block_locked(part, bytes, slot);
        if (block >= part->dict.used)
            return false;
        if (block == run.block) {
            pass->runs[i] = pass->runs[pass->confirmed];
            pass->runs[pass->confirmed++] = run;
        }
    }
    return true;
}

static enum step_result run_visit(struct segment_step *step, const uint8_t *bytes)
{
    struct pass *pass = step->arg;
    struct table_walk *walk = pass->walk;
    uint64_t offset = step->span[1].offset;
    if (!table_part_refresh_locked(&walk->part, bytes, walk->err)) {
        if (walk->err->code == MCOMP_OK)
            (void)err_set(walk->err, MCOMP_NOT_FOUND, "the part has moved: look its name up, and open it again");
        return STEP_NOTHING;
    }
    const struct dict *dict = &walk->part.dict;
    uint32_t min_bytes = dict->segments > 1 ? 0 : table_row_bytes(&walk->format);
    int count = confirm_runs(pass, bytes)
                    ? table_block_list(&walk->format, bytes + offset, min_bytes, walk->value, walk->key_bytes)
                    : -1;
    if (count < 0) {
        dict_lookup_set_damaged(walk->executor, offset, walk->err);
        return STEP_NOTHING;
    }
    walk->checks_range =
        dict->has_foreign_keys || !hash_range_is_set(dict->range) || !hash_range_equals(walk->range, dict->range);
    walk->runs = pass->runs;
    walk->run_count = pass->confirmed;
    walk->count = (uint32_t)count;
    walk->visitor.visit(walk);
    return STEP_DONE;
}

/** Visits the block of some runs, and adds those that have moved to `moved`. */
static enum segment_outcome visit_block(struct table_walk *walk, struct slot_run *runs, uint32_t count,
                                        struct run_list *moved)
{
    const struct executor *executor = walk->executor;
    struct pass pass = {.walk = walk, .runs = runs, .count = count};
    struct segment_step step = {.span = {{walk->part.structure.offset, DICT_HEADER_BYTES, false},
                                         {table_part_block_offset(&walk->part, runs->block), DICT_BLOCK_BYTES, false}},
                                .span_count = 2,
                                .run = run_visit,
                                .arg = &pass};
    struct segment_items items = {.step = &step};
    struct lane_view view;
    walk->err->code = MCOMP_OK;
    enum segment_outcome outcome =
        segment_execute(executor->node->segment, executor->writer, NULL, &items, &view, true);
    walk->visited_runs += pass.confirmed;
    if (outcome == SEGMENT_DONE && walk->visitor.follow_up)
        outcome = walk->visitor.follow_up(walk);
    for (uint32_t i = pass.confirmed; i < count && outcome == SEGMENT_DONE; i++)
        outcome = list_runs(walk, moved, &runs[i].slot, runs[i].end, SIZE_MAX);
    return outcome;
}

/** Visits all runs of the list, and frees it. */
static enum segment_outcome visit_runs(struct table_walk *walk, struct run_list list)
{
    enum segment_outcome outcome = SEGMENT_DONE;
    while (list.count > 0 && outcome == SEGMENT_DONE && !walk->is_abandoned) {
        struct run_list moved = {0};
        if (!sort_runs(&list, walk->part.dict.blocks))
            outcome = table_fail(walk->err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
        for (size_t first = 0, end = 0; first < list.count && outcome == SEGMENT_DONE && !walk->is_abandoned;
             first = end) {
            while (end < list.count && list.run[end].block == list.run[first].block)
                end++;
            if (end < list.count)
                prefetch_block(walk, &list.run[end]);
            outcome = visit_block(walk, &list.run[first], (uint32_t)(end - first), &moved);
        }
        free(list.run);
        list = moved;
    }
    free(list.run);
    return outcome;
}

enum segment_outcome table_walk_run(struct table_walk *walk, uint32_t blocks, struct table_visitor visitor,
                                    uint64_t *cursor)
{
    const struct dict *dict = &walk->part.dict;
    struct run_list list = {0};
    if (dict_slot_of_position(dict, walk->position) >= dict->slots)
        return table_fail(walk->err, MCOMP_INVALID_ARGUMENT, "the cursor is neither 0 nor that of an earlier result");
    uint32_t slot = (uint32_t)dict_slot_of_position(dict, walk->position);
    /* A block may have several runs. It is read only once if all of them are in the slice. */
    enum segment_outcome outcome = list_runs(walk, &list, &slot, dict->slots, dict->used <= blocks ? SIZE_MAX : blocks);
    if (outcome != SEGMENT_DONE) {
        free(list.run);
        return outcome;
    }
    *cursor = slot < dict->slots ? dict_position_of_slot(dict, slot) : 0;
    walk->is_partial = walk->position > 0 || *cursor > 0;
    walk->visitor = visitor;
    walk->is_abandoned = false;
    walk->listed_runs = list.count;
    walk->visited_runs = 0;
    return visit_runs(walk, list);
}
