/* SPDX-License-Identifier: Apache-2.0 */
/* The regions that cannot slide divide a node into compartments. All free memory of one compartment can be brought to
 * any point in it. If that is too little, parts leave the compartment, or the regions at its borders do. */
#include "server/migration/reclaim/gaps.h"

#include <stdlib.h>

#include "base/minmax.h"
#include "server/migration/bounds.h"
#include "server/migration/reclaim/resize.h"
#include "server/migration/shared.h"
#include "server/migration/split.h"
#include "server/migration/update.h"

#define FAILED_COPIES_MAX 64u
#define MOVES_MAX 256u /* Then the caller plans again. */

/** A region, rounded outwards to whole blocks. */
struct extent {
    uint64_t from, to;
    uint64_t min_slide; /* see resize_min_slide() */
    bool is_movable;    /* `part` is valid */
    struct migration_part part;
};

/** The node's regions in the order of their addresses, between two empty ones that stand for its borders. */
struct node_map {
    struct migration_context *context;
    struct extent *extent; /* owned */
    size_t count;
};

static uint64_t round_down(uint64_t address)
{
    return address / DICT_BLOCK_BYTES * DICT_BLOCK_BYTES;
}

static uint64_t round_up(uint64_t address)
{
    return round_down(address + DICT_BLOCK_BYTES - 1);
}

static enum mcomp_status load_map(struct node_map *map)
{
    struct migration_context *context = map->context;
    const struct region_directory *directory = &context->directory;
    enum mcomp_status status = migration_clean_up(context);
    if (status != MCOMP_OK)
        return status;
    const struct region_span area = migration_node_area(directory, context->node->number);
    map->extent = calloc(directory->count + 2, sizeof *map->extent);
    if (!map->extent) {
        (void)migration_fail(context, MCOMP_UNAVAILABLE, "the node is out of memory");
        return MCOMP_UNAVAILABLE;
    }
    map->extent[map->count++] = (struct extent){.from = round_up(area.from), .to = round_up(area.from)};
    for (size_t i = 0; i < directory->count; i++) {
        const struct mcomp_region_info *info = &directory->entries[i].info;
        uint64_t end = round_up(info->address + info->bytes);
        if (info->address >= area.to || end <= map->extent[map->count - 1].to)
            continue;
        struct extent *extent = &map->extent[map->count++];
        extent->from = round_down(info->address);
        extent->to = end;
        extent->is_movable =
            !info->in_place && migration_read_part(context, &directory->entries[i], &extent->part) == MCOMP_OK;
        /* A small region may share the part's last block. */
        bool is_alone = extent[-1].to <= extent->from &&
                        (i + 1 == directory->count || directory->entries[i + 1].info.address >= end);
        extent->min_slide = extent->is_movable && is_alone ? resize_min_slide(context, &extent->part) : 0;
    }
    map->extent[map->count++] = (struct extent){.from = round_down(area.to), .to = round_down(area.to)};
    return MCOMP_OK;
}

/** Returns the distance from the end of one extent to the start of a later one. */
static uint64_t distance(const struct extent *lower, const struct extent *upper)
{
    return upper->from > lower->to ? upper->from - lower->to : 0;
}

static uint64_t gap_after(const struct extent *extent)
{
    return distance(extent, extent + 1);
}

static enum mcomp_status report_no_move(const struct node_map *map)
{
    return migration_fail(map->context, MCOMP_RESOURCE_EXHAUSTED, "no structure can make way");
}

/* ---- moves ---- */

/** Copies a part to a gap of this node that is outside `avoided`, or with `may_leave` to another node. */
static enum mcomp_status copy_away(const struct node_map *map, const struct extent *extent, struct region_span avoided,
                                   bool may_leave)
{
    struct migration_context *context = map->context;
    const struct migration_part *part = &extent->part;
    uint32_t nodes = migration_count_usable_nodes(context, part);
    for (uint32_t i = 0; extent->is_movable && i < (may_leave ? nodes : 1); i++) {
        struct migration_plan plan = {.avoided = avoided};
        enum mcomp_status status =
            migration_find_target(context, part, (context->node->number + i) % nodes, part->entry.info.bytes, &plan);
        if (status == MCOMP_OK)
            return migration_run(context, part, &plan);
    }
    return report_no_move(map);
}

/** The parts for which copy_away() has found no gap. */
struct failed_copies {
    uint32_t count;
    uint64_t min_bytes;
};

/** Like copy_away(), to any node. Each search takes linear time, so after many failures only shorter parts are tried.
 */
