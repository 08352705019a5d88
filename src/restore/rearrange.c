/* SPDX-License-Identifier: Apache-2.0 */
/* A lost node gets all its bytes anyway, so moving its parts costs nothing. Each attempt takes some of them out of the
 * directory, and puts them back, longest first, into the first gap. Later attempts disturb more. */
#include "restore/rearrange.h"

#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "base/units.h"
#include "restore/gaps.h"

/** A part on a lost node. */
struct item {
    const struct region_entry *entry;
    const struct part *source; /* NULL if the part starts empty */
    bool is_too_short;
    bool keeps_node, keeps_address;
    uint64_t address, bytes; /* in the current attempt; the address is GAP_NONE until the part is placed */
};

struct attempt {
    bool is_generous;     /* parts that are too short get their old length, and stay on lost nodes */
    bool prefers_old;     /* parts return to their address in the snapshot if that is free */
    uint64_t other_bytes; /* the other parts may move, and are shortened towards this length; 0 if they stay */
};

struct layout {
    const struct placement *placement;
    struct region_directory directory; /* the result of the current attempt */
    size_t fixed_count;                /* its leading entries, which no attempt changes */
    struct gap_finder gaps;
    struct item *items;
    size_t count;
};

/* ---- constraints ---- */

/** Returns true if the entry only waits to be zeroed or dropped, which its lost node cannot do. */
static bool is_garbage(const struct placement *placement, const struct region_entry *entry)
{
    const uint64_t segment = placement->old.segment_bytes;
    for (uint64_t at = entry->info.address / segment * segment; at < entry_span(entry).to; at += segment)
        if (!placement_is_lost(placement, at))
            return false;
    return entry->state == REGION_DROPPED || part_is_migration_entry(entry);
}

/** Sets the item's constraints. Returns false if the region must stay as it is. */
static bool init_item(const struct placement *placement, const struct region_directory *current, struct item *item)
{
    char base_name[MCOMP_REGION_NAME_BYTES], other_name[MCOMP_REGION_NAME_BYTES];
    const struct region_entry *entry = item->entry;
    const struct mcomp_region_info *info = &entry->info;
    const uint64_t segment = current->segment_bytes;
    if (!placement_is_lost(placement, info->address) || !part_get_base_name(entry, segment, base_name))
        return false;
    if (!item->source && entry_is_same_region(region_find(&placement->old, info->name), entry) &&
        !part_list_find_structure(&placement->old_parts, base_name))
        return false; /* It may hold an application's own data. */
    item->is_too_short = item->source && !part_fits(item->source, info->bytes);
    item->keeps_address = info->in_place || entry->is_suspect || info->address % REGION_PART_ALIGNMENT != 0;
    /* Parts without hash ranges share one id, so a client's outdated address must never lead to a sibling. */
    for (size_t i = 0; i < current->count && !hash_range_is_set(entry->range); i++) {
        const struct region_entry *other = &current->entries[i];
        if (other == entry || !part_get_base_name(other, segment, other_name) || strcmp(other_name, base_name) != 0)
            continue;
        item->keeps_node = true;
        item->keeps_address |= other->info.address / segment == info->address / segment;
    }
    return item->is_too_short || !item->keeps_address;
}

static bool may_use_node(const struct layout *layout, const struct item *item, uint32_t node)
{
    const struct region_directory *directory = &layout->directory;
    if (node == item->entry->info.address / directory->segment_bytes)
        return true;
    if (item->keeps_node)
        return false;
    return node * directory->segment_bytes < directory->grid_bytes ||
           (region_find_placeholder(directory) &&
            part_may_use_added_nodes(layout->placement, item->entry, item->source));
}

static uint64_t choose_length(const struct item *item, struct attempt attempt)
{
    uint64_t now = item->entry->info.bytes, least = item->source ? part_least_bytes(item->source) : 0;
    if (item->source && item->is_too_short)
        return attempt.is_generous ? item->source->entry.info.bytes : least;
    least = MAX(least, attempt.other_bytes);
    return attempt.other_bytes && least < now ? least : now;
}

/* ---- one attempt ---- */

