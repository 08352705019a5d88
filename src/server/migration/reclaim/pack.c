/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/reclaim/pack.h"

#include <stdlib.h>

#include "base/clock.h"
#include "core/structures/dict_layout.h"
#include "net/daemon/rights.h"
#include "server/migration/seal.h"
#include "server/migration/shared.h"
#include "server/migration/update.h"
#include "server/migration/worker_call.h"
#include "server/recovery/restore_gate.h"
#include "server/request/feed.h"
#include "server/structures/long_value/long_value_garbage.h"
#include "server/structures/structure_clock.h"

#define MS UINT64_C(1000000)
#define SLICE_NS (4 * MS)
#define YIELD_NS (4 * MS) /* Pause for readers that have waited, or for a transaction that has locked a block. */
#define BLOCKED_SLICES_MAX 250u
/* The first pass leaves a block underfilled if it had slots in several places. */
#define MERGE_PASSES 2u
/* Writers may take new blocks during a pass. They cannot during one more, for up to HOLD_NS. */
#define OPEN_RELOCATE_PASSES 3u
#define HOLD_NS (100 * MS)
#define RECORDED_SLICE_BYTES (UINT64_C(1) << 20) /* What a slice may add to the backlog of a journal or backup. */
#define BACKLOG_WAIT_NS (1000 * MS)
#define SURVEY_SLOTS 1024u
#define SAMPLED_BLOCKS 32u

enum pack_phase {
    PACK_WIDEN,    /* count options.first_block more blocks as used */
    PACK_MERGE,    /* let each block absorb the slots that follow its own, so that scans still read it only once */
    PACK_SURVEY,   /* find the blocks that have slots */
    PACK_RELOCATE, /* move them into the gaps between the lowest ones */
    PACK_HOLD,     /* stop writers from taking blocks, and repeat those two phases */
    PACK_TRUNCATE, /* count the blocks after them as unused */
    PACK_DONE
};

struct pack {
    struct pack_options options;
    struct region_entry entry;
    uint64_t restore_id;
    uint64_t epoch_stamp; /* of the part's pages, when `entry` was last found in the directory; 0 before that */
    enum pack_phase phase;
    uint32_t slot; /* where the current pass over the table continues */
    uint32_t merge_passes, relocate_passes, blocked_slices;
    bool is_last_pass;
    uint64_t stored_bytes; /* in the current slice */
    uint32_t from, to;     /* the blocks of the current move. While merging, `to` is DICT_NO_BLOCK once it is full */
    uint32_t end_slot;     /* the current move ends before this slot */
    uint32_t blocks;
    uint32_t *new_block; /* owned; for each of `blocks`, 1 + the block to which its slots go, or 0 if it has none */
    /* Scratch space of the worker: */
    struct structure_ref structure;
    struct dict_lookup lookup;
    struct err err;
    uint8_t header[DICT_HEADER_BYTES];
    uint64_t due_us[2];
    struct long_garbage garbage;
    struct dict_compaction compaction;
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
    pack->entry = part->entry;
    pack->restore_id = migration_restore_id(context->node);
    pack->phase = options.first_block ? PACK_WIDEN : options.fill_percent ? PACK_MERGE : PACK_SURVEY;
    pack->to = DICT_NO_BLOCK;
    pack->blocks = part->dict.blocks;
    pack->new_block = new_block;
    pack->structure = (struct structure_ref){.offset = part->offset,
                                             .length = part->entry.info.bytes,
                                             .id = part->dict.id,
                                             .kind = part->dict.attempts ? DICTIONARY_QUEUE : DICTIONARY_PLAIN};
    return pack;
}

void pack_close(struct pack *pack)
{
    if (pack)
        free(pack->new_block);
    free(pack);
}

/** Reads the part's header and clock into pack->lookup. */
static enum segment_outcome load_part(struct pack *pack, const struct executor *executor)
{
    struct structure_time time = {0};
    pack->lookup = (struct dict_lookup){.executor = executor, .structure = &pack->structure, .err = &pack->err};
    enum segment_outcome outcome =
        segment_read(executor->node->segment, pack->structure.offset, sizeof pack->header, pack->header, true);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (dict_lookup_parse_header(&pack->structure, pack->header, &pack->lookup.dict, &pack->err) != MCOMP_OK ||
        pack->lookup.dict.blocks != pack->blocks || pack->slot >= pack->lookup.dict.slots)
        return SEGMENT_UNDONE;
    outcome = structure_clock_read(executor, &pack->structure, &time);
    pack->lookup.now_us = time.now_us;
    return outcome;
}

