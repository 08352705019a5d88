/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/redistribute.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/log.h"
#include "base/minmax.h"
#include "core/structures/dict_layout.h"
#include "server/migration/bounds.h"
#include "server/migration/policy.h"
#include "server/migration/slot_mover.h"
#include "server/migration/update.h"

#define LOSSLESS_PASSES_MAX 12u
#define PASSES_MAX 16u /* Writers may keep a block too full for its share. */
/* A pass has stalled if the misplaced slots fell by less than this fraction. In a full cache, a pass places 1/8. */
#define PROGRESS_DIVISOR 32u
#define STALLED_PASSES_MAX 2u
#define EVICTIONS_MAX 4u /* Attempts to make space for one move. Writers may take that space first. */

enum redistribution_phase {
    PHASE_WIDEN,  /* count all blocks as used */
    PHASE_MOVE,   /* give each block its share, from the last to the first, so that it has been vacated by then */
    PHASE_SETTLE, /* before passes start to evict, stop writers from displacing slots */
    PHASE_FINISH, /* mark the cache as even */
    PHASE_DONE
};

struct redistribution {
    enum redistribution_phase phase;
    uint32_t slots, blocks;
    uint32_t block; /* the block that is receiving its share */
    uint32_t passes, stalled_passes;
    uint32_t misplaced_slots;            /* moved or skipped in the previous pass */
    uint32_t moved_slots, skipped_slots; /* in the current pass */
    uint32_t evictions;                  /* for the current move */
    struct slot_mover mover;
};

/** Returns the first slot of a block's share. This inverts dict_block_of_slot() for a new cache. */
static uint32_t get_first_slot(const struct redistribution *work, uint32_t block)
{
    return (uint32_t)(((uint64_t)block * work->slots + work->blocks - 1) / work->blocks);
}

static void select_block(struct redistribution *work, uint32_t block)
{
    work->block = block;
    work->mover.slot = get_first_slot(work, block);
}

static void finish_pass(struct redistribution *work)
{
    uint32_t misplaced = work->moved_slots + work->skipped_slots;
    bool has_stalled = work->passes > 0 && misplaced > work->misplaced_slots - work->misplaced_slots / PROGRESS_DIVISOR;
    work->stalled_passes += has_stalled;
    if (++work->passes == PASSES_MAX || misplaced == 0) {
        work->phase = PHASE_FINISH;
    } else if (!work->mover.may_evict &&
               (work->passes == LOSSLESS_PASSES_MAX || work->stalled_passes == STALLED_PASSES_MAX)) {
        work->phase = PHASE_SETTLE;
        work->mover.may_evict = true;
    }
    work->misplaced_slots = misplaced;
    work->moved_slots = work->skipped_slots = 0;
    select_block(work, work->blocks - 1);
}

/** Moves the next run of slots from their current block to work->block. Skips those that do not fit. */
static enum segment_outcome move_next_slots(struct redistribution *work, uint32_t end_slot)
{
    struct slot_mover *mover = &work->mover;
    const struct dict_compaction *result = &mover->compaction;
    uint32_t count = 1;
    mover->to = work->block;
    mover->end_slot = end_slot - mover->slot < DICT_MOVED_SLOTS_MAX ? end_slot : mover->slot + DICT_MOVED_SLOTS_MAX;
    enum segment_outcome outcome = slot_mover_read_table(mover, &mover->from, &count);
    if (outcome == SEGMENT_DONE)
        outcome = slot_mover_move(mover, 100, mover->lookup.dict.has_pieces);
    if (outcome != SEGMENT_DONE || (result->referenced_count > 0 && ++work->evictions < EVICTIONS_MAX))
        return outcome;
    work->evictions = 0;
    work->moved_slots += mover->from == mover->to ? 0 : result->words;
    if (!result->was_full)
        return SEGMENT_DONE;
    mover->to = mover->from; /* Skipped slots need explicit words too. */
    outcome = slot_mover_move(mover, 100, false);
    work->skipped_slots += outcome == SEGMENT_DONE ? result->words : 0;
    return outcome;
}

static bool use_all_blocks(void *owner, struct dict *dict, const uint8_t *region)
{
    const struct redistribution *work = owner;
    dict->used = MAX(dict->used, work->blocks);
    return bounds_has_block(&work->mover.lookup, region, work->blocks - 1);
}

