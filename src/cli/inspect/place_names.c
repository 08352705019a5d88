/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/place_names.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/le.h"
#include "base/name.h"
#include "base/text.h"
#include "core/regions/directory.h"
#include "core/structures/dict.h"
#include "core/structures/event_log.h"

struct place_names {
    const struct byte_view *view; /* Borrowed. */
    struct region_directory directory;
    uint8_t block[DICT_BLOCK_BYTES];
};

/* ---- regions ---- */

static enum mcomp_status read_view(void *self, uint64_t address, void *bytes, size_t length, struct err *err)
{
    return byte_view_read(self, address, bytes, length, err);
}

struct place_names *place_names_open(const struct byte_view *view)
{
    struct place_names *names = malloc(sizeof *names);
    const struct region_source source = {.grid_bytes = view->directory_end,
                                         .segment_bytes = view->segment_size,
                                         .atomic_bytes = view->grid ? mcomp_max_message(view->grid) : UINT64_MAX,
                                         .read = read_view,
                                         .self = (void *)(uintptr_t)view};
    struct err err;
    if (!names)
        return NULL;
    names->view = view;
    if (region_directory_read(&names->directory, &source, &err) == MCOMP_OK)
        return names;
    free(names);
    return NULL;
}

void place_names_close(struct place_names *names)
{
    if (names)
        region_directory_free(&names->directory);
    free(names);
}

/* ---- entries within a block ---- */

struct address_search {
    const uint8_t *at; /* The byte to describe, within the block. */
    const struct dict *dict;
    bool found;
    char *text; /* Output position, just past the region name. */
    size_t size;
};

static void match_entry(void *arg, uint64_t hash UNUSED, const struct dict_entry *entry)
{
    struct address_search *search = arg;
    char key[64];
    if (search->at < entry->key - DICT_ENTRY_HEADER_BYTES || search->at >= entry->value.data + entry->value.bytes)
        return;
    search->found = true;
    if (search->dict->attempts) {
        snprintf(search->text, search->size, ": job %" PRIu64, le64_get(entry->key));
        return;
    }
    (void)text_show(key, sizeof key, (const char *)entry->key, entry->key_bytes);
    snprintf(search->text, search->size, ": %s %s",
             search->at >= entry->value.data ? "value of"
             : search->at >= entry->key      ? "key"
                                             : "entry of",
             key);
}

static void match_event(struct address_search *search, const uint8_t *block)
{
    struct events_range run;
    struct event event;
    if (!events_select(block, 0, UINT32_MAX, UINT32_MAX, &run) || search->at < block + run.at)
        return;
    const uint8_t *at = block + run.at;
    for (uint64_t number = run.number; at && at < block + run.end; number++) {
        at = events_parse_entry(at, block + run.end, &event);
        if (at <= search->at)
            continue;
        search->found = true;
        snprintf(search->text, search->size, ": entry %" PRIu64, number);
        return;
    }
}

/** Describes the entry, job or event at `offset` in a structure's region. Returns false if there is none. */
static bool describe_structure_offset(struct place_names *names, const struct mcomp_region_info *region,
                                      uint64_t offset, char *text, size_t size)
{
    uint8_t header[DICT_HEADER_BYTES];
    struct dict dict;
    struct err err;
    if (!region_is_structure_name(region->name) || region->bytes < sizeof header ||
        byte_view_read(names->view, region->address, header, sizeof header, &err) ||
        dict_parse_header(header, region->bytes, &dict, &err) != MCOMP_OK || offset < dict.first ||
        (offset - dict.first) / DICT_BLOCK_BYTES >= dict.used)
        return false;
    uint64_t at = (offset - dict.first) % DICT_BLOCK_BYTES;
    struct address_search search = {.at = names->block + at, .dict = &dict, .text = text, .size = size};
    if (byte_view_read(names->view, region->address + offset - at, names->block, sizeof names->block, &err) != MCOMP_OK)
        return false;
    if (dict.is_log)
        match_event(&search, names->block);
    else
        /* Search even a damaged block, as far as it is readable. */
        (void)!dict_for_each(&dict, names->block, 0, match_entry, &search);
    return search.found;
}

const char *place_names_describe(struct place_names *names, uint64_t address, char text[PLACE_NAMES_BYTES])
{
    text[0] = 0;
    for (size_t i = 0; names && i < names->directory.count; i++) {
        const struct region_entry *entry = &names->directory.entries[i];
        const struct mcomp_region_info *region = &entry->info;
        if (entry->state != REGION_IN_USE || address < region->address || address - region->address >= region->bytes)
            continue;
        size_t used = strlen(text_reveal(text, PLACE_NAMES_BYTES / 2, NAME_SHOWN(region->name)));
        uint64_t offset = address - region->address;
        if (!describe_structure_offset(names, region, offset, text + used, PLACE_NAMES_BYTES - used) && offset > 0)
            snprintf(text + used, PLACE_NAMES_BYTES - used, "+0x%" PRIx64, offset);
        break;
    }
    return text;
}