/* ---- estimating ---- */

struct estimate {
    struct pack *pack;
    uint32_t max_blocks, blocks;
};

static enum segment_outcome count_live_bytes(struct pack *pack, uint32_t block, uint32_t *bytes)
{
    const struct dict_lookup *lookup = &pack->lookup;
    uint8_t *copy = pack->compaction.from;
    pack->garbage.count = 0;
    enum segment_outcome outcome = long_garbage_estimate(lookup, block, copy, &pack->garbage);
    if (outcome == SEGMENT_DONE)
        outcome = segment_read(lookup->executor->node->segment,
                               pack->structure.offset + dict_block_offset(&lookup->dict, block), DICT_BLOCK_BYTES, copy,
                               true);
    const struct dict_full_block full = {
        .from_block = copy, .released_ids = pack->garbage.id, .released_count = pack->garbage.count};
    if (outcome != SEGMENT_DONE)
        return outcome;
    return dict_count_live_bytes(&lookup->dict, &full, lookup->now_us / 1000, &pack->compaction, bytes)
               ? SEGMENT_DONE
               : SEGMENT_UNDONE;
}

static enum segment_outcome sample_blocks(void *arg, const struct executor *executor)
{
    struct estimate *estimate = arg;
    struct pack *pack = estimate->pack;
    const struct dict *dict = &pack->lookup.dict;
    enum segment_outcome outcome = load_part(pack, executor);
    if (outcome != SEGMENT_DONE)
        return outcome;
    uint32_t samples = dict->used < SAMPLED_BLOCKS ? dict->used : SAMPLED_BLOCKS;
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
    bool is_known =
        estimate.pack && worker_call(context, estimate.pack->restore_id, sample_blocks, &estimate) == SEGMENT_DONE;
    pack_close(estimate.pack);
    return is_known ? estimate.blocks : UINT32_MAX;
}

/* ---- steps ---- */

/** Parses the locked header. Users can rewrite it, so it must still have the layout for which the spans were chosen. */
static enum step_result check_header(struct pack *pack, const uint8_t *bytes, struct dict *dict)
{
    if (dict_lookup_parse_header(&pack->structure, bytes + pack->structure.offset, dict, &pack->err) != MCOMP_OK ||
        dict->first != pack->lookup.dict.first || dict->slots != pack->lookup.dict.slots)
        return STEP_NOTHING;
    return structure_is_sealed(&pack->structure, bytes) ? STEP_SEALED : STEP_DONE;
}

static void add_store(struct segment_step *step, uint64_t offset, uint64_t length, const void *data)
{
    struct pack *pack = step->arg;
    pack->stored_bytes += length;
    step->store[step->store_count++] = (struct step_store){pack->structure.offset + offset, length, data};
}

/** Gives the receiving block the earlier of both due times. An emptied block loses its own, or takes would visit it. */
static void move_due_time(struct segment_step *step, const struct dict *dict, const uint8_t *region)
{
    struct pack *pack = step->arg;
    struct dict_counts left;
    uint64_t from_us = le64_get(region + dict_due_offset(dict, pack->from)),
             to_us = le64_get(region + dict_due_offset(dict, pack->to));
    pack->due_us[0] = dict_parse_counts(dict, pack->compaction.from, &left) && left.entries == 0 ? 0 : from_us;
    pack->due_us[1] = to_us == 0 || (from_us != 0 && from_us < to_us) ? from_us : to_us;
    add_store(step, dict_due_offset(dict, pack->from), sizeof pack->due_us[0], &pack->due_us[0]);
    add_store(step, dict_due_offset(dict, pack->to), sizeof pack->due_us[1], &pack->due_us[1]);
}