static enum mcomp_status try_copy_away(const struct node_map *map, const struct extent *extent,
                                       struct region_span avoided, struct failed_copies *failed)
{
    uint64_t bytes = extent->part.entry.info.bytes;
    if (!extent->is_movable || (++failed->count > FAILED_COPIES_MAX && bytes >= failed->min_bytes))
        return report_no_move(map);
    failed->min_bytes = MIN(bytes, failed->min_bytes);
    return copy_away(map, extent, avoided, true);
}

/** Moves a part into an adjacent gap. A copy is simpler if the gap has space for it. */
static enum mcomp_status shift(const struct node_map *map, struct extent *extent, uint64_t address)
{
    uint64_t bytes = extent->to - extent->from;
    const struct migration_plan plan = {.address = address, .bytes = extent->part.entry.info.bytes};
    if (!migration_keeps_rights(&extent->part, address, bytes))
        return report_no_move(map);
    if (address >= extent->to || address + bytes <= extent->from)
        return migration_run(map->context, &extent->part, &plan);
    enum mcomp_status status = resize_slide(map->context, &extent->part, address);
    /* A part that is damaged or stays locked must not keep the other remedies from being tried. */
    return status == MCOMP_FAILED_PRECONDITION ? report_no_move(map) : status;
}

/** Returns by how much a part should slide into a gap, so that the goal gains `missing` bytes, or 0 if it cannot. */
static uint64_t choose_slide(const struct extent *extent, uint64_t gap, uint64_t missing)
{
    uint64_t bytes = MAX(missing, extent->min_slide);
    return gap < extent->min_slide ? 0 : MIN(gap, bytes);
}

/** Brings free memory one region closer to the gap after `pivot`. The farthest gap that is needed goes first, and
 *  collects the others on its way, so that each part slides once. A `direction` of 1 slides the parts after that gap
 * up, and -1 slides those before it down. */
static enum mcomp_status slide_away(const struct node_map *map, struct extent *pivot, int direction, uint64_t missing)
{
    struct extent *chosen = NULL;
    uint64_t found = 0, address = 0;
    for (struct extent *extent = pivot + (direction > 0); extent->min_slide && found < missing; extent += direction) {
        uint64_t bytes = choose_slide(extent, gap_after(extent - (direction < 0)), missing - found);
        if (bytes == 0)
            continue;
        chosen = extent;
        address = direction > 0 ? extent->from + bytes : extent->from - bytes;
        found += bytes;
    }
    return chosen ? shift(map, chosen, address) : report_no_move(map);
}

/** Makes one move towards a gap of `bytes` after `pivot`. */
static enum mcomp_status widen_gap(const struct node_map *map, struct extent *pivot, uint64_t bytes)
{
    struct extent *low = pivot, *high = pivot + 1; /* the borders of the compartment */
    uint64_t free_bytes = gap_after(pivot), missing = bytes - free_bytes;
    for (; low->min_slide; low--)
        free_bytes += gap_after(low - 1);
    for (; high->min_slide; high++)
        free_bytes += gap_after(high);
    struct region_span avoided = {pivot->to, pivot->to + bytes};
    enum mcomp_status status = migration_check_no_raw_data(map->context, map->context->node->number);
    if (status != MCOMP_OK)
        return status;
    /* A slide moves only about as many bytes as it frees, so that is cheaper for a long part. */
    bool is_short = pivot[1].min_slide && pivot[1].to - pivot[1].from <= 2 * missing;
    status = is_short && free_bytes >= bytes ? copy_away(map, pivot + 1, avoided, false) : report_no_move(map);
    for (int direction = 1; direction >= -1 && status == MCOMP_RESOURCE_EXHAUSTED && free_bytes >= bytes;
         direction -= 2)
        status = slide_away(map, pivot, direction, missing);
    avoided = (struct region_span){low->to, MAX(high->from, avoided.to)};
    struct failed_copies failed = {.min_bytes = UINT64_MAX};
    for (struct extent *extent = pivot + 1; status == MCOMP_RESOURCE_EXHAUSTED && extent <= high; extent++)
        status = try_copy_away(map, extent, avoided, &failed);
    for (struct extent *extent = pivot; status == MCOMP_RESOURCE_EXHAUSTED && extent > low; extent--)
        status = try_copy_away(map, extent - 1, avoided, &failed);
    return status;
}

