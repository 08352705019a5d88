/* SPDX-License-Identifier: Apache-2.0 */
#include "core/structures/dict_layout.h"

#include <string.h>

#include "base/le.h"
#include "base/minmax.h"
#include "core/structures/log_capacity.h"

#define TARGET_MAGIC "mcompnew"
#define TOMBSTONE_MAGIC "mcompold"
#define MAGIC_BYTES 8u
#define INITIAL_AT (DICT_USED_AT - DICT_USED_BYTES) /* Offset of dict.initial in the header. */

#define DEFAULT_BYTES_MIN (UINT64_C(1) << 20)
#define DEFAULT_BYTES_MAX (UINT64_C(256) << 20)
#define FREE_DIVISOR 16u /* By default, a structure gets 1/16 of its node's free memory. */

static uint64_t first_block_offset(const struct dict *dict)
{
    uint64_t end = dict->is_log ? DICT_HEADER_BYTES : dict_table_end(dict);
    return (end + DICT_BLOCK_BYTES - 1) / DICT_BLOCK_BYTES * DICT_BLOCK_BYTES;
}

/** Returns the layout that `dict` would have with `slots` slots in a region of `bytes` bytes. */
static struct dict with_slots(const struct dict *dict, uint32_t slots, uint64_t bytes)
{
    struct dict layout = *dict;
    layout.slots = slots;
    layout.first = first_block_offset(&layout);
    uint64_t blocks = bytes > layout.first ? (bytes - layout.first) / DICT_BLOCK_BYTES : 0;
    layout.blocks = (uint32_t)MIN(blocks, UINT32_MAX);
    return layout;
}

uint64_t dict_default_length(uint64_t free_bytes)
{
    uint64_t length = free_bytes / FREE_DIVISOR / DICT_BLOCK_BYTES * DICT_BLOCK_BYTES;
    return length < DEFAULT_BYTES_MIN ? DEFAULT_BYTES_MIN : MIN(length, DEFAULT_BYTES_MAX);
}

uint64_t dict_default_reach(const struct dict *dict, uint64_t bytes, uint64_t segment_bytes)
{
    uint64_t length = dict_default_length(segment_bytes);
    if (dict->is_log || dict->cache)
        return dict->is_log && log_is_growing_length(bytes) ? DICT_GROWTH_FACTOR * length : 0;
    return DICT_GROWTH_FACTOR * length;
}

uint64_t dict_small_length(uint64_t expected_bytes, bool is_queue)
{
    const struct dict dict = {.slots = dict_default_slots(expected_bytes), .attempts = is_queue};
    return first_block_offset(&dict) + DICT_SMALL_BLOCK_BYTES;
}

void dict_expect_length(uint8_t header[DICT_HEADER_BYTES], uint64_t bytes, uint64_t expected_bytes)
{
    struct dict dict;
    struct err err;
    if (dict_parse_header(header, bytes, &dict, &err) != MCOMP_OK || dict.is_log || dict.cache)
        return;
    for (uint32_t slots = dict_default_slots(expected_bytes); slots > dict.slots; slots /= 2) {
        const struct dict layout = with_slots(&dict, slots, bytes);
        if ((uint64_t)layout.blocks * DICT_BLOCK_BYTES < DICT_SMALL_BLOCK_BYTES)
            continue;
        dict_set_layout(header, &layout);
        return;
    }
}

bool dict_table_is_too_small(const struct dict *dict, uint64_t bytes)
{
    return !dict->is_log && dict->slots < DICT_SLOTS_MAX &&
           dict->slots < bytes / DICT_BLOCK_BYTES * DICT_SLOTS_PER_BLOCK_MIN;
}

struct dict dict_layout_of_copy(const struct dict *dict, uint64_t bytes)
{
    struct dict layout = with_slots(dict, dict->slots, bytes);
    if (!dict_table_is_too_small(dict, bytes))
        return layout;
    while (layout.slots < DICT_SLOTS_MAX && layout.slots < bytes / DICT_BLOCK_BYTES * DICT_SLOTS_PER_BLOCK_GROWN) {
        const struct dict doubled = with_slots(&layout, 2 * layout.slots, bytes);
        /* The table must not take space that the entries need. */
        if (doubled.blocks < dict->blocks && doubled.blocks / (dict->cache ? 1 : 2) < dict->used)
            break;
        layout = doubled;
        layout.doublings++;
    }
    return layout;
}