static enum step_result run_move(struct segment_step *step, const uint8_t *bytes)
{
    struct pack *pack = step->arg;
    struct dict_compaction *moved = &pack->compaction;
    const uint8_t *region = bytes + pack->structure.offset;
    struct dict dict;
    enum step_result result = check_header(pack, bytes, &dict);
    if (result != STEP_DONE)
        return result;
    const struct dict_full_block blocks = {.from = pack->from,
                                           .from_block = region + dict_block_offset(&dict, pack->from),
                                           .to = pack->to,
                                           .to_block = region + dict_block_offset(&dict, pack->to),
                                           .table = region + DICT_TABLE_AT,
                                           .released_ids = pack->garbage.id,
                                           .released_count = pack->garbage.count};
    const struct dict_slot_move move = {pack->slot, pack->end_slot,
                                        pack->phase == PACK_MERGE ? pack->options.fill_percent : 100};
    if (pack->from >= dict.used || pack->to >= dict.used ||
        dict_move_slots(&dict, &blocks, &move, pack->lookup.now_us / 1000, moved) != DICT_DONE)
        return STEP_NOTHING;
    size_t word_bytes = (size_t)moved->words * DICT_WORD_BYTES;
    if (memcmp(region + dict_slot_offset(moved->slot), moved->word, word_bytes) != 0)
        add_store(step, dict_slot_offset(moved->slot), word_bytes, moved->word);
    if (moved->to_bytes == 0)
        return STEP_DONE;
    add_store(step, dict_block_offset(&dict, pack->from), moved->from_bytes, moved->from);
    add_store(step, dict_block_offset(&dict, pack->to), moved->to_bytes, moved->to);
    if (dict.attempts)
        move_due_time(step, &dict, region);
    return STEP_DONE;
}

/** Moves slots from pack->slot on, and advances it. */
static enum segment_outcome move_slots(struct pack *pack)
{
    const struct dict *dict = &pack->lookup.dict;
    uint64_t offset = pack->structure.offset;
    struct segment_step step = {.span = {{offset, dict_table_end(dict), true},
                                         {offset + dict_block_offset(dict, pack->from), DICT_BLOCK_BYTES, true},
                                         {offset + dict_block_offset(dict, pack->to), DICT_BLOCK_BYTES, true}},
                                .span_count = pack->from == pack->to ? 1 : 3,
                                .store_bytes = DICTIONARY_MESSAGE_BYTES_MIN,
                                .run = run_move,
                                .arg = pack};
    enum segment_outcome outcome = SEGMENT_DONE;
    pack->garbage.count = 0;
    if (pack->from != pack->to && pack->phase == PACK_MERGE) {
        outcome = long_garbage_find(&pack->lookup, pack->from, pack->compaction.from, &pack->garbage);
        if (outcome == SEGMENT_DONE)
            outcome = long_garbage_find(&pack->lookup, pack->to, pack->compaction.from, &pack->garbage);
    }
    if (outcome == SEGMENT_DONE)
        outcome = worker_execute_step(pack->lookup.executor, &step);
    if (outcome == SEGMENT_DONE)
        pack->slot += pack->compaction.words;
    return outcome;
}

static enum step_result run_set_used(struct segment_step *step, const uint8_t *bytes)
{
    struct pack *pack = step->arg;
    const uint8_t *region = bytes + pack->structure.offset;
    struct dict dict;
    enum step_result result = check_header(pack, bytes, &dict);
    if (result != STEP_DONE)
        return result;
    if (pack->phase == PACK_TRUNCATE)
        dict_drop_unmapped_blocks(&dict, region + DICT_TABLE_AT);
    else if (pack->options.first_block <= dict.blocks - dict.used)
        dict.used += pack->options.first_block;
    else
        return STEP_NOTHING;
    memcpy(pack->header, region, sizeof pack->header);
    dict_set_block_counts(pack->header, &dict);
    add_store(step, 0, sizeof pack->header, pack->header);
    return STEP_DONE;
}

static enum segment_outcome set_used(struct pack *pack)
{
    struct segment_step step = {.span = {{pack->structure.offset, dict_table_end(&pack->lookup.dict), true}},
                                .span_count = 1,
                                .store_bytes = sizeof pack->header,
                                .run = run_set_used,
                                .arg = pack};
    enum segment_outcome outcome = worker_execute_step(pack->lookup.executor, &step);
    if (outcome == SEGMENT_DONE)
        pack->phase = pack->phase == PACK_WIDEN ? PACK_SURVEY : PACK_DONE;
    return outcome;
}

/* ---- passes over the table ---- */