/** Makes one move towards getting a part out of the span. */
static enum mcomp_status evict(const struct node_map *map, struct extent *extent, struct region_span span)
{
    struct migration_context *context = map->context;
    const struct migration_part *part = &extent->part;
    enum mcomp_status status = copy_away(map, extent, span, true);
    if (status != MCOMP_RESOURCE_EXHAUSTED)
        return status;
    /* All parts slide to the same side, or they could push each other back and forth. */
    uint64_t below = distance(map->extent, &(struct extent){.from = span.from}),
             above = distance(&(struct extent){.to = span.to}, map->extent + map->count - 1);
    if (extent->to - extent->from <= MAX(below, above) &&
        (status = migration_check_no_raw_data(context, context->node->number)) == MCOMP_OK)
        status = below > above ? slide_away(map, extent, -1, extent->to - round_down(span.from))
                               : slide_away(map, extent - 1, 1, round_up(span.to) - extent->from);
    bool may_spread = context->node->config->migration == CONFIG_MIGRATION_FULL;
    return status == MCOMP_RESOURCE_EXHAUSTED && may_spread && split_needs_ranges(part)
               ? split_assign_ranges(context, part)
               : status;
}

/* ---- goals ---- */

/** Returns the memory that would be free after `pivot` if all other structures left the node. */
static uint64_t count_reachable_bytes(const struct extent *pivot)
{
    const struct extent *low = pivot, *high = pivot + 1;
    while (pivot->min_slide && low->is_movable)
        low--;
    while (high->is_movable)
        high++;
    return distance(low, pivot) + distance(pivot, high);
}

/** Returns the extent of the named region, or without a name the one before the longest gap. Returns NULL if no gap of
 *  `bytes` can be opened there. */
static struct extent *choose_pivot(const struct node_map *map, const char *name, uint64_t bytes)
{
    struct extent *best = NULL;
    for (struct extent *extent = map->extent; extent + 1 < map->extent + map->count; extent++) {
        bool matches =
            name ? strcmp(extent->part.entry.info.name, name) == 0 : !best || gap_after(extent) > gap_after(best);
        if (matches && count_reachable_bytes(extent) >= bytes)
            best = extent;
    }
    return best;
}

static enum mcomp_status open_gap(struct migration_context *context, const char *name, uint64_t bytes)
{
    for (uint32_t moves = 0; moves < MOVES_MAX && !migration_is_stopping(context->shared); moves++) {
        struct node_map map = {.context = context};
        bounds_serve_claims(context);
        enum mcomp_status status = load_map(&map);
        if (status != MCOMP_OK)
            return status;
        struct extent *pivot = choose_pivot(&map, name, bytes);
        bool is_open = pivot && gap_after(pivot) >= bytes;
        if (!is_open)
            status = pivot ? widen_gap(&map, pivot, bytes) : report_no_move(&map);
        free(map.extent);
        if (is_open || status != MCOMP_OK)
            return status;
    }
    return migration_fail(context, MCOMP_ABORTED, "other structures are still making way");
}

enum mcomp_status gaps_open_after(struct migration_context *context, const char *name, uint64_t bytes)
{
    return open_gap(context, name, round_up(bytes));
}

enum mcomp_status gaps_open(struct migration_context *context, uint64_t bytes)
{
    return open_gap(context, NULL, round_up(MIN(bytes, context->node->size)));
}

/** Returns the longest part in the span, which has the fewest gaps to choose from, or NULL. */
static struct extent *find_longest_part(const struct node_map *map, struct region_span span)
{
    struct extent *longest = NULL;
    for (struct extent *extent = map->extent; extent < map->extent + map->count; extent++)
        if (extent->is_movable && extent->from < span.to && span.from < extent->from + extent->part.entry.info.bytes &&
            (!longest || extent->to - extent->from > longest->to - longest->from))
            longest = extent;
    return longest;
}

enum mcomp_status gaps_vacate(struct migration_context *context, struct region_span span)
{
    for (uint32_t moves = 0; moves < MOVES_MAX && !migration_is_stopping(context->shared); moves++) {
        struct node_map map = {.context = context};
        bounds_serve_claims(context);
        enum mcomp_status status = load_map(&map);
        if (status != MCOMP_OK)
            return status;
        struct extent *extent = find_longest_part(&map, span);
        bool is_vacant = !extent;
        if (extent)
            status = evict(&map, extent, span);
        free(map.extent);
        if (is_vacant || status != MCOMP_OK)
            return status;
    }
    return migration_fail(context, MCOMP_ABORTED, "other structures are still making way");
}
