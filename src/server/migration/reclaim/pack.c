/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/reclaim/pack.h"

#include <stdlib.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "core/structures/dict_layout.h"
#include "server/migration/shared.h"
#include "server/migration/slot_mover.h"
#include "server/migration/update.h"
#include "server/migration/worker_call.h"

/* The first pass leaves a block underfilled if it had slots in several places. */
#define MERGE_PASSES 2u
/* Writers may take new blocks during a pass. They cannot during one more, for up to HOLD_NS. */
#define OPEN_RELOCATE_PASSES 3u
#define HOLD_NS UINT64_C(100000000)
#define SURVEY_SLOTS 1024u
#define SAMPLED_BLOCKS 32u

enum pack_phase {
    PACK_MERGE,    /* let each block absorb the slots that follow its own, so that scans still read it only once */
    PACK_SURVEY,   /* find the blocks that have slots */
    PACK_WIDEN,    /* raise the header's count of used blocks to `end_block` */
    PACK_RELOCATE, /* move the blocks that have slots into the gaps before `end_block` */
    PACK_HOLD,     /* stop writers from taking blocks, and survey and relocate once more */
    PACK_TRUNCATE, /* count the blocks after them as unused */
    PACK_DONE
};

struct pack {
    struct pack_options options;
    enum pack_phase phase;
    uint32_t merge_passes, relocate_passes;
    uint32_t end_block; /* the planned relocation leaves this block and all later ones empty */
    bool is_last_pass;
    uint32_t *new_block;     /* owned; for each block, 1 + the block to which its slots go, or 0 if it has none */
    struct slot_mover mover; /* while merging, `to` is DICT_NO_BLOCK once that block is full */
};

struct pack *pack_open(const struct migration_context *context, const struct migration_part *part,
                       struct pack_options options)
{
    struct pack *pack = calloc(1, sizeof *pack);
    uint32_t *new_block = pack ? calloc(part->dict.blocks, sizeof *new_block) : NULL;
    if (!new_block) {
        free(pack);
        return NULL;
    }
    pack->options = options;
    pack->phase = options.fill_percent ? PACK_MERGE : PACK_SURVEY;
    pack->new_block = new_block;
    slot_mover_init(&pack->mover, context->node, part, pack);
    return pack;
}

void pack_close(struct pack *pack)
{
    if (pack)
        free(pack->new_block);
    free(pack);
}

/* ---- estimating ---- */

struct estimate {
    struct pack *pack;
    uint32_t max_blocks, blocks;
};

static enum segment_outcome count_live_bytes(struct pack *pack, uint32_t block, uint32_t *bytes)
{
    const struct dict_lookup *lookup = &pack->mover.lookup;
    uint8_t *copy = pack->mover.compaction.from;
    pack->mover.garbage.count = 0;
    enum segment_outcome outcome = long_garbage_estimate(lookup, block, copy, &pack->mover.garbage);
    if (outcome == SEGMENT_DONE)
        outcome = segment_read(lookup->executor->node->segment,
                               pack->mover.structure.offset + dict_block_offset(&lookup->dict, block), DICT_BLOCK_BYTES,
                               copy, true);
    const struct dict_full_block full = {
        .from_block = copy, .released_ids = pack->mover.garbage.id, .released_count = pack->mover.garbage.count};
    if (outcome != SEGMENT_DONE)
        return outcome;
    return dict_count_live_bytes(&lookup->dict, &full, lookup->now_us / US_PER_MS, &pack->mover.compaction, bytes)
               ? SEGMENT_DONE
               : SEGMENT_UNDONE;
}

