/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/slot_mover.h"

#include "base/clock.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "core/structures/dict_layout.h"
#include "net/daemon/rights.h"
#include "server/migration/seal.h"
#include "server/migration/shared.h"
#include "server/migration/update.h"
#include "server/migration/worker_call.h"
#include "server/recovery/restore_gate.h"
#include "server/request/feed.h"
#include "server/structures/long_value/long_value_claims.h"
#include "server/structures/structure_clock.h"

#define SLICE_NS (4 * NS_PER_MS)
/* Pause for readers that have waited, or for a transaction that has locked a block. */
#define YIELD_NS (4 * NS_PER_MS)
#define BLOCKED_SLICES_MAX 250u
#define RECORDED_SLICE_BYTES (UINT64_C(1) << 20) /* What a slice may add to the backlog of a journal or backup. */
#define BACKLOG_WAIT_NS NS_PER_S

void slot_mover_init(struct slot_mover *mover, const struct node *node, const struct migration_part *part, void *owner)
{
    mover->owner = owner;
    mover->entry = part->entry;
    mover->restore_id = migration_restore_id(node);
    mover->to = DICT_NO_BLOCK;
    mover->blocks = part->dict.blocks;
    mover->structure = (struct structure_ref){
        .offset = part->offset, .length = part->entry.info.bytes, .id = part->dict.id, .kind = dict_kind(&part->dict)};
}

enum segment_outcome slot_mover_load(struct slot_mover *mover, const struct executor *executor)
{
    struct structure_time time = {0};
    mover->lookup = (struct dict_lookup){.executor = executor, .structure = &mover->structure, .err = &mover->err};
    enum segment_outcome outcome =
        segment_read(executor->node->segment, mover->structure.offset, sizeof mover->header, mover->header, true);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (dict_lookup_parse_header(&mover->structure, mover->header, &mover->lookup.dict, &mover->err) != MCOMP_OK ||
        mover->lookup.dict.blocks != mover->blocks || mover->slot >= mover->lookup.dict.slots)
        return SEGMENT_UNDONE;
    outcome = structure_clock_read(executor, &mover->structure, &time);
    mover->lookup.now_us = time.now_us;
    return outcome;
}

/* ---- steps ---- */

/** Parses the locked header. Users can rewrite it, so it must still have the layout for which the spans were chosen. */
static enum step_result check_header(struct slot_mover *mover, const uint8_t *bytes, struct dict *dict)
{
    if (dict_lookup_parse_header(&mover->structure, bytes + mover->structure.offset, dict, &mover->err) != MCOMP_OK ||
        dict->first != mover->lookup.dict.first || dict->slots != mover->lookup.dict.slots)
        return STEP_NOTHING;
    return structure_is_sealed(&mover->structure, bytes) ? STEP_SEALED : STEP_DONE;
}

static void add_store(struct segment_step *step, uint64_t offset, uint64_t length, const void *data)
{
    struct slot_mover *mover = step->arg;
    mover->stored_bytes += length;
    step->store[step->store_count++] = (struct step_store){mover->structure.offset + offset, length, data};
}

/** Gives the receiving block the earlier of both due times. An emptied block loses its own, or takes would visit it. */
static void move_due_time(struct segment_step *step, const struct dict *dict, const uint8_t *region)
{
    struct slot_mover *mover = step->arg;
    struct dict_counts left;
    uint64_t from_us = le64_get(region + dict_due_offset(dict, mover->from)),
             to_us = le64_get(region + dict_due_offset(dict, mover->to));
    mover->due_us[0] = dict_parse_counts(dict, mover->compaction.from, &left) && left.entries == 0 ? 0 : from_us;
    mover->due_us[1] = to_us == 0 || (from_us != 0 && from_us < to_us) ? from_us : to_us;
    add_store(step, dict_due_offset(dict, mover->from), sizeof mover->due_us[0], &mover->due_us[0]);
    add_store(step, dict_due_offset(dict, mover->to), sizeof mover->due_us[1], &mover->due_us[1]);
}

static struct dict_read_bitmap *get_reads(const struct slot_mover *mover, uint32_t block)
{
    const struct dict *dict = &mover->lookup.dict;
    return cache_reads_of(mover->lookup.executor->node, dict, mover->structure.offset + dict_block_offset(dict, block));
}