/* The block of a slot whose word is 0 depends on dict->initial. A restore can bring such words back. */
static bool update_initial(void *owner, struct dict *dict, const uint8_t *region)
{
    const struct redistribution *work = owner;
    for (uint32_t slot = 0; slot < dict->slots; slot++)
        if (le32_get(region + dict_slot_offset(slot)) == 0)
            return false;
    dict->initial = work->phase == PHASE_SETTLE ? DICT_INITIAL_SETTLING : work->blocks;
    return dict->initial <= dict->used;
}

static enum segment_outcome advance(void *owner, bool *ends_slice)
{
    struct redistribution *work = owner;
    if (work->mover.lookup.dict.slots != work->slots)
        return SEGMENT_UNDONE;
    if (work->phase != PHASE_MOVE) {
        enum segment_outcome outcome =
            slot_mover_set_counts(&work->mover, work->phase == PHASE_WIDEN ? use_all_blocks : update_initial);
        if (outcome == SEGMENT_DONE)
            work->phase = work->phase == PHASE_FINISH ? PHASE_DONE : PHASE_MOVE;
        *ends_slice = true;
        return outcome;
    }
    uint32_t end_slot = get_first_slot(work, work->block + 1);
    enum segment_outcome outcome = move_next_slots(work, end_slot);
    if (work->mover.slot == end_slot && work->block > 0)
        select_block(work, work->block - 1);
    else if (work->mover.slot == end_slot)
        finish_pass(work);
    *ends_slice = work->phase != PHASE_MOVE;
    return outcome;
}

/** Migrates a cache that has too few slots for equal shares, if possible, and then rereads *part. */
static enum mcomp_status enlarge_table(struct migration_context *context, struct migration_part *part)
{
    if (dict_layout_of_copy(&part->dict, part->entry.info.bytes).slots == part->dict.slots)
        return MCOMP_OK;
    enum mcomp_status status = policy_enlarge_table(context, part);
    if (status != MCOMP_ABORTED)
        status = migration_load_directory(context);
    if (status != MCOMP_OK)
        return status;
    const struct region_entry *entry = region_find(&context->directory, part->entry.info.name);
    if (!entry || entry->info.id != part->entry.info.id)
        return migration_fail(context, MCOMP_ABORTED, "%s was dropped", part->entry.info.name);
    return migration_read_part(context, entry, part);
}

enum mcomp_status redistribution_start(struct migration_context *context, uint64_t offset,
                                       struct redistribution **started)
{
    uint64_t address = context->node->base + offset;
    const struct region_entry *entry = region_find_overlap(&context->directory, address, address + 1, NULL);
    struct migration_part part;
    if (!entry || entry->info.address != address)
        return migration_fail(context, MCOMP_NOT_FOUND, "no region starts at %#" PRIx64, address);
    enum mcomp_status status = migration_read_part(context, entry, &part);
    if (status == MCOMP_OK && dict_is_uneven(&part.dict))
        status = enlarge_table(context, &part);
    if (status != MCOMP_OK || !dict_is_uneven(&part.dict))
        return status;
    struct redistribution *work = calloc(1, sizeof *work);
    if (!work)
        return migration_fail(context, MCOMP_UNAVAILABLE, "the node is out of memory");
    work->slots = part.dict.slots;
    work->blocks = dict_cache_blocks(&part.dict);
    slot_mover_init(&work->mover, context->node, &part, work);
    select_block(work, work->blocks - 1);
    *started = work;
    return MCOMP_OK;
}

bool redistribution_continue(struct migration_context *context, struct redistribution *work)
{
    pacer_start(&context->pacer);
    if (slot_mover_run_slice(context, &work->mover, advance) != MCOMP_OK) {
        log_line(LOG_DEBUG, "migration", "redistribute", "", "%s", context->call.error->text);
        return false;
    }
    if (work->phase == PHASE_DONE) {
        const char *name = work->mover.entry.info.name;
        char keys[256];
        snprintf(keys, sizeof keys, "region=%s passes=%" PRIu32, name, work->passes);
        log_line(LOG_INFO, "migration", "redistribute", keys, "%s now uses its added space evenly", name);
        return false;
    }
    slot_mover_wait_for_backlog(context);
    (void)pacer_yield(&context->pacer);
    return true;
}