static enum segment_outcome sample_blocks(void *arg, const struct executor *executor)
{
    struct estimate *estimate = arg;
    struct pack *pack = estimate->pack;
    const struct dict *dict = &pack->mover.lookup.dict;
    enum segment_outcome outcome = slot_mover_load(&pack->mover, executor);
    if (outcome != SEGMENT_DONE)
        return outcome;
    uint32_t samples = MIN(dict->used, SAMPLED_BLOCKS);
    uint64_t live_bytes = 0, block_bytes = DICT_BLOCK_SPACE_BYTES * pack->options.fill_percent / 100;
    for (uint32_t i = 0; i < samples; i++) {
        uint32_t bytes = DICT_BLOCK_SPACE_BYTES; /* A locked block counts as full. */
        if (count_live_bytes(pack, (uint32_t)((uint64_t)i * dict->used / samples), &bytes) == SEGMENT_UNDONE)
            return SEGMENT_UNDONE;
        live_bytes += bytes;
        estimate->blocks = (uint32_t)(live_bytes * dict->used / samples / block_bytes) + 1;
        if (estimate->blocks > estimate->max_blocks)
            break;
    }
    if (estimate->blocks < dict->slots / DICT_MOVED_SLOTS_MAX)
        estimate->blocks = dict->slots / DICT_MOVED_SLOTS_MAX;
    if (estimate->blocks > dict->used)
        estimate->blocks = dict->used;
    return SEGMENT_DONE;
}

uint32_t pack_estimate_blocks(struct migration_context *context, const struct migration_part *part,
                              uint32_t fill_percent, uint32_t max_blocks)
{
    struct estimate estimate = {.pack = pack_open(context, part, (struct pack_options){.fill_percent = fill_percent}),
                                .max_blocks = max_blocks};
    bool is_known = estimate.pack && worker_call(context->workers, estimate.pack->mover.restore_id, sample_blocks,
                                                 &estimate) == SEGMENT_DONE;
    pack_close(estimate.pack);
    return is_known ? estimate.blocks : UINT32_MAX;
}

/* ---- passes over the table ---- */

static enum segment_outcome merge_slots(struct pack *pack, uint32_t block)
{
    pack->mover.from = block;
    /* dict_free_space() could not halve a block with more slots than it moves at once. */
    if (pack->mover.to == DICT_NO_BLOCK || pack->mover.slot >= pack->mover.end_slot) {
        pack->mover.to = block;
        pack->mover.end_slot = pack->mover.slot + DICT_MOVED_SLOTS_MAX;
    }
    enum segment_outcome outcome = slot_mover_move(&pack->mover, pack->options.fill_percent, true);
    if (outcome == SEGMENT_DONE && pack->mover.compaction.was_full)
        pack->mover.to = DICT_NO_BLOCK;
    return outcome;
}

static enum segment_outcome relocate_slots(struct pack *pack, const uint32_t *block, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++, pack->mover.slot++) {
        if (pack->new_block[block[i]] == 0 || pack->new_block[block[i]] == block[i] + 1)
            continue;
        pack->mover.from = block[i];
        pack->mover.to = pack->new_block[block[i]] - 1;
        pack->mover.end_slot = pack->mover.slot + DICT_MOVED_SLOTS_MAX;
        enum segment_outcome outcome = slot_mover_move(&pack->mover, 100, false);
        if (outcome == SEGMENT_DONE && pack->mover.compaction.was_full) /* A writer has used that block meanwhile. */
            pack->new_block[pack->mover.from] = 0;
        return outcome;
    }
    return SEGMENT_DONE;
}

/** After a survey, assigns an empty block to each that is out of place. Returns false if none is. */
static bool plan_relocation(struct pack *pack)
{
    uint32_t first = pack->options.first_block, end = first, spare = first;
    for (uint32_t block = 0; block < pack->mover.blocks; block++)
        end += pack->new_block[block] != 0;
    /* A block's slots may move in several steps. If writers fill the target block in between, the remaining slots need
     * another one. With `first` > 0 there may be no empty block among the used ones, so unused blocks qualify too. */
    uint32_t limit = first > 0 ? pack->mover.blocks : pack->mover.lookup.dict.used;
    pack->end_block = end = MIN(end, limit);
    bool has_moves = false;
    for (uint32_t block = 0; block < pack->mover.blocks; block++) {
        if (pack->new_block[block] == 0 || (first <= block && block < end))
            continue;
        while (spare < end && pack->new_block[spare] != 0)
            spare++;
        if (spare >= end)
            break;
        pack->new_block[block] = ++spare;
        has_moves = true;
    }
    return has_moves;
}

