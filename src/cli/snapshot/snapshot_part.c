/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/snapshot_part.h"

#include <stdio.h>
#include <string.h>

#include "cli/data/array_region.h"
#include "cli/place.h"
#include "restore/stored_directory.h"

/** Adds the range of `length` bytes at `offset` within [base, base + size). Does nothing if it does not fit. */
static void add_range_if_inside(struct snapshot_ranges *ranges, uint64_t base, uint64_t size, uint64_t offset,
                                uint64_t length)
{
    if (offset < size && (length == ARG_ALL || length <= size - offset))
        snapshot_ranges_add(ranges, base + offset, base + (length == ARG_ALL ? size : offset + length));
}

void snapshot_part_initial_ranges(const struct snapshot_part *part, uint64_t grid_bytes, uint64_t initial_bytes,
                                  struct snapshot_ranges *ranges)
{
    ranges->count = 0;
    if (!part->location.region)
        add_range_if_inside(ranges, 0, grid_bytes, part->location.address, part->length);
    if (ranges->count == 0 || part->with_directory)
        stored_directory_add_range(ranges, initial_bytes);
}

static void add_regions(const struct snapshot_part *part, struct arg_place place,
                        const struct region_directory *directory, struct snapshot_ranges *needed)
{
    char name[MCOMP_REGION_NAME_BYTES], base_name[MCOMP_REGION_NAME_BYTES], fields_name[FIELDS_NAME_BYTES];
    place_disambiguate(directory, part->whole_structure, &place);
    snprintf(name, sizeof name, "%.*s", (int)strcspn(place.region, "+"), place.region);
    snprintf(fields_name, sizeof fields_name, "%s" FIELDS_SUFFIX, name);
    for (size_t i = 0; i < directory->count; i++) {
        const struct mcomp_region_info *info = &directory->entries[i].info;
        if (directory->entries[i].state != REGION_IN_USE)
            continue;
        if (region_names_are_equal(info->name, name))
            add_range_if_inside(needed, info->address, info->bytes, place.address, part->length);
        else if (part->whole_structure &&
                 (region_names_are_equal(info->name, fields_name) ||
                  (region_part_number(info, base_name) && region_names_are_equal(base_name, name))))
            add_range_if_inside(needed, info->address, info->bytes, 0, ARG_ALL);
    }
}

/** Implements stored_directory_selector. */
static void select_regions(const void *arg, const struct region_directory *directory, struct snapshot_ranges *needed)
{
    const struct snapshot_part *part = arg;
    if (part->location.region)
        add_regions(part, part->location, directory, needed);
    for (size_t i = 0; i < part->other_count; i++)
        add_regions(part, part->others[i], directory, needed);
}

bool snapshot_part_extend_ranges(const struct snapshot_part *part, struct snapshot_reader *excerpt,
                                 struct snapshot_ranges *ranges)
{
    return (part->location.region || part->with_directory) &&
           stored_directory_extend_ranges(excerpt, ranges, select_regions, part);
}