static struct region_entry get_new_entry(const struct layout *layout, const struct item *item)
{
    struct region_entry entry = *item->entry;
    entry.info.bytes = item->bytes;
    if (item->address != entry.info.address) {
        entry.info.alignment = REGION_PART_ALIGNMENT;
        entry.info.one_node = true;
        bool has_placeholder = region_set_address(&layout->directory, &entry, item->address);
        MC_ASSERT(has_placeholder);
    }
    return entry;
}

static void place(struct layout *layout, struct item *item, uint64_t address)
{
    item->address = address;
    const struct region_entry entry = get_new_entry(layout, item);
    layout->directory.entries[layout->directory.count++] = entry;
}

/** Places the item at this address, if that is free and on a lost node. */
static enum mcomp_status try_address(struct layout *layout, struct item *item, uint64_t address, struct err *err)
{
    uint64_t alignment =
        item->keeps_address ? UINT64_C(1) << __builtin_ctzll(address | REGION_PART_ALIGNMENT) : REGION_PART_ALIGNMENT;
    const struct region_spec spec = {item->bytes, alignment, (uint32_t)(address / layout->directory.segment_bytes)};
    uint64_t gap;
    if (!placement_is_lost(layout->placement, address) || !may_use_node(layout, item, spec.node))
        return MCOMP_OK;
    enum mcomp_status status = gap_find(&layout->gaps, &spec, address, item->entry, &gap, err);
    if (gap == address)
        place(layout, item, address);
    return status;
}

/** Unless the item is placed, looks for a gap on the lost nodes, starting with its own, or on the surviving ones. */
static enum mcomp_status try_nodes(struct layout *layout, struct item *item, bool lost, struct err *err)
{
    const struct placement_input *input = layout->placement->input;
    uint32_t own = (uint32_t)(item->entry->info.address / layout->directory.segment_bytes);
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < input->nodes && status == MCOMP_OK && item->address == GAP_NONE; i++) {
        const struct region_spec spec = {item->bytes, REGION_PART_ALIGNMENT, (own + i) % input->nodes};
        uint64_t gap = GAP_NONE;
        if (input->lost[spec.node] == lost && !item->keeps_address && may_use_node(layout, item, spec.node))
            status = gap_find(&layout->gaps, &spec, 0, item->entry, &gap, err);
        if (gap != GAP_NONE)
            place(layout, item, gap);
    }
    return status;
}

/** Orders the items that are hardest to place first. */
static int compare_items(const void *a, const void *b)
{
    const struct item *left = a, *right = b;
    if (left->keeps_address != right->keeps_address)
        return left->keeps_address ? -1 : 1;
    if (left->keeps_node != right->keeps_node)
        return left->keeps_node ? -1 : 1;
    if (left->bytes != right->bytes)
        return left->bytes > right->bytes ? -1 : 1;
    return left->entry < right->entry ? -1 : left->entry > right->entry;
}

/** Sets *unplaced to the first item that does not fit, or to NULL. */
static enum mcomp_status run_attempt(struct layout *layout, struct attempt attempt, const struct item **unplaced,
                                     struct err *err)
{
    struct item *end = layout->items + layout->count;
    enum mcomp_status status = MCOMP_OK;
    layout->directory.count = layout->fixed_count;
    for (struct item *item = layout->items; item < end; item++) {
        item->address = GAP_NONE;
        item->bytes = choose_length(item, attempt);
        if (!item->is_too_short && !attempt.other_bytes)
            place(layout, item, item->entry->info.address);
    }
    qsort(layout->items, layout->count, sizeof *layout->items, compare_items);
    for (struct item *item = layout->items; item < end && status == MCOMP_OK; item++) {
        if (item->keeps_address)
            status = try_address(layout, item, item->entry->info.address, err);
        else if (attempt.prefers_old && item->source && item->address == GAP_NONE)
            status = try_address(layout, item, item->source->entry.info.address, err);
    }
    *unplaced = NULL;
    for (struct item *item = layout->items; item < end && status == MCOMP_OK && !*unplaced; item++) {
        status = try_nodes(layout, item, true, err);
        if (status == MCOMP_OK && !attempt.is_generous)
            status = try_nodes(layout, item, false, err);
        *unplaced = item->address == GAP_NONE ? item : NULL;
    }
    return status;
}

/* ---- all attempts ---- */