static void finish_pass(struct pack *pack)
{
    pack->mover.slot = 0;
    pack->mover.to = DICT_NO_BLOCK;
    if (pack->phase == PACK_MERGE) {
        pack->phase = ++pack->merge_passes < MERGE_PASSES ? PACK_MERGE : PACK_SURVEY;
    } else if (pack->phase == PACK_SURVEY && plan_relocation(pack)) {
        pack->phase = pack->end_block > pack->mover.lookup.dict.used ? PACK_WIDEN : PACK_RELOCATE;
    } else {
        bool repeats = pack->phase == PACK_RELOCATE && ++pack->relocate_passes < OPEN_RELOCATE_PASSES;
        memset(pack->new_block, 0, pack->mover.blocks * sizeof *pack->new_block);
        pack->phase = pack->is_last_pass ? PACK_TRUNCATE : repeats ? PACK_SURVEY : PACK_HOLD;
    }
}

static enum segment_outcome continue_pass(struct pack *pack)
{
    uint32_t block[SURVEY_SLOTS], count = pack->phase == PACK_MERGE ? 1 : SURVEY_SLOTS;
    enum segment_outcome outcome = slot_mover_read_table(&pack->mover, block, &count);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (pack->phase == PACK_MERGE)
        return merge_slots(pack, block[0]);
    if (pack->phase == PACK_RELOCATE)
        return relocate_slots(pack, block, count);
    for (uint32_t i = 0; i < count; i++)
        pack->new_block[block[i]] = block[i] + 1;
    pack->mover.slot += count;
    return SEGMENT_DONE;
}

/* ---- slices ---- */

static bool update_used_blocks(void *owner, struct dict *dict, const uint8_t *region)
{
    const struct pack *pack = owner;
    if (pack->phase == PACK_TRUNCATE)
        dict_drop_unmapped_blocks(dict, region + DICT_TABLE_AT);
    else if (pack->end_block <= dict->blocks)
        dict->used = MAX(pack->end_block, dict->used);
    else
        return false;
    return true;
}

static enum segment_outcome advance(void *owner, bool *ends_slice)
{
    struct pack *pack = owner;
    if (pack->phase == PACK_WIDEN || pack->phase == PACK_TRUNCATE) {
        enum segment_outcome outcome = slot_mover_set_counts(&pack->mover, update_used_blocks);
        if (outcome == SEGMENT_DONE)
            pack->phase = pack->phase == PACK_WIDEN ? PACK_RELOCATE : PACK_DONE;
        *ends_slice = true;
        return outcome;
    }
    enum segment_outcome outcome = continue_pass(pack);
    if (pack->mover.slot == pack->mover.lookup.dict.slots)
        finish_pass(pack);
    *ends_slice = pack->phase >= PACK_HOLD;
    return outcome;
}

/** Runs the last pass without interruption. One block that a writer took at the end would keep all before it in use. */
static enum mcomp_status run_last_pass(struct migration_context *context, struct pack *pack)
{
    bool was_held = migration_holds_blocks(context->shared, pack->mover.structure.id); /* by a slide */
    uint64_t until_ns = clock_mono_ns() + HOLD_NS;
    enum mcomp_status status = MCOMP_OK;
    pack->is_last_pass = true;
    pack->phase = PACK_SURVEY;
    migration_hold_blocks(context->shared, pack->mover.structure.id);
    while (status == MCOMP_OK && pack->phase != PACK_DONE && clock_mono_ns() < until_ns)
        status = slot_mover_run_slice(context, &pack->mover, advance);
    if (!was_held)
        migration_hold_blocks(context->shared, 0);
    return status;
}

enum mcomp_status pack_slice(struct migration_context *context, struct pack *pack, bool *is_done)
{
    enum mcomp_status status = slot_mover_run_slice(context, &pack->mover, advance);
    if (status == MCOMP_OK && pack->phase == PACK_HOLD)
        status = run_last_pass(context, pack);
    *is_done = pack->phase == PACK_DONE;
    if (status == MCOMP_OK && !*is_done)
        slot_mover_wait_for_backlog(context);
    return status;
}

enum mcomp_status pack_run(struct migration_context *context, const struct migration_part *part,
                           struct pack_options options)
{
    struct pack *pack = pack_open(context, part, options);
    if (!pack)
        return migration_fail(context, MCOMP_UNAVAILABLE, "the node is out of memory");
    enum mcomp_status status = MCOMP_OK;
    for (bool is_done = false; status == MCOMP_OK && !is_done;)
        status = pack_slice(context, pack, &is_done);
    pack_close(pack);
    return status;
}
