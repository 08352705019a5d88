/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/displace.h"

#include <stdlib.h>

#include "base/minmax.h"
#include "server/migration/engine.h"
#include "server/names/log_budget.h"

bool displace_is_movable(const struct region_entry *entry)
{
    return entry->state == REGION_DROPPED || migration_is_target(entry) ||
           (region_is_structure_name(entry->info.name) && !entry->info.type[0] && !entry->info.in_place);
}

static struct region_span span_of(const struct region_entry *entry)
{
    return (struct region_span){entry->info.address, entry->info.address + entry->info.bytes};
}

static uint64_t count_overlap(struct region_span a, struct region_span b)
{
    uint64_t from = MAX(a.from, b.from), to = MIN(a.to, b.to);
    return to > from ? to - from : 0;
}

static uint32_t count_nodes(const struct region_directory *directory)
{
    return (uint32_t)(directory->grid_bytes / directory->segment_bytes) + directory->added_nodes;
}

static uint64_t count_free_bytes(const struct region_directory *directory)
{
    uint64_t bytes = 0;
    for (uint32_t node = 0; node < count_nodes(directory); node++)
        bytes += region_free_bytes(directory, node);
    return bytes;
}

bool displace_could_fit(const struct region_directory *directory, const struct region_spec *spec)
{
    struct region_directory empty = *directory;
    struct region_spans fixed = {0};
    uint64_t max_bytes = count_free_bytes(directory), address;
    empty.count = 0;
    for (size_t i = 0; i < directory->count; i++) {
        const struct region_entry *entry = &directory->entries[i];
        if (!displace_is_movable(entry))
            region_rules_add_span(&fixed, span_of(entry).from, span_of(entry).to);
        else if (!region_is_log_name(entry->info.name))
            max_bytes += entry->info.bytes;
    }
    bool fits = spec->bytes <= max_bytes && region_choose_address(&empty, spec, fixed.item, fixed.count, &address);
    free(fixed.item);
    return fits;
}

/** Returns the total length of the structures that overlap the span, or UINT64_MAX if it cannot be vacated. */
static uint64_t count_moved_bytes(const struct region_directory *directory, const struct region_spans *excluded,
                                  struct region_span span)
{
    uint64_t bytes = 0;
    if (span.from >= span.to || span.to > region_area(directory, span.from >= directory->grid_bytes).to)
        return UINT64_MAX;
    for (size_t i = 0; i < excluded->count; i++)
        if (count_overlap(excluded->item[i], span))
            return UINT64_MAX;
    for (size_t i = 0; i < directory->count; i++) {
        if (!count_overlap(span_of(&directory->entries[i]), span))
            continue;
        if (!displace_is_movable(&directory->entries[i]))
            return UINT64_MAX;
        bytes += directory->entries[i].info.bytes;
    }
    return bytes;
}

bool displace_can_vacate(const struct region_directory *directory, const struct region_spans *excluded,
                         struct region_span span)
{
    return count_moved_bytes(directory, excluded, span) != UINT64_MAX &&
           span.to - span.from <= count_free_bytes(directory);
}

/** The state of displace_choose_span(). */
struct search {
    const struct region_directory *directory;
    const struct region_spec *spec;
    const struct region_spans *excluded;
    uint64_t free_bytes[GRID_NODES_MAX];
    struct region_span best;
    uint64_t evicted_bytes, moved_bytes; /* the cost of `best`: bytes that must leave their nodes, and that must move */
};

/** Considers the span that starts at the first aligned address from `address` on. */
static void consider_address(struct search *search, uint64_t address)
{
    const struct region_directory *directory = search->directory;
    uint64_t from = address + -address % search->spec->alignment, evicted = 0;
    const struct region_span span = {from, from + search->spec->bytes};
    uint64_t moved = count_moved_bytes(directory, search->excluded, span);
    if (moved == UINT64_MAX)
        return;
    for (uint32_t node = 0; node < count_nodes(directory); node++) {
        uint64_t needed = count_overlap(region_node_area(directory, node), span);
        evicted += needed > search->free_bytes[node] ? needed - search->free_bytes[node] : 0;
    }
    if (evicted > search->evicted_bytes || (evicted == search->evicted_bytes && moved >= search->moved_bytes))
        return;
    search->best = span;
    search->evicted_bytes = evicted;
    search->moved_bytes = moved;
}

bool displace_choose_span(const struct region_directory *directory, const struct region_spec *spec,
                          const struct region_spans *excluded, struct region_span *span)
{
    struct search search = {.directory = directory, .spec = spec, .excluded = excluded, .evicted_bytes = UINT64_MAX};
    if (spec->bytes > count_free_bytes(directory))
        return false;
    for (uint32_t node = 0; node < count_nodes(directory); node++)
        search.free_bytes[node] = region_free_bytes(directory, node);
    /* Each candidate takes linear time, so a large directory offers only a sample of its structures. */
    for (size_t i = 0, step = directory->count / (REGION_SLOTS_DEFAULT + 1) + 1; i < directory->count; i++)
        if (i % step == 0 || !displace_is_movable(&directory->entries[i]))
            consider_address(&search, span_of(&directory->entries[i]).to);
    for (size_t i = 0; i < excluded->count; i++)
        consider_address(&search, excluded->item[i].to);
    for (uint32_t node = 0; node < count_nodes(directory); node++) {
        const struct region_span area = region_node_area(directory, node);
        uint64_t packed_end = area.to - search.free_bytes[node]; /* if the node's regions had no gaps between them */
        consider_address(&search, area.from);
        consider_address(&search, packed_end + -packed_end % REGION_PART_ALIGNMENT);
    }
    *span = search.best;
    return span->from < span->to;
}