/** Reads the blocks of up to SURVEY_SLOTS slots from pack->slot on. Returns UNDONE if one is outside the part. */
static enum segment_outcome read_slots(struct pack *pack, uint32_t block[SURVEY_SLOTS], uint32_t *count)
{
    const struct dict *dict = &pack->lookup.dict;
    *count = dict->slots - pack->slot < *count ? dict->slots - pack->slot : *count;
    enum segment_outcome outcome =
        segment_read(pack->lookup.executor->node->segment, pack->structure.offset + dict_slot_offset(pack->slot),
                     (uint64_t)*count * DICT_WORD_BYTES, block, true);
    for (uint32_t i = 0; outcome == SEGMENT_DONE && i < *count; i++) {
        block[i] = dict_block_of_slot(dict, pack->slot + i, block[i]);
        outcome = block[i] < pack->blocks ? SEGMENT_DONE : SEGMENT_UNDONE;
    }
    return outcome;
}

static enum segment_outcome merge_slots(struct pack *pack, uint32_t block)
{
    pack->from = block;
    /* dict_free_space() could not halve a block with more slots than it moves at once. */
    if (pack->to == DICT_NO_BLOCK || pack->slot >= pack->end_slot) {
        pack->to = block;
        pack->end_slot = pack->slot + DICT_MOVED_SLOTS_MAX;
    }
    enum segment_outcome outcome = move_slots(pack);
    if (outcome == SEGMENT_DONE && pack->compaction.was_full)
        pack->to = DICT_NO_BLOCK;
    return outcome;
}

static enum segment_outcome relocate_slots(struct pack *pack, const uint32_t *block, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++, pack->slot++) {
        if (pack->new_block[block[i]] == 0 || pack->new_block[block[i]] == block[i] + 1)
            continue;
        pack->from = block[i];
        pack->to = pack->new_block[block[i]] - 1;
        pack->end_slot = pack->slot + DICT_MOVED_SLOTS_MAX;
        enum segment_outcome outcome = move_slots(pack);
        if (outcome == SEGMENT_DONE && pack->compaction.was_full) /* A writer has used that block meanwhile. */
            pack->new_block[pack->from] = 0;
        return outcome;
    }
    return SEGMENT_DONE;
}

