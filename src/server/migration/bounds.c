/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/bounds.h"

#include "base/minmax.h"
#include "base/test_defects.h"
#include "core/structures/stored_length.h"
#include "server/migration/engine.h"
#include "server/request/structure_map.h"
#include "server/structures/dict_lookup.h"

/* ---- on the threads that execute requests ---- */

static enum space_verdict request_verdict(const struct dict_lookup *lookup, const struct shrink_record *shrink)
{
    const struct executor *executor = lookup->executor;
    const struct space_demand demand = {.id = lookup->dict.id,
                                        .offset = lookup->structure->offset,
                                        .length = lookup->structure->length,
                                        .need = SPACE_CLAIMED,
                                        .shortenings = shrink->shortenings};
    return migration_demand_space_cached(executor->node->migration, &demand, executor->received_ns);
}

/** Stores the request's length, unless the header has changed since the lookup, or the part has shrunk. */
static enum segment_outcome store_length(const struct dict_lookup *lookup, const struct shrink_record *shrink)
{
    const struct executor *executor = lookup->executor;
    const struct node *node = executor->node;
    const struct stored_length stored = {node->base + lookup->structure->offset, lookup->structure->length};
    const struct txn_item list[] = {
        {.address = stored.address, .length = sizeof lookup->header, .data = lookup->header, .kind = TXN_ITEM_COMPARE},
        {.address = stored.address + SHRINK_RECORD_AT,
         .length = sizeof *shrink,
         .data = (const uint8_t *)shrink,
         .kind = TXN_ITEM_COMPARE},
        {.address = stored.address + STORED_LENGTH_AT,
         .length = sizeof stored,
         .data = (const uint8_t *)&stored,
         .kind = TXN_ITEM_WRITE}};
    struct segment_items items = {.items = list, .count = 3, .base = node->base};
    struct lane_view view;
    if (dict_is_sealed(lookup->header))
        return SEGMENT_MIGRATING;
    enum segment_outcome outcome =
        segment_execute(node->segment, executor->writer, NULL, &items, &view, executor->may_sleep);
    structure_map_add(node, lookup->structure->offset, stored.bytes);
    return outcome;
}

enum segment_outcome bounds_admit_block(const struct dict_lookup *lookup)
{
    const struct node *node = lookup->executor->node;
    const struct dict *dict = &lookup->dict;
    uint64_t offset = lookup->structure->offset;
    struct stored_length stored = {0};
    enum segment_outcome outcome = SEGMENT_DONE;
    if (stored_length_fits(dict))
        outcome =
            segment_read(node->segment, offset + STORED_LENGTH_AT, sizeof stored, &stored, lookup->executor->may_sleep);
    if (outcome != SEGMENT_DONE || DEFECT(TRUSTS_LENGTH) ||
        dict_block_offset(dict, dict->used + 1) <= stored_length_get(&stored, node->base + offset))
        return outcome;
    struct shrink_record shrink = {0};
    if (stored_length_fits(dict))
        outcome =
            segment_read(node->segment, offset + SHRINK_RECORD_AT, sizeof shrink, &shrink, lookup->executor->may_sleep);
    if (outcome != SEGMENT_DONE)
        return outcome;
    enum space_verdict verdict = request_verdict(lookup, &shrink);
    if (verdict == SPACE_PENDING)
        return SEGMENT_MIGRATING;
    if (verdict == SPACE_REFUSED) {
        (void)err_set(lookup->err, MCOMP_NOT_FOUND,
                      "the region is shorter by now: look its name up, and open it again");
        return SEGMENT_UNDONE;
    }
    return stored_length_fits(dict) ? store_length(lookup, &shrink) : SEGMENT_DONE;
}

bool bounds_has_block(const struct dict_lookup *lookup, const uint8_t *region, uint32_t block)
{
    struct stored_length stored;
    memcpy(&stored, region + STORED_LENGTH_AT, sizeof stored);
    return DEFECT(TRUSTS_LENGTH) ||
           dict_block_offset(&lookup->dict, block + 1) <=
               stored_length_get(&stored, lookup->executor->node->base + lookup->structure->offset);
}

enum segment_outcome bounds_check_growth(const struct executor *executor, const struct structure_ref *structure,
                                         const struct dict *dict, struct err *err)
{
    const struct node *node = executor->node;
    struct stored_length stored;
    enum segment_outcome outcome =
        segment_read(node->segment, structure->offset + STORED_LENGTH_AT, sizeof stored, &stored, executor->may_sleep);
    if (outcome != SEGMENT_DONE ||
        stored_length_get(&stored, node->base + structure->offset) < dict_block_offset(dict, dict->blocks + 1))
        return outcome;
    (void)err_set(err, MCOMP_NOT_FOUND, "the region is longer by now: look its name up, and open it again");
    return SEGMENT_UNDONE;
}

uint32_t bounds_count_blocks(const struct executor *executor, uint64_t offset, const struct dict *dict)
{
    const struct node *node = executor->node;
    struct stored_length stored;
    if (!stored_length_fits(dict) || segment_read(node->segment, offset + STORED_LENGTH_AT, sizeof stored, &stored,
                                                  executor->may_sleep) != SEGMENT_DONE)
        return dict->used;
    uint64_t bytes = stored_length_get(&stored, node->base + offset),
             blocks = bytes > dict->first ? (bytes - dict->first) / DICT_BLOCK_BYTES : 0;
    return blocks < dict->used ? dict->used : (uint32_t)MIN(blocks, dict->blocks);
}

/* ---- on the migration thread ---- */

/** Returns true if [from, to) is within one region. A program that uses raw addresses may also keep a structure outside
 *  all regions. */
static bool has_one_owner(const struct region_directory *directory, uint64_t from, uint64_t to)
{
    const struct region_entry *entry = region_find_overlap(directory, from, to, NULL);
    if (!entry)
        return to <= region_directory_start(directory) || from >= directory->grid_bytes;
    return entry->state == REGION_IN_USE && entry->info.address <= from &&
           to <= entry->info.address + entry->info.bytes;
}

enum space_verdict bounds_verify_claim(struct migration_context *context, const struct space_demand *demand)
{
    uint64_t address = context->node->base + demand->offset;
    struct region_directory directory; /* Interrupted work may be using context->directory. */
    enum mcomp_status status = region_load_directory(&context->call, &directory);
    if (status == MCOMP_OK) {
        bool is_owned = has_one_owner(&directory, address, address + demand->length);
        region_directory_free(&directory);
        return is_owned ? SPACE_CHANGED : SPACE_REFUSED;
    }
    if (status == MCOMP_NOT_FOUND) /* the grid has no regions */
        return SPACE_CHANGED;
    return status == MCOMP_DATA_LOSS ? SPACE_REFUSED : SPACE_PENDING;
}

static enum space_verdict verify_cb(void *context, const struct space_demand *demand)
{
    return bounds_verify_claim(context, demand);
}

void bounds_serve_claims(struct migration_context *context)
{
    migration_answer_claims(context->shared, verify_cb, context);
}
