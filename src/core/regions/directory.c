/* SPDX-License-Identifier: Apache-2.0 */
#include "core/regions/directory.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/limits.h"
#include "base/minmax.h"
#include "base/suggest.h"
#include "base/text.h"

#define SPARE_SLOTS 64u /* Read beyond `used`, which may rise meanwhile. */

static int compare_by_address(const void *a, const void *b)
{
    uint64_t left = ((const struct region_entry *)a)->info.address,
             right = ((const struct region_entry *)b)->info.address;
    return left < right ? -1 : left > right;
}

void region_sort_entries(struct region_entry *entries, size_t count)
{
    qsort(entries, count, sizeof *entries, compare_by_address);
}

static enum mcomp_status read_header(const struct region_source *source, struct region_header *header, struct err *err)
{
    uint8_t bytes[REGION_HEADER_BYTES];
    enum mcomp_status status =
        source->read(source->self, region_header_address(source->grid_bytes), bytes, sizeof bytes, err);
    return status == MCOMP_OK ? region_header_decode(bytes, source->segment_bytes, header, err) : status;
}

/** Reads the `used` directory slots into `bytes`, last slot first. Each entry is read atomically. */
static enum mcomp_status read_entries(const struct region_source *source, uint32_t used, uint8_t *bytes,
                                      struct err *err)
{
    uint64_t from = region_header_address(source->grid_bytes) - (uint64_t)used * REGION_ENTRY_BYTES,
             length = (uint64_t)used * REGION_ENTRY_BYTES;
    uint64_t piece = source->atomic_bytes / REGION_ENTRY_BYTES * REGION_ENTRY_BYTES;
    enum mcomp_status status = MCOMP_OK;
    for (uint64_t at = 0; status == MCOMP_OK && at < length; at += piece)
        status = source->read(source->self, from + at, bytes + at, MIN(length - at, piece), err);
    return status;
}

enum mcomp_status region_directory_decode_entry(const struct region_directory *directory, uint32_t slot,
                                                const uint8_t bytes[REGION_ENTRY_BYTES], struct region_entry *entry,
                                                struct err *err)
{
    entry->slot = slot;
    enum mcomp_status status = region_entry_decode(bytes, region_directory_start(directory), entry, err);
    if (status == MCOMP_OK && entry->is_extended &&
        (entry->info.address < directory->grid_bytes ||
         (entry->info.address + entry->info.bytes - 1) / directory->segment_bytes >= GRID_NODES_MAX))
        return err_set(err, MCOMP_DATA_LOSS,
                       "entry %" PRIu32 " of the region directory is damaged: a program wrote over it", slot);
    return status;
}

/** Decodes the used slots, of which the first ends at `end`. */
static enum mcomp_status decode_entries(struct region_directory *directory, const uint8_t *end, struct err *err)
{
    directory->entries = reallocarray(NULL, directory->header.slots + (size_t)1, sizeof *directory->entries);
    if (!directory->entries)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the region directory");
    for (uint32_t slot = 0; slot < directory->header.used; slot++) {
        struct region_entry *entry = &directory->entries[directory->count];
        end -= REGION_ENTRY_BYTES;
        enum mcomp_status status = region_directory_decode_entry(directory, slot, end, entry, err);
        if (status != MCOMP_OK)
            return status;
        directory->count += entry->state != REGION_FREE;
    }
    region_sort_entries(directory->entries, directory->count);
    return MCOMP_OK;
}

/** Reads the entries, and the header again. Leaves directory->entries NULL if they may be inconsistent. */
static enum mcomp_status try_read(struct region_directory *directory, const struct region_source *source,
                                  struct err *err)
{
    struct region_header *header = &directory->header;
    const struct region_header before = *header;
    uint32_t slots = before.slots - before.used > SPARE_SLOTS ? before.used + SPARE_SLOTS : before.slots;
    /* A large directory may change faster than it can be read, so one atomic read includes the header. */
    bool is_atomic = before.used > REGION_SLOTS_DEFAULT && region_directory_bytes(slots) <= source->atomic_bytes &&
                     source->atomic_bytes != UINT64_MAX;
    size_t length = (size_t)(is_atomic ? slots : before.used) * REGION_ENTRY_BYTES;
    uint8_t *bytes = malloc(length + REGION_HEADER_BYTES);
    if (!bytes)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the region directory");
    enum mcomp_status status = is_atomic
                                   ? source->read(source->self, region_header_address(source->grid_bytes) - length,
                                                  bytes, length + REGION_HEADER_BYTES, err)
                                   : read_entries(source, before.used, bytes, err);
    if (status == MCOMP_OK)
        status = is_atomic ? region_header_decode(bytes + length, source->segment_bytes, header, err)
                           : read_header(source, header, err);
    /* Every update increments the generation atomically. */
    if (status == MCOMP_OK && header->slots < before.slots)
        status = err_set(err, MCOMP_ABORTED, "the region directory was recreated while it was being read: try again");
    else if (status == MCOMP_OK && header->used <= length / REGION_ENTRY_BYTES &&
             (is_atomic || header->generation == before.generation))
        status = decode_entries(directory, bytes + length, err);
    free(bytes);
    return status;
}

