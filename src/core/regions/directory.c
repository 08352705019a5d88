/* SPDX-License-Identifier: Apache-2.0 */
#include "core/regions/directory.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/limits.h"
#include "base/suggest.h"
#include "base/text.h"

static int compare_by_address(const void *a, const void *b)
{
    uint64_t left = ((const struct region_entry *)a)->info.address,
             right = ((const struct region_entry *)b)->info.address;
    return left < right ? -1 : left > right;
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
        status = source->read(source->self, from + at, bytes + at, length - at < piece ? length - at : piece, err);
    return status;
}

static enum mcomp_status decode_entries(struct region_directory *directory, const uint8_t *bytes, struct err *err)
{
    uint32_t used = directory->header.used;
    directory->count = 0;
    for (uint32_t slot = 0; slot < used; slot++) {
        struct region_entry *entry = &directory->entries[directory->count];
        entry->slot = slot;
        enum mcomp_status status = region_entry_decode(bytes + (used - 1 - slot) * REGION_ENTRY_BYTES,
                                                       region_directory_start(directory), entry, err);
        if (status != MCOMP_OK)
            return status;
        if (entry->is_extended &&
            (entry->info.address < directory->grid_bytes ||
             (entry->info.address + entry->info.bytes - 1) / directory->segment_bytes >= GRID_NODES_MAX))
            return err_set(err, MCOMP_DATA_LOSS,
                           "entry %" PRIu32 " of the region directory is damaged: a program wrote over it", slot);
        directory->count += entry->state != REGION_FREE;
    }
    qsort(directory->entries, directory->count, sizeof *directory->entries, compare_by_address);
    return MCOMP_OK;
}

enum mcomp_status region_directory_read(struct region_directory *directory, const struct region_source *source,
                                        struct err *err)
{
    *directory = (struct region_directory){.grid_bytes = source->grid_bytes, .segment_bytes = source->segment_bytes};
    struct region_header *header = &directory->header, after;
    enum mcomp_status status = read_header(source, header, err);
    if (status != MCOMP_OK)
        return status;
    size_t capacity = header->slots;
    uint8_t *bytes = malloc(capacity * REGION_ENTRY_BYTES);
    directory->entries = calloc(capacity + 1, sizeof *directory->entries);
    if (!bytes || !directory->entries)
        status = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the region directory");
    /* Every update increments the generation atomically, so the entries are consistent if it is the same before and
     * after reading them. */
    while (status == MCOMP_OK) {
        status = read_entries(source, header->used, bytes, err);
        if (status == MCOMP_OK)
            status = read_header(source, &after, err);
        if (status != MCOMP_OK || after.generation == header->generation)
            break;
        if (after.slots != capacity)
            status =
                err_set(err, MCOMP_ABORTED, "the region directory was recreated while it was being read: try again");
        *header = after;
    }
    if (status == MCOMP_OK)
        status = decode_entries(directory, bytes, err);
    free(bytes);
    if (status != MCOMP_OK)
        region_directory_free(directory);
    return status;
}

void region_directory_free(struct region_directory *directory)
{
    free(directory->entries);
    directory->entries = NULL;
    directory->count = 0;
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
    for (size_t i = 0; i < directory->count; i++) {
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
    for (uint32_t slot = 0; slot < slots; slot++) {
        bool taken = false;
        for (size_t i = 0; i < directory->count && !taken; i++)
            taken = directory->entries[i].slot == slot;
        if (!taken)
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
    if (entry->is_extended && !is_extended) /* Legacy clients can use the region again, unless it has a hash range. */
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
    for (size_t i = 0; i < directory->count && parts->count < REGION_DICT_PARTS_MAX; i++) {
        const struct region_entry *entry = &directory->entries[i];
        if (entry->state == REGION_IN_USE && hash_range_is_set(entry->range) == parts->is_ranged &&
            region_part_number(&entry->info, base_of_entry) && strcmp(base_of_entry, base_name) == 0)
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
