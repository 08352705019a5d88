/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/snapshot_part.h"

#include <stdio.h>
#include <string.h>

#include "cli/data/array_region.h"
#include "cli/place.h"
#include "core/regions/directory.h"

/* Size of a default region directory. */
#define DIRECTORY_BYTES ((uint64_t)REGION_SLOTS_DEFAULT * REGION_ENTRY_BYTES + REGION_PAGE_BYTES)

struct lookup {
    struct snapshot_reader *excerpt;
    const struct snapshot_ranges *fetched;
    struct snapshot_ranges needed;
};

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
        snapshot_ranges_add(ranges, initial_bytes > DIRECTORY_BYTES ? initial_bytes - DIRECTORY_BYTES : 0,
                            initial_bytes);
}

static enum mcomp_status read_directory(void *self, uint64_t address, void *bytes, size_t length, struct err *err)
{
    struct lookup *lookup = self;
    snapshot_ranges_add(&lookup->needed, address, address + length);
    if (!snapshot_ranges_contain(lookup->fetched, address, address + length))
        return err_set(err, MCOMP_OUT_OF_RANGE, "the region directory is not fetched yet");
    return snapshot_reader_read(lookup->excerpt, address, length, bytes, err);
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

bool snapshot_part_extend_ranges(const struct snapshot_part *part, struct snapshot_reader *excerpt,
                                 struct snapshot_ranges *ranges)
{
    struct lookup lookup = {.excerpt = excerpt, .fetched = ranges};
    const Mcomp__Snapshot__V1__Header *header = snapshot_reader_header(excerpt);
    const struct region_source source = {.grid_bytes = snapshot_initial_nodes(header) * header->segment_size,
                                         .segment_bytes = header->segment_size,
                                         .atomic_bytes = UINT64_MAX,
                                         .read = read_directory,
                                         .self = &lookup};
    struct region_directory directory;
    struct err ignored;
    if ((part->location.region || part->with_directory) &&
        region_directory_read(&directory, &source, &ignored) == MCOMP_OK) {
        if (part->location.region)
            add_regions(part, part->location, &directory, &lookup.needed);
        for (size_t i = 0; i < part->other_count; i++)
            add_regions(part, part->others[i], &directory, &lookup.needed);
        region_directory_free(&directory);
    }
    bool is_missing = !snapshot_ranges_contain_all(ranges, &lookup.needed);
    for (size_t i = 0; is_missing && i < lookup.needed.count; i++)
        snapshot_ranges_add(ranges, lookup.needed.start[i], lookup.needed.end[i]);
    return is_missing;
}