enum mcomp_status region_directory_read(struct region_directory *directory, const struct region_source *source,
                                        struct err *err)
{
    *directory = (struct region_directory){.grid_bytes = source->grid_bytes, .segment_bytes = source->segment_bytes};
    enum mcomp_status status = read_header(source, &directory->header, err);
    while (status == MCOMP_OK && !directory->entries)
        status = try_read(directory, source, err);
    if (status != MCOMP_OK)
        region_directory_free(directory);
    return status;
}

void region_directory_free(struct region_directory *directory)
{
    if (directory->release) {
        directory->release(directory->lender);
    } else {
        free(directory->entries);
        free(directory->index);
        free(directory->extents);
    }
    directory->extents = NULL;
    directory->release = NULL;
    directory->entries = NULL;
    directory->index = NULL;
    directory->count = 0;
}

bool region_directory_unshare(struct region_directory *directory)
{
    if (!directory->release)
        return true;
    struct region_directory copy = *directory;
    copy.release = NULL;
    copy.extents = NULL;
    copy.entries = reallocarray(NULL, copy.header.slots + (size_t)1, sizeof *copy.entries);
    if (copy.entries) {
        memcpy(copy.entries, directory->entries, copy.count * sizeof *copy.entries);
        copy.index = name_index_copy(directory->index);
    }
    region_directory_free(directory);
    if (copy.entries)
        *directory = copy;
    return copy.entries != NULL;
}

void region_directory_add_extents(struct region_directory *directory)
{
    directory->extents = reallocarray(NULL, directory->header.slots + (size_t)1, sizeof *directory->extents);
    for (size_t i = 0; directory->extents && i < directory->count; i++)
        directory->extents[i] = region_extent_of(&directory->entries[i]);
}

void region_directory_insert(struct region_directory *directory, const struct region_entry *entry)
{
    size_t position = 0;
    for (size_t end = directory->count; position < end;) {
        size_t middle = position + (end - position) / 2;
        if (directory->entries[middle].info.address <= entry->info.address)
            position = middle + 1;
        else
            end = middle;
    }
    struct region_entry *at = &directory->entries[position];
    size_t later = directory->count++ - position;
    memmove(at + 1, at, later * sizeof *at);
    *at = *entry;
    if (directory->extents) {
        memmove(&directory->extents[position + 1], &directory->extents[position], later * sizeof *directory->extents);
        directory->extents[position] = region_extent_of(entry);
    }
    name_index_insert(directory->index, position, entry->info.name);
}

void region_directory_remove(struct region_directory *directory, size_t position)
{
    struct region_entry *at = &directory->entries[position];
    name_index_remove(directory->index, position, at->info.name);
    size_t later = --directory->count - position;
    memmove(at, at + 1, later * sizeof *at);
    if (directory->extents)
        memmove(&directory->extents[position], &directory->extents[position + 1], later * sizeof *directory->extents);
}

void region_directory_index(struct region_directory *directory)
{
    free(directory->index);
    directory->index = name_index_create(directory->header.slots);
    for (size_t i = 0; i < directory->count; i++)
        name_index_append(directory->index, directory->entries[i].info.name);
}

const char *region_full_remedy(uint32_t slots)
{
    return slots >= REGION_SLOTS_MAX      ? "drop a region that is not needed, or keep several things in one"
           : slots < REGION_SLOTS_DEFAULT ? "drop a region that is not needed, or use a larger segment_size"
                                          : "drop a region that is not needed, or raise max_regions in mcomp.cfg";
}

enum mcomp_status region_report_full(uint32_t slots, enum mcomp_status code, struct err *err)
{
    return err_set(err, code, "the region directory is full: it has %" PRIu32 " entries; %s", slots,
                   region_full_remedy(slots));
}

uint8_t *region_directory_encode(const struct region_directory *directory)
{
    uint64_t start = region_directory_start(directory);
    uint8_t *bytes = calloc(1, directory->grid_bytes - start);
    if (!bytes)
        return NULL;
    for (size_t i = 0; i < directory->count; i++)
        region_entry_encode(&directory->entries[i],
                            bytes + (region_entry_address(directory->grid_bytes, directory->entries[i].slot) - start));
    region_header_encode(&directory->header, bytes + (region_header_address(directory->grid_bytes) - start));
    return bytes;
}

uint64_t region_directory_start(const struct region_directory *directory)
{
    uint64_t begin =
        region_header_address(directory->grid_bytes) - (uint64_t)directory->header.slots * REGION_ENTRY_BYTES;
    return begin / REGION_PAGE_BYTES * REGION_PAGE_BYTES;
}

const struct region_entry *region_find(const struct region_directory *directory, const char *name)
{
    FOR_EACH_CANDIDATE (i, directory, name) {
        const struct region_entry *entry = &directory->entries[i];
        if (entry->state == REGION_IN_USE && region_names_are_equal(entry->info.name, name))
            return entry;
    }
    return NULL;
}

