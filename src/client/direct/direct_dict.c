/* SPDX-License-Identifier: Apache-2.0 */
#include "client/direct/direct_dict.h"

#include <string.h>

#include "core/structures/reader.h"

#define TRIES 20u /* Attempts under concurrent writes. Together they cost a tenth of a request to the server. */

enum get_outcome { GET_DONE, GET_RETRY, GET_USE_SERVER };

/** Copies the entry's value, which may change during the copy. */
static enum get_outcome copy_value(const struct dict_entry *found, struct direct_entry *entry)
{
    const struct dict_value *value = &found->value;
    /* Expiry and long values need the server. */
    if (found->expiry_ms || value->type >= DICT_LIMIT || value->bytes > sizeof entry->bytes)
        return GET_USE_SERVER;
    memcpy(entry->bytes, value->data, value->bytes);
    entry->value =
        (struct wire_value){.type = (enum wire_value_type)value->type, .data = entry->bytes, .bytes = value->bytes};
    if (value->type == DICT_INTEGER)
        memcpy(&entry->value.integer, entry->bytes, sizeof entry->value.integer);
    if (value->type == DICT_REAL)
        memcpy(&entry->value.real, entry->bytes, sizeof entry->value.real);
    if (value->type == DICT_INTEGER || value->type == DICT_REAL)
        entry->value.bytes = 0;
    return GET_DONE;
}

/** State of a structure_source that reads the region in the mapped segment. */
struct mapped_source {
    const struct reader *reader;
    struct reader_view *seen;
    uint64_t offset; /* Start of the region in the segment. */
};

static inline const uint8_t *read_mapped(void *self, uint64_t offset, uint32_t length, uint8_t *buffer UNUSED)
{
    const struct mapped_source *source = self;
    return reader_view_range(source->reader, source->seen, source->offset + offset, length);
}

/** Makes one optimistic attempt to read the key. It fails if one of the ranges crosses a stripe boundary. */
static enum get_outcome try_get(const struct reader *reader, uint64_t offset, const struct wire_part *part,
                                const void *key, uint32_t key_bytes, struct direct_entry *entry)
{
    struct reader_view view;
    struct dict_entry found;
    struct dict dict;
    struct err err;
    uint8_t head[DICT_HEADER_BYTES];
    if (!reader_view_begin(reader, &view))
        return GET_USE_SERVER;
    const uint8_t *bytes = reader_view_range(reader, &view, offset, sizeof head);
    if (!bytes)
        return GET_RETRY;
    memcpy(head, bytes, sizeof head);
    if (!reader_view_is_valid(reader, &view))
        return GET_RETRY;
    if (dict_parse_header(head, part->length, &dict, &err) != MCOMP_OK || dict.id != part->id || dict.cache ||
        dict_kind(&dict) != DICTIONARY_PLAIN)
        return GET_USE_SERVER; /* The server must see all reads of a cache, to choose which entries to evict. */
    uint64_t hash = dict_hash(&dict, key, key_bytes);
    struct mapped_source source = {reader, &view, offset};
    uint32_t block;
    bytes = structure_map_block((struct structure_source){read_mapped, &source}, &dict, hash, &block);
    if (!bytes)
        return GET_RETRY;
    enum dict_status status = dict_get(bytes, dict.generation, hash, key, key_bytes, 0, &found);
    enum get_outcome outcome = status == DICT_DONE      ? copy_value(&found, entry)
                               : status == DICT_REFUSED ? GET_DONE
                                                        : GET_USE_SERVER;
    entry->found = status == DICT_DONE;
    return reader_view_is_valid(reader, &view) ? outcome : GET_RETRY;
}

bool direct_dict_get(const struct mcomp *grid, const struct wire_part *part, const void *key, size_t key_bytes,
                     struct direct_entry *entry)
{
    if (!grid->local || part->length < DICT_HEADER_BYTES || part->address >= grid->bytes ||
        key_bytes - 1 >= DICT_KEY_BYTES_MAX)
        return false;
    struct reader *reader =
        atomic_load_explicit(&grid->reader[split_node(&grid->segment, part->address)], memory_order_acquire);
    uint64_t offset = part->address - reader->first;
    if (reader == &reader_none || offset >= grid->segment.bytes || part->length > grid->segment.bytes - offset)
        return false;
    enum get_outcome outcome = try_get(reader, offset, part, key, (uint32_t)key_bytes, entry);
    for (uint32_t i = 1; outcome == GET_RETRY && i < TRIES && reader_revalidate(reader); i++)
        outcome = try_get(reader, offset, part, key, (uint32_t)key_bytes, entry);
    return outcome == GET_DONE;
}
