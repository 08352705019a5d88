/* SPDX-License-Identifier: Apache-2.0 */
#include "core/regions/place.h"

/** Returns the lowest aligned address in [from, to) at which the region fits without overlapping anything, or UINT64_MAX. */
static uint64_t first_fit(const struct region_directory *directory, const struct region_spec *spec, const struct region_span *used, size_t used_count,
                          uint64_t from, uint64_t to)
{
    for (uint64_t at = from;;) {
        at = (at + spec->alignment - 1) & ~(spec->alignment - 1);
        if (at < from || at > to || to - at < spec->bytes)
            return UINT64_MAX;
        uint64_t next = at;
        for (size_t i = 0; i < directory->count; i++) {
            const struct mcomp_region_info *info = &directory->entries[i].info;
            if (info->address < at + spec->bytes && info->address + info->bytes > next)
                next = info->address + info->bytes;
        }
        for (size_t i = 0; i < used_count; i++) {
            if (used[i].from < at + spec->bytes && used[i].to > next)
                next = used[i].to;
        }
        if (next == at)
            return at;
        at = next;
    }
}

bool region_choose_address(const struct region_directory *directory, const struct region_spec *spec, const struct region_span *used, size_t used_count,
                  uint64_t *address)
{
    uint64_t segment = directory->segment_bytes, end = region_directory_start(directory);
    *address = UINT64_MAX;
    for (uint64_t node = 0; node * segment < end && *address == UINT64_MAX && spec->bytes <= segment; node++) {
        uint64_t node_end = (node + 1) * segment;
        if (spec->node == MCOMP_NO_NODE || spec->node == node)
            *address = first_fit(directory, spec, used, used_count, node * segment, node_end < end ? node_end : end);
    }
    if (*address == UINT64_MAX && spec->node == MCOMP_NO_NODE)
        *address = first_fit(directory, spec, used, used_count, 0, end);
    return *address != UINT64_MAX;
}

const struct region_entry *region_find_overlap(const struct region_directory *directory, uint64_t from, uint64_t to, const struct region_entry *self)
{
    for (size_t i = 0; i < directory->count; i++) {
        const struct region_entry *entry = &directory->entries[i];
        if (entry != self && entry->info.address < to && entry->info.address + entry->info.bytes > from)
            return entry;
    }
    return NULL;
}