static enum step_result run_move(struct segment_step *step, const uint8_t *bytes)
{
    struct slot_mover *mover = step->arg;
    struct dict_compaction *moved = &mover->compaction;
    const uint8_t *region = bytes + mover->structure.offset;
    struct dict dict;
    enum step_result result = check_header(mover, bytes, &dict);
    if (result != STEP_DONE)
        return result;
    const struct dict_full_block blocks = {.from = mover->from,
                                           .from_block = region + dict_block_offset(&dict, mover->from),
                                           .to = mover->to,
                                           .to_block = region + dict_block_offset(&dict, mover->to),
                                           .table = region + DICT_TABLE_AT,
                                           .released_ids = mover->garbage.id,
                                           .released_count = mover->garbage.count,
                                           .reads = get_reads(mover, mover->from),
                                           .is_pinned = long_id_is_claimed,
                                           .to_reads = get_reads(mover, mover->to)};
    const struct dict_slot_move move = {mover->slot, mover->end_slot, mover->fill_percent, mover->may_evict};
    if (mover->from >= dict.used || mover->to >= dict.used ||
        dict_move_slots(&dict, &blocks, &move, mover->lookup.now_us / US_PER_MS, moved) != DICT_DONE)
        return STEP_NOTHING;
    size_t word_bytes = (size_t)moved->words * DICT_WORD_BYTES;
    if (memcmp(region + dict_slot_offset(moved->slot), moved->word, word_bytes) != 0)
        add_store(step, dict_slot_offset(moved->slot), word_bytes, moved->word);
    if (moved->to_bytes == 0)
        return STEP_DONE;
    add_store(step, dict_block_offset(&dict, mover->from), moved->from_bytes, moved->from);
    add_store(step, dict_block_offset(&dict, mover->to), moved->to_bytes, moved->to);
    if (dict.attempts)
        move_due_time(step, &dict, region);
    return STEP_DONE;
}

enum segment_outcome slot_mover_move(struct slot_mover *mover, uint32_t fill_percent, bool discards_garbage)
{
    const struct dict *dict = &mover->lookup.dict;
    uint64_t offset = mover->structure.offset;
    struct segment_step step = {.span = {{offset, dict_table_end(dict), true},
                                         {offset + dict_block_offset(dict, mover->from), DICT_BLOCK_BYTES, true},
                                         {offset + dict_block_offset(dict, mover->to), DICT_BLOCK_BYTES, true}},
                                .span_count = mover->from == mover->to ? 1 : 3,
                                .store_bytes = DICTIONARY_MESSAGE_BYTES_MIN,
                                .run = run_move,
                                .arg = mover};
    enum segment_outcome outcome = SEGMENT_DONE;
    mover->fill_percent = fill_percent;
    mover->garbage.count = 0;
    if (mover->from != mover->to && discards_garbage) {
        outcome = long_garbage_find(&mover->lookup, mover->from, mover->compaction.from, &mover->garbage);
        if (outcome == SEGMENT_DONE)
            outcome = long_garbage_find(&mover->lookup, mover->to, mover->compaction.from, &mover->garbage);
    }
    if (outcome == SEGMENT_DONE)
        outcome = worker_execute_step(mover->lookup.executor, &step);
    if (outcome != SEGMENT_DONE)
        return outcome;
    const struct dict_compaction *moved = &mover->compaction;
    mover->slot += moved->words;
    if (moved->to_bytes > 0 && get_reads(mover, mover->from)) {
        dict_reads_replace(get_reads(mover, mover->from), &moved->reads);
        dict_reads_replace(get_reads(mover, mover->to), &moved->to_reads);
    }
    return long_garbage_evict_owners(&mover->lookup, moved->referenced, moved->referenced_count);
}

static enum step_result run_set_counts(struct segment_step *step, const uint8_t *bytes)
{
    struct slot_mover *mover = step->arg;
    const uint8_t *region = bytes + mover->structure.offset;
    struct dict dict;
    enum step_result result = check_header(mover, bytes, &dict);
    if (result != STEP_DONE)
        return result;
    if (!mover->update_counts(mover->owner, &dict, region))
        return STEP_NOTHING;
    memcpy(mover->header, region, sizeof mover->header);
    dict_set_block_counts(mover->header, &dict);
    add_store(step, 0, sizeof mover->header, mover->header);
    return STEP_DONE;
}

enum segment_outcome slot_mover_set_counts(struct slot_mover *mover, block_count_updater *update)
{
    struct segment_step step = {.span = {{mover->structure.offset, dict_table_end(&mover->lookup.dict), true}},
                                .span_count = 1,
                                .store_bytes = sizeof mover->header,
                                .run = run_set_counts,
                                .arg = mover};
    mover->update_counts = update;
    return worker_execute_step(mover->lookup.executor, &step);
}