/** After a survey, assigns an empty block to each that is out of place. Returns false if none is. */
static bool plan_relocation(struct pack *pack)
{
    uint32_t first = pack->options.first_block, end = first, spare = first;
    for (uint32_t block = 0; block < pack->blocks; block++)
        end += pack->new_block[block] != 0;
    end = end < pack->lookup.dict.used ? end : pack->lookup.dict.used;
    bool has_moves = false;
    for (uint32_t block = 0; block < pack->blocks; block++) {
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
    pack->slot = 0;
    pack->to = DICT_NO_BLOCK;
    if (pack->phase == PACK_MERGE) {
        pack->phase = ++pack->merge_passes < MERGE_PASSES ? PACK_MERGE : PACK_SURVEY;
    } else if (pack->phase == PACK_SURVEY && plan_relocation(pack)) {
        pack->phase = PACK_RELOCATE;
    } else {
        bool repeats = pack->phase == PACK_RELOCATE && ++pack->relocate_passes < OPEN_RELOCATE_PASSES;
        memset(pack->new_block, 0, pack->blocks * sizeof *pack->new_block);
        pack->phase = pack->is_last_pass ? PACK_TRUNCATE : repeats ? PACK_SURVEY : PACK_HOLD;
    }
}

static enum segment_outcome continue_pass(struct pack *pack)
{
    uint32_t block[SURVEY_SLOTS], count = pack->phase == PACK_MERGE ? 1 : SURVEY_SLOTS;
    enum segment_outcome outcome = read_slots(pack, block, &count);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (pack->phase == PACK_MERGE)
        return merge_slots(pack, block[0]);
    if (pack->phase == PACK_RELOCATE)
        return relocate_slots(pack, block, count);
    for (uint32_t i = 0; i < count; i++)
        pack->new_block[block[i]] = block[i] + 1;
    pack->slot += count;
    return SEGMENT_DONE;
}

/* ---- slices ---- */

/* A drop renews the epochs of all the region's pages, so the first stands for them. */
static uint64_t get_epoch_stamp(const struct node *node, const struct pack *pack)
{
    return page_epochs_get_stamp(restore_gate_epochs(node->gate), pack->structure.offset, DICT_HEADER_BYTES);
}

/** Returns true if the part's memory may have another owner, who could be robbed through a forged header. */
static bool needs_entry_check(const struct node *node, const struct pack *pack)
{
    return rights_use_patterns() && pack->epoch_stamp != get_epoch_stamp(node, pack);
}

/* The count of used blocks changes in a slice of its own. No request that read it before a move is running then. */
static enum segment_outcome run_slice(void *arg, const struct executor *executor)
{
    struct pack *pack = arg;
    uint64_t until_ns = clock_mono_ns() + SLICE_NS;
    /* The epoch is compared inside the gate, where a change of owner waits for the slice. */
    enum segment_outcome outcome = needs_entry_check(executor->node, pack) ? SEGMENT_BUSY : load_part(pack, executor);
    if (outcome == SEGMENT_DONE && (pack->phase == PACK_WIDEN || pack->phase == PACK_TRUNCATE)) {
        outcome = set_used(pack);
    } else {
        pack->stored_bytes = 0;
        while (outcome == SEGMENT_DONE && pack->phase < PACK_HOLD &&
               (!executor->node->feed || pack->stored_bytes < RECORDED_SLICE_BYTES) && clock_mono_ns() < until_ns) {
            outcome = continue_pass(pack);
            pack->blocked_slices = outcome == SEGMENT_DONE ? 0 : pack->blocked_slices;
            if (pack->slot == pack->lookup.dict.slots)
                finish_pass(pack);
        }
    }
    if (outcome == SEGMENT_MIGRATING)
        (void)!seal_remove_if_stale(executor, &pack->structure, &until_ns);
    return outcome;
}

static enum mcomp_status execute_slice(struct migration_context *context, struct pack *pack)
{
    if (needs_entry_check(context->node, pack)) {
        uint64_t stamp = get_epoch_stamp(context->node, pack);
        enum mcomp_status status = migration_load_directory(context);
        if (status != MCOMP_OK)
            return status;
        if (!migration_find_unchanged(&context->directory, &pack->entry))
            return migration_fail(context, MCOMP_ABORTED, "%s was dropped or changed", pack->entry.info.name);
        pack->epoch_stamp = stamp;
    }
    migration_exclude_readers(context->shared, pack->structure.offset);
    enum segment_outcome outcome = worker_call(context, pack->restore_id, run_slice, pack);
    if (migration_admit_readers(context->shared) || outcome != SEGMENT_DONE)
        migration_pause(context->shared, YIELD_NS);
    pack->blocked_slices += outcome != SEGMENT_DONE;
    if (outcome == SEGMENT_UNDONE || pack->blocked_slices > BLOCKED_SLICES_MAX ||
        migration_is_stopping(context->shared))
        return migration_fail(context, MCOMP_FAILED_PRECONDITION, "%s has changed, is damaged, or stays locked",
                              pack->entry.info.name);
    return MCOMP_OK;
}

/** Runs the last pass without interruption. One block that a writer took at the end would keep all before it in use. */
static enum mcomp_status run_last_pass(struct migration_context *context, struct pack *pack)
{
    bool was_held = migration_holds_blocks(context->shared, pack->structure.id); /* by a slide */
    uint64_t until_ns = clock_mono_ns() + HOLD_NS;
    enum mcomp_status status = MCOMP_OK;
    pack->is_last_pass = true;
    pack->phase = PACK_SURVEY;
    migration_hold_blocks(context->shared, pack->structure.id);
    while (status == MCOMP_OK && pack->phase != PACK_DONE && clock_mono_ns() < until_ns)
        status = execute_slice(context, pack);
    if (!was_held)
        migration_hold_blocks(context->shared, 0);
    return status;
}

/** Lets the journal and the backup catch up, since the replies to clients wait for all earlier changes. */
static void wait_for_backlog(const struct migration_context *context)
{
    struct feed *feed = context->node->feed;
    if (!feed)
        return;
    const struct feed_ticket ticket = feed_request_all(feed, feed_position(feed), false);
    uint64_t until_ns = clock_mono_ns() + BACKLOG_WAIT_NS;
    while (!feed_has_confirmed(feed, &ticket) && clock_mono_ns() < until_ns && !migration_is_stopping(context->shared))
        migration_pause(context->shared, MS);
}

enum mcomp_status pack_slice(struct migration_context *context, struct pack *pack, bool *is_done)
{
    enum mcomp_status status = execute_slice(context, pack);
    if (status == MCOMP_OK && pack->phase == PACK_HOLD)
        status = run_last_pass(context, pack);
    *is_done = pack->phase == PACK_DONE;
    if (status == MCOMP_OK && !*is_done)
        wait_for_backlog(context);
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
