/* SPDX-License-Identifier: Apache-2.0 */
/** A dictionary in plain memory, which executes steps the way a node does. */
#ifndef TEST_STRUCTURES_REGION_H
#define TEST_STRUCTURES_REGION_H

#include <stdlib.h>
#include <string.h>

#include "core/structures/dict_pieces.h"
#include "core/structures/dict_reads.h"

#define COMPACTION_ATTEMPTS 16u

struct region {
    uint8_t *bytes; /* Owned. */
    uint64_t length;
    struct dict dict;
    struct dict_compaction *compaction; /* Owned. */
    struct dict_change change;          /* Changes of the last step. */
    struct dict_step_result answer;
    uint8_t value[DICT_STORED_BYTES_MAX]; /* Copy of the value in the last result. */
    uint32_t compactions;                 /* How often space was freed. */
    const uint64_t *unreferenced;         /* Unreferenced long values, as in struct dict_full_block. */
    uint32_t unreferenced_count;
    bool reuses_holes;              /* False to change pieces as servers before 0.5 do. */
    bool (*is_held)(uint64_t id);   /* Reports whether a long value is in use, as in struct dict_full_block. */
    struct dict_read_bitmap *reads; /* Per-block read tracking. Owned; NULL if reads are not tracked. */
};

static inline void region_reload(struct region *region)
{
    struct err err;
    MC_ASSERT(dict_parse_header(region->bytes, region->length, &region->dict, &err) == MCOMP_OK);
}

static inline void region_open(struct region *region, uint64_t length, bool cache)
{
    *region =
        (struct region){.bytes = calloc(1, length), .length = length, .compaction = malloc(sizeof *region->compaction)};
    MC_ASSERT(region->bytes && region->compaction);
    MC_ASSERT(dict_init_header(region->bytes, length, 0, UINT64_C(0x0123456789abcdef),
                               &(struct dict_options){.cache = cache, .parts = 1}));
    region_reload(region);
}

static inline void region_clear(struct region *region)
{
    dict_next_generation(region->bytes);
    region_reload(region);
}

/** Starts to track reads, as nodes do for caches. */
static inline void region_track_reads(struct region *region)
{
    region->reads = calloc(region->dict.blocks, sizeof *region->reads);
    MC_ASSERT(region->reads);
}

static inline void region_close(struct region *region)
{
    free(region->reads);
    free(region->bytes);
    free(region->compaction);
}

static inline uint32_t region_find(const struct region *region, uint64_t hash)
{
    uint32_t slot = dict_slot(&region->dict, hash), word;
    memcpy(&word, region->bytes + dict_slot_offset(slot), sizeof word);
    return dict_block_of_slot(&region->dict, slot, word);
}

static inline uint8_t *region_block(const struct region *region, uint32_t block)
{
    MC_ASSERT(block < region->dict.blocks);
    return region->bytes + dict_block_offset(&region->dict, block);
}

static inline bool region_read_header(void *arg, uint32_t block, uint8_t header[DICT_BLOCK_HEADER_BYTES])
{
    memcpy(header, region_block(arg, block), DICT_BLOCK_HEADER_BYTES);
    return true;
}

static inline uint64_t region_hash(const struct region *region, const struct dict_step *step)
{
    struct dict_piece piece;
    if (!step->is_piece)
        return dict_hash(&region->dict, step->key, step->key_bytes);
    memcpy(&piece, step->key, sizeof piece);
    return dict_piece_hash(&region->dict, &piece);
}

static inline void region_store_block(uint8_t *block, const uint8_t *rewritten, uint32_t length,
                                      const struct dict_omitted_lines *omitted)
{
    for (uint32_t at = 0; at < length; at += DICT_LINE_BYTES)
        if (!dict_line_is_omitted(omitted, at))
            memcpy(block + at, rewritten + at, MIN(length - at, DICT_LINE_BYTES));
}