static enum mcomp_status report_no_space(const struct layout *layout, const struct item *item, struct err *err)
{
    char base_name[MCOMP_REGION_NAME_BYTES], size[UNITS_TEXT_BYTES];
    (void)part_get_base_name(item->entry, layout->directory.segment_bytes, base_name);
    layout->placement->input->changes->missing_bytes = item->bytes;
    for (unsigned node = 0; node < layout->placement->input->nodes; node++)
        if (layout->gaps.survivor[node] == SURVIVOR_UNUSABLE && !item->keeps_node && !item->keeps_address)
            return err_set(err, MCOMP_FAILED_PRECONDITION,
                           "%s needs a gap of %s, but node %u is down or has data without a name. Name that data with "
                           "'mcomp region create --at', or run 'mcomp recover rewind'",
                           base_name, units_format_bytes(item->bytes, size), node);
    return err_set(
        err, MCOMP_FAILED_PRECONDITION,
        "the snapshot's data no longer fits: %s needs a gap of %s%s. Drop a region, or run 'mcomp recover rewind'",
        base_name, units_format_bytes(item->bytes, size),
        item->keeps_node || item->keeps_address ? " on its own node" : "");
}

static enum mcomp_status find_layout(struct layout *layout, struct err *err)
{
    for (struct attempt attempt = {.is_generous = true, .prefers_old = true};;) {
        const struct item *unplaced;
        enum mcomp_status status = run_attempt(layout, attempt, &unplaced, err);
        if (status != MCOMP_OK || !unplaced)
            return status;
        attempt.prefers_old = !attempt.prefers_old;
        if (!attempt.prefers_old)
            continue;
        if (attempt.is_generous)
            attempt.is_generous = false;
        else if (!attempt.other_bytes) /* a power of 2 that shortens no part */
            attempt.other_bytes = UINT64_C(1) << (64 - __builtin_clzll(layout->directory.segment_bytes - 1));
        else if (attempt.other_bytes > PART_EMPTY_BYTES_MIN)
            attempt.other_bytes /= 2;
        else
            return report_no_space(layout, unplaced, err);
    }
}

static enum mcomp_status list_changes(const struct layout *layout, const struct region_directory *current,
                                      struct err *err)
{
    const struct placement *placement = layout->placement;
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0; i < current->count && status == MCOMP_OK; i++) {
        struct region_entry freed = current->entries[i];
        freed.state = REGION_FREE;
        if (is_garbage(placement, &current->entries[i]))
            status = placement_add_change(placement, &current->entries[i], &freed, err);
    }
    for (const struct item *item = layout->items; item < layout->items + layout->count && status == MCOMP_OK; item++) {
        const struct region_entry entry = get_new_entry(layout, item);
        if (item->address != item->entry->info.address || item->bytes != item->entry->info.bytes)
            status = placement_add_change(placement, item->entry, &entry, err);
        if (item->bytes < item->entry->info.bytes && !hash_range_is_set(entry.range))
            placement_report(placement,
                             "%s was shortened to make space: if it is a cache or log, run 'mcomp region grow'",
                             entry.info.name);
    }
    return status;
}

enum mcomp_status rearrange_parts(const struct placement *placement, struct region_directory *directory,
                                  const struct part *const *sources, struct err *err)
{
    struct layout layout = {.placement = placement, .directory = *directory};
    layout.gaps = (struct gap_finder){.placement = placement, .directory = &layout.directory};
    layout.directory.index = NULL;
    layout.directory.entries = calloc(directory->count, sizeof *directory->entries);
    layout.items = calloc(directory->count, sizeof *layout.items);
    if (!layout.directory.entries || !layout.items) {
        free(layout.directory.entries);
        free(layout.items);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the region directory");
    }
    for (size_t i = 0; i < directory->count; i++) {
        struct item item = {.entry = &directory->entries[i], .source = sources[i]};
        if (init_item(placement, directory, &item))
            layout.items[layout.count++] = item;
        else if (!is_garbage(placement, item.entry))
            layout.directory.entries[layout.fixed_count++] = *item.entry;
    }
    enum mcomp_status status = find_layout(&layout, err);
    if (status == MCOMP_OK)
        status = list_changes(&layout, directory, err);
    free(layout.items);
    region_directory_free(directory);
    *directory = layout.directory;
    region_directory_index(directory);
    return status;
}
