/* SPDX-License-Identifier: Apache-2.0 */
#include "core/regions/place.h"

#include "base/crc32.h"
#include "base/limits.h"
#include "base/minmax.h"
#include "core/regions/lock_table.h"

uint64_t region_first_fit(const struct region_directory *directory, const struct region_spec *spec,
                          const struct region_span *used, size_t used_count, uint64_t from, uint64_t to)
{
    const uint64_t mask = spec->alignment - 1;
    uint64_t at = (from + mask) & ~mask, before;
    /* If both lists are sorted, the first pass finds the address, and the second confirms it. */
    do {
        before = at;
        for (size_t entry = 0, span = 0;;) {
            bool has_entry = entry < directory->count;
            const struct region_extent extent =
                has_entry ? region_get_extent(directory, entry) : (struct region_extent){0};
            struct region_span next;
            if (at < from || at > to || to - at < spec->bytes)
                return UINT64_MAX;
            if (span < used_count && (!has_entry || used[span].from < extent.from)) {
                next = used[span++];
            } else if (has_entry) {
                next = (struct region_span){extent.from, extent.to};
                entry++;
            } else {
                break;
            }
            if (next.from < at + spec->bytes && next.to > at)
                at = next.to < to ? (next.to + mask) & ~mask : UINT64_MAX;
        }
    } while (at != before);
    return at;
}

uint64_t region_directory_reserve(const struct region_directory *directory)
{
    return directory->header.slots > REGION_SLOTS_DEFAULT ? region_directory_bytes(directory->header.slots)
                                                          : directory_bytes_for(directory->segment_bytes);
}

struct region_span region_area(const struct region_directory *directory, bool added)
{
    uint64_t begin = directory->grid_bytes, bytes = directory->added_nodes * directory->segment_bytes;
    if (!added)
        return (struct region_span){0, region_directory_start(directory)};
    /* The end of the last node stays free, because the directory moves there when the data is restored into a grid that
     * starts with all these nodes. */
    return (struct region_span){begin, bytes ? begin + bytes - region_directory_reserve(directory) : begin};
}

struct region_span region_node_area(const struct region_directory *directory, uint32_t node)
{
    uint64_t from = node * directory->segment_bytes, to = from + directory->segment_bytes,
             end = region_area(directory, from >= directory->grid_bytes).to;
    return (struct region_span){from, end < from ? from : MIN(end, to)};
}

uint64_t region_free_bytes(const struct region_directory *directory, uint32_t node)
{
    const struct region_span area = region_node_area(directory, node);
    const struct region_entry *table = region_find(directory, LOCK_TABLE_NAME);
    uint64_t taken = 0;
    for (size_t i = 0; i < directory->count; i++) {
        if (table && region_is_alias_of(&directory->entries[i].info, &table->info))
            continue;
        uint64_t from = directory->entries[i].info.address, to = from + directory->entries[i].info.bytes;
        from = MAX(from, area.from);
        to = MIN(to, area.to);
        taken += to > from ? to - from : 0;
    }
    return taken < area.to - area.from ? area.to - area.from - taken : 0;
}

static uint64_t choose_in_area(const struct region_directory *directory, const struct region_spec *spec,
                               const struct region_span *used, size_t used_count, struct region_span area)
{
    uint64_t segment = directory->segment_bytes, address = UINT64_MAX;
    for (uint64_t node = area.from / segment;
         node * segment < area.to && address == UINT64_MAX && spec->bytes <= segment; node++) {
        const struct region_span on_node = region_node_area(directory, (uint32_t)node);
        if (spec->node == MCOMP_NO_NODE || spec->node == node)
            address = region_first_fit(directory, spec, used, used_count, on_node.from, on_node.to);
    }
    return address == UINT64_MAX && spec->node == MCOMP_NO_NODE
               ? region_first_fit(directory, spec, used, used_count, area.from, area.to)
               : address;
}

bool region_choose_address(const struct region_directory *directory, const struct region_spec *spec,
                           const struct region_span *used, size_t used_count, uint64_t *address)
{
    *address = choose_in_area(directory, spec, used, used_count, region_area(directory, false));
    if (*address == UINT64_MAX)
        *address = choose_in_area(directory, spec, used, used_count, region_area(directory, true));
    return *address != UINT64_MAX;
}

uint32_t region_preferred_node(const char *part_name, uint32_t nodes)
{
    char stored[MCOMP_REGION_NAME_BYTES];
    const char *name = strchr(region_stored_name(part_name, stored), '/') + 1;
    return (crc32_compute(name, strlen(name)) % nodes + region_parse_part_name(part_name, NULL)) % nodes;
}

const struct region_entry *region_find_overlap(const struct region_directory *directory, uint64_t from, uint64_t to,
                                               const struct region_entry *self)
{
    for (size_t i = 0; i < directory->count; i++) {
        const struct region_entry *entry = &directory->entries[i];
        if (entry != self && entry->info.address < to && entry->info.address + entry->info.bytes > from)
            return entry;
    }
    return NULL;
}

uint32_t region_emptiest_node(const struct region_directory *directory, uint32_t nodes, const bool *tried)
{
    uint32_t best = MCOMP_NO_NODE;
    uint64_t best_bytes = 0;
    for (uint32_t node = 0; node < nodes; node++) {
        uint64_t bytes = tried[node] ? 0 : region_free_bytes(directory, node);
        if (bytes > best_bytes) {
            best = node;
            best_bytes = bytes;
        }
    }
    return best;
}
