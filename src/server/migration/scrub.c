/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/scrub.h"

#include <stdlib.h>

#include "base/time_units.h"
#include "core/structures/event_log.h"
#include "server/migration/bounds.h"
#include "server/structures/long_value/long_value_garbage.h"
#include "server/structures/structure_clock.h"

#define SLICE_BLOCKS 32u

struct scrub_context {
    struct dict_lookup lookup;
    struct dict_read_bitmap *reads; /* The block's read bitmap, or NULL unless the part is a cache. */
    struct long_garbage garbage;
    struct dict_compaction compaction; /* `from` receives the block's new contents. */
};

/** Copies a log's block without what remains of the ring's previous round. Returns false if it is damaged. */
static bool rewrite_log_block(const uint8_t *block, uint8_t clean[DICT_BLOCK_BYTES])
{
    struct events_block_header header;
    if (!events_parse_header(block, &header))
        return false;
    memcpy(clean, block, header.end);
    memset(clean + header.end, 0, DICT_BLOCK_BYTES - header.end);
    return true;
}

static enum step_result run_scrub(struct segment_step *step, const uint8_t *bytes)
{
    struct scrub_context *context = step->arg;
    const struct dict_lookup *lookup = &context->lookup;
    uint64_t offset = step->span[1].offset;
    uint8_t *clean = context->compaction.from;
    const struct dict_full_block full = {.from_block = bytes + offset,
                                         .released_ids = context->garbage.id,
                                         .released_count = context->garbage.count,
                                         .reads = context->reads};
    struct dict dict;
    if (dict_lookup_parse_header(lookup->structure, bytes + lookup->structure->offset, &dict, lookup->err) != MCOMP_OK)
        return STEP_NOTHING;
    if (structure_is_sealed(lookup->structure, bytes))
        return STEP_SEALED;
    if (full.from_block[0] == 0 && memcmp(full.from_block, full.from_block + 1, DICT_BLOCK_BYTES - 1) == 0 &&
        !dict.cache)
        return STEP_DONE;
    if (dict.is_log ? !rewrite_log_block(full.from_block, clean)
                    : dict_rewrite_block(&dict, &full, lookup->now_us / US_PER_MS, &context->compaction) != DICT_DONE) {
        dict_lookup_set_damaged(lookup->executor, offset, lookup->err);
        return STEP_NOTHING;
    }
    uint32_t length = DICT_BLOCK_BYTES; /* Unused pages stay unwritten, and so out of journals and snapshots. */
    while (length > 0 && clean[length - 1] == full.from_block[length - 1])
        length--;
    if (length > 0)
        step->store[step->store_count++] = (struct step_store){offset, length, clean};
    return STEP_DONE;
}

static enum segment_outcome scrub_block(struct scrub_context *context, uint32_t block)
{
    const struct dict_lookup *lookup = &context->lookup;
    const struct executor *executor = lookup->executor;
    uint64_t region = lookup->structure->offset, offset = region + dict_block_offset(&lookup->dict, block);
    struct segment_step step = {.span = {{region, DICT_HEADER_BYTES, false}, {offset, DICT_BLOCK_BYTES, true}},
                                .span_count = 2,
                                .store_bytes = DICT_BLOCK_BYTES,
                                .run = run_scrub,
                                .arg = context};
    struct segment_items items = {.step = &step};
    struct lane_view view;
    context->reads = cache_reads_of(executor->node, &lookup->dict, offset);
    context->garbage.count = 0;
    enum segment_outcome outcome = lookup->dict.is_log
                                       ? SEGMENT_DONE
                                       : long_garbage_find(lookup, block, context->compaction.from, &context->garbage);
    if (outcome == SEGMENT_DONE)
        outcome = segment_execute(executor->node->segment, executor->writer, NULL, &items, &view, executor->may_sleep);
    if (outcome == SEGMENT_DONE && context->reads)
        dict_reads_replace(context->reads, &context->compaction.reads);
    return outcome;
}

enum segment_outcome scrub_blocks(const struct executor *executor, const struct structure_ref *structure,
                                  const struct dict *dict, uint32_t *block, struct err *err)
{
    struct scrub_context *context = malloc(sizeof *context);
    if (!context) {
        (void)err_set(err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
        return SEGMENT_UNDONE;
    }
    struct structure_time time = {0};
    enum segment_outcome outcome = dict->is_log ? SEGMENT_DONE : structure_clock_read(executor, structure, &time);
    context->lookup = (struct dict_lookup){
        .executor = executor, .structure = structure, .err = err, .now_us = time.now_us, .dict = *dict};
    /* Packing leaves the remains of entries in the blocks that it has emptied. */
    uint32_t end = dict->is_log ? dict->used : bounds_count_blocks(executor, structure->offset, dict);
    uint32_t first = *block, next = first;
    while (outcome == SEGMENT_DONE && next < end && next - first < SLICE_BLOCKS) {
        outcome = scrub_block(context, next);
        next += outcome == SEGMENT_DONE;
    }
    free(context);
    *block = next < end ? next : 0;
    /* A request that waits starts over, so report the progress first. */
    return next > first ? SEGMENT_DONE : outcome;
}