enum segment_outcome slot_mover_read_table(struct slot_mover *mover, uint32_t *block, uint32_t *count)
{
    const struct dict *dict = &mover->lookup.dict;
    *count = MIN(dict->slots - mover->slot, *count);
    enum segment_outcome outcome =
        segment_read(mover->lookup.executor->node->segment, mover->structure.offset + dict_slot_offset(mover->slot),
                     (uint64_t)*count * DICT_WORD_BYTES, block, true);
    for (uint32_t i = 0; outcome == SEGMENT_DONE && i < *count; i++) {
        block[i] = dict_block_of_slot(dict, mover->slot + i, block[i]);
        outcome = block[i] < mover->blocks ? SEGMENT_DONE : SEGMENT_UNDONE;
    }
    return outcome;
}

/* ---- slices ---- */

/* A drop renews the epochs of all the region's pages, so the first stands for them. */
static uint64_t get_epoch_stamp(const struct node *node, const struct slot_mover *mover)
{
    return page_epochs_get_stamp(restore_gate_epochs(node->gate), mover->structure.offset, DICT_HEADER_BYTES);
}

/** Returns true if the part's memory may have another owner, who could be robbed through a forged header. */
static bool needs_entry_check(const struct node *node, const struct slot_mover *mover)
{
    return rights_use_patterns() && mover->epoch_stamp != get_epoch_stamp(node, mover);
}

static enum segment_outcome run_slice(void *arg, const struct executor *executor)
{
    struct slot_mover *mover = arg;
    uint64_t until_ns = clock_mono_ns() + SLICE_NS;
    /* The epoch is compared inside the gate, where a change of owner waits for the slice. */
    enum segment_outcome outcome =
        needs_entry_check(executor->node, mover) ? SEGMENT_BUSY : slot_mover_load(mover, executor);
    mover->stored_bytes = 0;
    for (bool goes_on = outcome == SEGMENT_DONE; goes_on;) {
        bool ends_slice = false;
        outcome = mover->advance(mover->owner, &ends_slice);
        mover->blocked_slices = outcome == SEGMENT_DONE ? 0 : mover->blocked_slices;
        goes_on = outcome == SEGMENT_DONE && !ends_slice &&
                  (!executor->node->feed || mover->stored_bytes < RECORDED_SLICE_BYTES) && clock_mono_ns() < until_ns;
    }
    if (outcome == SEGMENT_MIGRATING)
        (void)!seal_remove_if_stale(executor, &mover->structure, &until_ns);
    return outcome;
}

enum mcomp_status slot_mover_run_slice(struct migration_context *context, struct slot_mover *mover,
                                       slice_function *advance)
{
    mover->advance = advance;
    if (needs_entry_check(context->node, mover)) {
        uint64_t stamp = get_epoch_stamp(context->node, mover);
        enum mcomp_status status = migration_load_directory(context);
        if (status != MCOMP_OK)
            return status;
        if (!migration_find_unchanged(&context->directory, &mover->entry))
            return migration_fail(context, MCOMP_ABORTED, "%s was dropped or changed", mover->entry.info.name);
        mover->epoch_stamp = stamp;
    }
    migration_wait_for_budget(context);
    migration_exclude_readers(context->shared, mover->structure.offset);
    enum segment_outcome outcome = worker_call(context->workers, mover->restore_id, run_slice, mover);
    if (migration_admit_readers(context->shared) || outcome != SEGMENT_DONE)
        migration_pause(context->shared, YIELD_NS);
    mover->blocked_slices += outcome != SEGMENT_DONE;
    if (outcome == SEGMENT_UNDONE || mover->blocked_slices > BLOCKED_SLICES_MAX ||
        migration_is_stopping(context->shared))
        return migration_fail(context, MCOMP_FAILED_PRECONDITION, "%s has changed, is damaged, or stays locked",
                              mover->entry.info.name);
    return MCOMP_OK;
}

void slot_mover_wait_for_backlog(const struct migration_context *context)
{
    struct feed *feed = context->node->feed;
    if (!feed)
        return;
    const struct feed_ticket ticket = feed_request_all(feed, feed_position(feed), false);
    uint64_t until_ns = clock_mono_ns() + BACKLOG_WAIT_NS;
    while (!feed_has_confirmed(feed, &ticket) && clock_mono_ns() < until_ns && !migration_is_stopping(context->shared))
        migration_pause(context->shared, NS_PER_MS);
}