static inline enum dict_status region_free_space(struct region *region, uint32_t from, const struct dict_step *step,
                                                 uint64_t now_us)
{
    struct dict *dict = &region->dict;
    struct dict_compaction *compaction = region->compaction;
    uint32_t to = dict_choose_target_block(dict, from, step->hash, region_read_header, region);
    const struct dict_full_block full = {from,
                                         region_block(region, from),
                                         to,
                                         to == DICT_NO_BLOCK ? NULL : region_block(region, to),
                                         region->bytes + DICT_TABLE_AT,
                                         dict_step_bytes(step),
                                         NULL,
                                         0,
                                         region->unreferenced,
                                         region->unreferenced_count,
                                         region->reads ? &region->reads[from] : NULL,
                                         region->is_held,
                                         NULL};
    enum dict_status status = dict_free_space(dict, &full, now_us / 1000, compaction);
    if (status != DICT_DONE || compaction->referenced_count > 0)
        return status == DICT_DONE ? DICT_REFUSED : status;
    region->compactions++;
    if (region->reads)
        dict_reads_replace(&region->reads[from], &compaction->reads);
    region_store_block(region_block(region, from), compaction->from, compaction->from_bytes, &compaction->from_omitted);
    if (compaction->to_bytes > 0) {
        MC_ASSERT((uint64_t)compaction->slot + compaction->words <= dict->slots);
        region_store_block(region_block(region, to), compaction->to, compaction->to_bytes, &compaction->to_omitted);
        memcpy(region->bytes + dict_slot_offset(compaction->slot), compaction->word,
               compaction->words * sizeof *compaction->word);
        dict_set_used(region->bytes, to);
    }
    region_reload(region);
    return status;
}

/** Executes a step, freeing space if necessary. Refuses it with DICT_FULL if no space can be freed. */
static inline enum dict_status region_execute(struct region *region, struct dict_step *step, uint64_t now_us)
{
    enum dict_status status = DICT_NO_SPACE;
    step->hash = region_hash(region, step);
    for (uint32_t i = 0; i < COMPACTION_ATTEMPTS && status == DICT_NO_SPACE; i++) {
        uint32_t number = region_find(region, step->hash);
        if (number >= region->dict.used)
            return DICT_DAMAGED;
        uint8_t *block = region_block(region, number);
        region->answer = (struct dict_step_result){0};
        status = step->is_piece && region->reuses_holes
                     ? dict_eval_piece_step(block, region->dict.generation, step, now_us, &region->change)
                     : dict_eval_step(block, region->dict.generation, step, now_us, &region->change, &region->answer);
        if (region->answer.has_value)
            memcpy(region->value, region->answer.value.data, region->answer.value.bytes);
        for (uint32_t j = 0; status == DICT_DONE && j < region->change.store_count; j++) {
            const struct dict_block_write *store = &region->change.store[j];
            MC_ASSERT(store->at <= DICT_BLOCK_BYTES && store->bytes <= DICT_BLOCK_BYTES - store->at);
            memcpy(block + store->at, store->data, store->bytes);
        }
        if (status == DICT_DONE && step->is_piece && region->reuses_holes && step->kind == DICT_PUT) {
            const struct dict_block_write write = dict_piece_data_write(step, &region->change);
            memcpy(block + write.at, write.data, write.bytes);
            if (region->reads)
                dict_reads_add_piece(&region->reads[number], step, &region->change, now_us);
        }
        if (status == DICT_NO_SPACE) {
            enum dict_status freed = region_free_space(region, number, step, now_us);
            if (freed == DICT_DAMAGED)
                return freed;
            if (freed != DICT_DONE)
                break;
        }
    }
    if (status != DICT_NO_SPACE)
        return status;
    region->change.refusal = DICT_FULL;
    return DICT_REFUSED;
}

static inline enum dict_status region_get(const struct region *region, const void *key, uint32_t key_bytes,
                                          uint64_t now_us, struct dict_entry *entry)
{
    uint64_t hash = dict_hash(&region->dict, key, key_bytes);
    uint32_t block = region_find(region, hash);
    if (block >= region->dict.used)
        return DICT_DAMAGED;
    enum dict_status status =
        dict_get(region_block(region, block), region->dict.generation, hash, key, key_bytes, now_us / 1000, entry);
    if (status == DICT_DONE && region->reads)
        dict_reads_mark(&region->reads[block], region_block(region, block), entry->key);
    return status;
}

#endif