enum mcomp_status region_lookup(const struct region_directory *directory, const char *name,
                                const struct region_entry **entry, struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    struct suggestion best = {0};
    *entry = region_find(directory, name);
    if (*entry)
        return MCOMP_OK;
    size_t named = 0;
    for (size_t i = 0; i < directory->count; i++) {
        if (directory->entries[i].state == REGION_IN_USE) {
            suggest_consider(&best, name, directory->entries[i].info.name);
            named++;
        }
    }
    if (best.word)
        return err_set(err, MCOMP_NOT_FOUND, "there is no region %s: did you mean %s?", text_quote(name, quoted),
                       best.word);
    /* others may be hidden */
    return err_set(err, MCOMP_NOT_FOUND, "there is no region %s: %s", text_quote(name, quoted),
                   named || directory->header.used ? "'mcomp region list' shows those there are" : "the grid has none");
}

uint32_t region_find_migration_slot(const struct region_directory *directory)
{
    uint32_t slots = directory->header.slots;
    for (uint32_t first = 0; first < slots; first += REGION_SLOTS_MAX) { /* The format allows more slots. */
        bool is_taken[REGION_SLOTS_MAX] = {false};
        for (size_t i = 0; i < directory->count; i++) {
            uint32_t slot = region_get_extent(directory, i).slot;
            if (slot - first < REGION_SLOTS_MAX)
                is_taken[slot - first] = true;
        }
        for (uint32_t slot = first; slot < slots && slot - first < REGION_SLOTS_MAX; slot++)
            if (!is_taken[slot - first])
                return slot;
    }
    return slots;
}

uint32_t region_find_free_slot(const struct region_directory *directory)
{
    uint32_t slots = directory->header.slots, slot = region_find_migration_slot(directory);
    return slots >= REGION_SLOTS_DEFAULT && slot >= slots - REGION_SLOTS_RESERVED ? slots : slot;
}

const struct region_entry *region_find_placeholder(const struct region_directory *directory)
{
    const struct region_entry *entry = region_find(directory, REGION_PLACEHOLDER_NAME);
    return entry && region_is_placeholder(entry) ? entry : NULL;
}

bool region_set_address(const struct region_directory *directory, struct region_entry *entry, uint64_t address)
{
    bool is_extended = address >= directory->grid_bytes;
    const struct region_entry *placeholder = is_extended ? region_find_placeholder(directory) : NULL;
    if (is_extended && !placeholder)
        return false;
    if (entry->is_extended && !is_extended) /* A hash range still implies the flag. */
        entry->is_protected = hash_range_is_set(entry->range);
    entry->info.address = address;
    entry->is_extended = is_extended;
    entry->is_protected |= is_extended;
    entry->placeholder = placeholder ? placeholder->info.address : 0;
    return true;
}

/* ---- the parts of a dictionary ---- */

static uint64_t part_order(const struct region_entry *entry)
{
    return hash_range_is_set(entry->range) ? entry->range.first : region_parse_part_name(entry->info.name, NULL);
}

static int compare_parts(const void *a, const void *b)
{
    uint64_t left = part_order(*(const struct region_entry *const *)a),
             right = part_order(*(const struct region_entry *const *)b);
    return left < right ? -1 : left > right;
}

static bool ranges_cover_all_keys(const struct region_parts *parts)
{
    uint64_t next = 0;
    for (uint32_t i = 0; i < parts->count; i++) {
        if (parts->entry[i]->range.first != next)
            return false;
        next = parts->entry[i]->range.last + UINT64_C(1);
    }
    return next == UINT64_C(1) << 32;
}

enum mcomp_status region_list_parts(const struct region_directory *directory, const char *base_name,
                                    struct region_parts *parts, struct err *err)
{
    char base_of_entry[MCOMP_REGION_NAME_BYTES];
    enum mcomp_status status = region_lookup(directory, base_name, &parts->entry[0], err);
    if (status != MCOMP_OK)
        return status;
    parts->count = 1;
    parts->is_ranged = hash_range_is_set(parts->entry[0]->range);
    FOR_EACH_CANDIDATE (i, directory, base_name) {
        const struct region_entry *entry = &directory->entries[i];
        if (parts->count < REGION_DICT_PARTS_MAX && entry->state == REGION_IN_USE &&
            hash_range_is_set(entry->range) == parts->is_ranged && region_part_number(&entry->info, base_of_entry) &&
            strcmp(base_of_entry, base_name) == 0)
            parts->entry[parts->count++] = entry;
    }
    qsort(parts->entry, parts->count, sizeof(const struct region_entry *), compare_parts);
    if (parts->is_ranged && !ranges_cover_all_keys(parts))
        return err_set(
            err, MCOMP_DATA_LOSS,
            "the parts of %s in the region directory do not cover each key once: drop it, and then restore it by name "
            "from a snapshot",
            base_name);
    return MCOMP_OK;
}
