/* SPDX-License-Identifier: Apache-2.0 */
#include "server/request/structure_map.h"

#include <stdlib.h>

#include "base/limits.h"
#include "base/lock_guard.h"
#include "core/structures/stored_length.h"
#include "server/names/directory/extent.h"
#include "server/names/local_directory.h"
#include "server/structures/structure_table.h"

/* Every structure is longer than this, so at most one starts in each stripe. */
#define STRIPE DICT_BLOCK_BYTES

enum hint {
    HINT_NONE,
    HINT_COVERED,
    HINT_HEADER /* The header's offset in the stripe is added to this value. */
};

static uint32_t get_hint(const struct structure_map *map, uint64_t stripe)
{
    return atomic_load_explicit(&map->hints[stripe], memory_order_relaxed);
}

static void set_hint(struct structure_map *map, uint64_t stripe, uint64_t hint)
{
    atomic_store_explicit(&map->hints[stripe], (uint32_t)hint, memory_order_relaxed);
}

static void cover_range(struct structure_map *map, uint64_t from, uint64_t to)
{
    for (uint64_t stripe = from / STRIPE; from < to && stripe * STRIPE < to; stripe++)
        if (get_hint(map, stripe) == HINT_NONE)
            set_hint(map, stripe, HINT_COVERED);
}

static void cover_directory(const struct node *node, struct structure_map *map)
{
    uint64_t bound = directory_extent_max_bytes(),
             bytes = bound > DIRECTORY_BYTES_MAX ? bound : directory_bytes_for(node->size);
    LOCK_GUARD(&map->lock);
    map->directory = node->size - (node_holds_directory(node) ? bytes : 0);
    cover_range(map, map->directory, node->size);
}

struct structure_map *structure_map_create(const struct node *node)
{
    struct structure_map *map = calloc(1, sizeof *map + (node->size / STRIPE + 1) * sizeof *map->hints);
    if (!map)
        return NULL;
    map->lock = (pthread_mutex_t)PTHREAD_MUTEX_INITIALIZER;
    cover_directory(node, map);
    return map;
}

void structure_map_add(const struct node *node, uint64_t offset, uint64_t length)
{
    struct structure_map *map = node->structure_map;
    if (!map || offset >= node->size || length > node->size - offset || length < STRIPE)
        return;
    LOCK_GUARD(&map->lock);
    set_hint(map, offset / STRIPE, HINT_HEADER + offset % STRIPE);
    cover_range(map, offset, offset + length);
    map->additions++;
}

void structure_map_add_written(const struct node *node, uint64_t offset, const uint8_t *data, uint64_t length)
{
    struct stored_length stored;
    /* A longer write can contain only the records of structures that are aligned to pages. */
    uint64_t at = length == sizeof stored ? 0 : (STORED_LENGTH_AT - offset) % PAGE_BYTES;
    for (; at + sizeof stored <= length; at += PAGE_BYTES) {
        uint64_t start = offset + at - STORED_LENGTH_AT;
        memcpy(&stored, data + at, sizeof stored);
        structure_map_add(node, start, stored_length_get(&stored, node->base + start));
    }
}

void structure_map_remove(const struct node *node, uint64_t offset)
{
    struct structure_map *map = node->structure_map;
    if (!map)
        return;
    LOCK_GUARD(&map->lock);
    if (get_hint(map, offset / STRIPE) == HINT_HEADER + offset % STRIPE)
        set_hint(map, offset / STRIPE, HINT_COVERED);
}

/** Reads the extent of the structure that starts at `offset`, if there is one. */
static enum segment_outcome read_extent(const struct node *node, uint64_t offset, bool may_sleep,
                                        struct structure_extent *extent)
{
    uint8_t header[DICT_HEADER_BYTES];
    struct stored_length stored = {0};
    struct dict dict;
    struct err ignored;
    *extent = (struct structure_extent){0};
    enum segment_outcome outcome = segment_read(node->segment, offset, sizeof header, header, may_sleep);
    if (outcome != SEGMENT_DONE || !dict_has_magic(header) ||
        dict_parse_header(header, node->size - offset, &dict, &ignored) != MCOMP_OK)
        return outcome;
    if (stored_length_fits(&dict))
        outcome = segment_read(node->segment, offset + STORED_LENGTH_AT, sizeof stored, &stored, may_sleep);
    uint64_t bytes = stored_length_get(&stored, node->base + offset), used = dict_block_offset(&dict, dict.used);
    /* A copy of a structure names the original's address. It is plain data until a client opens it. */
    if (outcome != SEGMENT_DONE || (bytes != stored.bytes && !structure_table_has(node->structures, dict.id, offset)))
        return outcome;
    extent->kind = dict.is_log ? "event log" : dict.attempts ? "job queue" : "dictionary";
    extent->from = offset;
    extent->to = offset + (used <= bytes && bytes <= node->size - offset ? bytes : used);
    return SEGMENT_DONE;
}

static void scan_stripes(const struct node *node, uint64_t first_offset)
{
    for (uint64_t offset = first_offset; offset + STRIPE <= node->size; offset += STRIPE) {
        struct structure_extent extent;
        if (segment_page_writes(node->segment, offset) == 0)
            continue;
        if (read_extent(node, offset, true, &extent) != SEGMENT_DONE) {
            /* A prepared transaction has locked these bytes. A later lookup discards what is too much. */
            structure_map_add(node, offset, node->size - offset);
        } else if (extent.kind) {
            structure_map_add(node, offset, extent.to - offset);
            offset += (extent.to - offset - 1) / STRIPE * STRIPE;
        }
    }
}

void structure_map_scan(const struct node *node)
{
    if (!node->structure_map)
        return;
    cover_directory(node, node->structure_map);
    scan_stripes(node, 0);
    if (node->base % STRIPE) /* Regions are aligned by their addresses in the grid. */
        scan_stripes(node, STRIPE - node->base % STRIPE);
}

/** Clears the hints of the stripes [first, end), unless a structure was added since `additions` was read. */
static void discard_hints(struct structure_map *map, uint64_t first, uint64_t end, uint64_t additions)
{
    LOCK_GUARD(&map->lock);
    for (uint64_t stripe = first; stripe < end && stripe < map->directory / STRIPE && map->additions == additions;
         stripe++)
        set_hint(map, stripe, HINT_NONE);
}

enum segment_outcome structure_map_find(const struct node *node, uint64_t from, uint64_t to, bool may_sleep,
                                        struct structure_extent *found)
{
    struct structure_map *map = node->structure_map;
    uint64_t additions = map->additions, stale_first = 0, stale_end = (to - 1) / STRIPE + 1;
    /* Structures do not overlap, so only the last one that starts before `to` can reach the range. */
    for (uint64_t stripe = stale_end; stripe-- > 0 && stale_first == 0;) {
        uint32_t hint = get_hint(map, stripe);
        if (hint == HINT_NONE && stripe <= from / STRIPE)
            stale_first = stripe + 1;
        if (hint < HINT_HEADER)
            continue;
        enum segment_outcome outcome = read_extent(node, stripe * STRIPE + hint - HINT_HEADER, may_sleep, found);
        if (outcome != SEGMENT_DONE || (found->kind && found->from < to && from < found->to))
            return outcome;
        if (found->kind && found->from >= to)
            stale_end = stripe;
        else if (found->kind)
            stale_first = (found->to - 1) / STRIPE + 1;
    }
    discard_hints(map, stale_first, stale_end, additions);
    found->kind = NULL;
    return SEGMENT_DONE;
}