void dict_set_layout(uint8_t header[DICT_HEADER_BYTES], const struct dict *layout)
{
    uint32_t needs = (le32_get(header + DICT_NEEDS_AT) & ~DICT_NEEDS_DOUBLINGS) | layout->doublings
                                                                                      << DICT_DOUBLINGS_SHIFT;
    memcpy(header + DICT_NEEDS_AT, &needs, sizeof needs);
    memcpy(header + DICT_SLOTS_AT, &layout->slots, sizeof layout->slots);
    le64_put(header + DICT_FIRST_AT, layout->first);
}

void dict_drop_unmapped_blocks(struct dict *dict, const uint8_t *table)
{
    uint32_t highest_word = 0;
    bool has_zero_word = false;
    for (uint64_t slot = 0; slot < dict->slots; slot++) {
        uint32_t word = le32_get(table + slot * DICT_WORD_BYTES);
        highest_word = MAX(word, highest_word);
        has_zero_word |= word == 0;
    }
    dict->initial = has_zero_word ? dict->initial : 1;
    if (highest_word < dict->used)
        dict->used = MAX(highest_word, dict->initial);
}

void dict_set_block_counts(uint8_t header[DICT_HEADER_BYTES], const struct dict *dict)
{
    memcpy(header + INITIAL_AT, &dict->initial, sizeof dict->initial);
    memcpy(header + DICT_USED_AT, &dict->used, sizeof dict->used);
}

bool dict_renumber_blocks(const struct dict *dict, uint8_t *front, int64_t added)
{
    if (dict->used + added > (dict->attempts ? dict->slots : UINT32_MAX))
        return false;
    for (uint32_t slot = 0; slot < dict->slots; slot++) {
        uint32_t block = dict_block_of_slot(dict, slot, le32_get(front + dict_slot_offset(slot))),
                 word = (uint32_t)(block + added + 1);
        if (block >= dict->used || block + added < 0)
            return false;
        memcpy(front + dict_slot_offset(slot), &word, sizeof word);
    }
    const struct dict renumbered = {.initial = 1, .used = (uint32_t)(dict->used + added)};
    dict_set_block_counts(front, &renumbered);
    if (!dict->attempts)
        return true;
    uint8_t *due = front + dict_due_offset(dict, 0);
    size_t shift = (size_t)(added < 0 ? -added : added) * sizeof(uint64_t),
           kept = (added < 0 ? renumbered.used : dict->used) * sizeof(uint64_t);
    memmove(added < 0 ? due : due + shift, added < 0 ? due + shift : due, kept);
    memset(added < 0 ? due + kept : due, 0, shift);
    return true;
}

bool dict_exceeds_region(const uint8_t header[DICT_HEADER_BYTES], uint64_t bytes)
{
    struct dict dict;
    struct err ignored;
    return dict_parse_header(header, DICT_ANY_LENGTH, &dict, &ignored) == MCOMP_OK &&
           dict_block_offset(&dict, dict.used) > bytes;
}

void dict_init_target_header(uint8_t header[DICT_HEADER_BYTES], uint64_t token, uint64_t chunks)
{
    memset(header, 0, DICT_HEADER_BYTES);
    memcpy(header, TARGET_MAGIC, MAGIC_BYTES);
    le64_put(header + MAGIC_BYTES, token);
    le64_put(header + MAGIC_BYTES + sizeof token, chunks);
}

void dict_init_tombstone(uint8_t header[DICT_HEADER_BYTES])
{
    memset(header, 0, DICT_HEADER_BYTES);
    memcpy(header, TOMBSTONE_MAGIC, MAGIC_BYTES);
}

void dict_init_tombstone_block(uint8_t block[DICT_EMPTY_BLOCK_BYTES])
{
    memset(block, 0, DICT_EMPTY_BLOCK_BYTES);
    memcpy(block + DICT_BLOCK_HEADER_BYTES, TOMBSTONE_MAGIC, MAGIC_BYTES); /* A block does not use these bytes. */
}

bool dict_is_tombstone(const uint8_t header[DICT_HEADER_BYTES])
{
    return memcmp(header + (le64_get(header) ? 0 : DICT_BLOCK_HEADER_BYTES), TOMBSTONE_MAGIC, MAGIC_BYTES) == 0;
}
