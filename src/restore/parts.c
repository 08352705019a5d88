/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/parts.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "core/regions/entry_copy.h"
#include "core/structures/stored_length.h"

#define FIRST_CAPACITY 16u

void placement_report(const struct placement *placement, const char *format, ...)
{
    char sentence[ERR_TEXT_BYTES];
    size_t length = strlen(placement->problem);
    va_list args;
    va_start(args, format);
    (void)vsnprintf(sentence, sizeof sentence, format, args);
    va_end(args);
    if (!strstr(placement->problem, sentence))
        (void)!snprintf(placement->problem + length, ERR_TEXT_BYTES - length, "%s%s", length ? "; " : "", sentence);
}

enum mcomp_status placement_add_change(const struct placement *placement, const struct region_entry *before,
                                       const struct region_entry *after, struct err *err)
{
    struct placement_changes *changes = placement->input->changes;
    struct entry_change *larger = realloc(changes->items, (changes->count + 1) * sizeof *larger);
    if (!larger)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the list of structures");
    changes->items = larger;
    changes->items[changes->count++] = (struct entry_change){*before, *after};
    return MCOMP_OK;
}

bool part_get_base_name(const struct region_entry *entry, uint64_t segment_bytes,
                        char base_name[MCOMP_REGION_NAME_BYTES])
{
    const struct mcomp_region_info *info = &entry->info;
    if (entry->state != REGION_IN_USE || info->type[0] || info->bytes < DICT_BLOCK_BYTES ||
        !region_is_structure_name(info->name) || info->bytes > segment_bytes - info->address % segment_bytes)
        return false;
    if (region_parse_part_name(info->name, NULL))
        return region_part_number(info, base_name) > 0;
    memcpy(base_name, info->name, MCOMP_REGION_NAME_BYTES);
    return true;
}

bool part_is_migration_entry(const struct region_entry *entry)
{
    return entry->is_protected &&
           strncmp(entry->info.name, PART_MIGRATION_PREFIX, sizeof PART_MIGRATION_PREFIX - 1) == 0;
}

enum mcomp_status part_read(const struct region_source *source, const struct region_directory *directory,
                            uint64_t address, struct part *part, bool *found, struct err *err)
{
    uint8_t page[REGION_ENTRY_COPY_AT + REGION_ENTRY_BYTES];
    struct err ignored;
    *part = (struct part){0};
    enum mcomp_status status = source->read(source->self, address, page, sizeof page, err);
    /* The region's length is not known yet, but it cannot reach beyond the node. */
    uint64_t limit = directory->segment_bytes - address % directory->segment_bytes;
    *found = status == MCOMP_OK && dict_parse_header(page, limit, &part->dict, &ignored) == MCOMP_OK;
    if (!*found)
        return status;
    memcpy(part->header, page, sizeof part->header);
    /* The copy in an extended region may name the placeholder's address from before the directory was enlarged. */
    uint64_t start = address < directory->grid_bytes ? region_directory_start(directory)
                                                     : region_header_address(directory->grid_bytes);
    part->has_copy = part->dict.first >= sizeof page &&
                     region_entry_decode(page + REGION_ENTRY_COPY_AT, start, &part->entry, &ignored) == MCOMP_OK &&
                     part->entry.info.address == address &&
                     part_get_base_name(&part->entry, directory->segment_bytes, part->base_name);
    if (shrink_record_applies(&part->dict))
        part->shortenings = le64_get(page + SHRINK_RECORD_AT + offsetof(struct shrink_record, shortenings));
    struct stored_length stored = {0};
    if (stored_length_fits(&part->dict))
        status = source->read(source->self, address + STORED_LENGTH_AT, &stored, sizeof stored, err);
    part->stored_bytes = stored.bytes <= limit ? stored_length_get(&stored, address) : 0;
    return status;
}

enum mcomp_status part_list_add(struct part_list *list, const struct part *part, struct err *err)
{
    if (list->count == list->capacity) {
        size_t capacity = list->capacity ? 2 * list->capacity : FIRST_CAPACITY;
        struct part *larger = realloc(list->items, capacity * sizeof *larger);
        if (!larger)
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the list of structures");
        list->items = larger;
        list->capacity = capacity;
    }
    if (!list->index)
        list->index = name_index_create(REGION_SLOTS_MAX);
    name_index_append(list->index, part->base_name);
    list->items[list->count++] = *part;
    return MCOMP_OK;
}

void part_list_free(struct part_list *list)
{
    free(list->items);
    free(list->index);
}

const struct part *part_list_find_address(const struct part_list *list, uint64_t address)
{
    for (size_t i = 0; i < list->count; i++)
        if (list->items[i].entry.info.address == address)
            return &list->items[i];
    return NULL;
}

const struct part *part_list_find_structure(const struct part_list *list, const char *base_name)
{
    FOR_EACH_CANDIDATE (i, list, base_name)
        if (strcmp(list->items[i].base_name, base_name) == 0)
            return &list->items[i];
    return NULL;
}

/** Returns the number of parts with which the dictionary of `part` was created, or 0 if the list does not show it. */
static uint32_t count_equal_parts(const struct part_list *list, const struct part *part)
{
    FOR_EACH_CANDIDATE (i, list, part->base_name) {
        const struct part *first = &list->items[i];
        if (strcmp(first->entry.info.name, part->base_name) == 0 && first->dict.seed == part->dict.seed &&
            !hash_range_is_set(first->dict.range))
            return first->dict.is_log ? 1 : first->dict.parts;
    }
    return 0;
}

void part_list_set_keys(struct part_list *list, const struct part_list *fallback)
{
    for (size_t i = 0; i < list->count; i++) {
        struct part *part = &list->items[i];
        part->keys = part->dict.range;
        if (hash_range_is_set(part->keys))
            continue;
        uint32_t number = region_parse_part_name(part->entry.info.name, NULL), parts = count_equal_parts(list, part);
        parts = parts || !fallback ? parts : count_equal_parts(fallback, part);
        if (number < parts)
            part->keys = hash_range_of_equal_part(number, parts);
    }
}
