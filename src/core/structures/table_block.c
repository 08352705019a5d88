/* SPDX-License-Identifier: Apache-2.0 */
#include "core/structures/table_block.h"

#include "core/structures/dict_block.h"

#define LOOKAHEAD_ENTRIES 8u

static_assert(offsetof(struct entry_header, version) + TABLE_TIME_BYTES == DICT_ENTRY_HEADER_BYTES);

uint32_t table_entry_space(uint32_t key_bytes, uint32_t value_bytes)
{
    return entry_units(key_bytes + value_bytes) * UNIT;
}

bool table_block_open(struct table_block *block, const uint8_t *bytes)
{
    struct block_header header;
    /* With this bound, additions cannot exceed the maximum count of entries. */
    if (!block_header_load(bytes, &header) || header.entries > (header.end - UNITS_BEGIN) / 2)
        return false;
    *block = (struct table_block){.bytes = bytes, .free_bytes = (UNITS_END - header.end) * UNIT};
    memcpy(block->header, &header, sizeof header);
    return true;
}

static struct table_link *find_link(const struct table_block *block, uint32_t at)
{
    struct table_link *link = block->links;
    while (link && link->at != at)
        link = link->next;
    return link;
}

static uint16_t get_link(const struct table_block *block, uint32_t at)
{
    const struct table_link *link = find_link(block, at);
    return link ? link->value : load_link(block->bytes, at);
}

static void set_link(struct table_block *block, uint32_t at, uint16_t value, struct table_link *spare)
{
    struct table_link *link = find_link(block, at);
    if (link) {
        link->value = value;
        return;
    }
    *spare = (struct table_link){block->links, (uint16_t)at, value};
    block->links = spare;
}

uint32_t table_block_add(struct table_block *block, uint64_t hash, struct table_id key, uint32_t value_bytes,
                         uint8_t *entry, struct table_link *link)
{
    struct block_header header;
    memcpy(&header, block->header, sizeof header);
    const uint16_t at = header.end;
    const struct entry_header added = {.next = get_link(block, chain_offset(hash)),
                                       .units = (uint16_t)entry_units(key.bytes + value_bytes),
                                       .key_bytes = (uint16_t)key.bytes,
                                       .value_bytes = (uint16_t)value_bytes,
                                       .end = (uint64_t)DICT_DATA << ENTRY_TYPE_SHIFT,
                                       .version = 1};
    MC_ASSERT(at + added.units <= UNITS_END);
    memcpy(mempcpy(entry, &added, sizeof added), key.data, key.bytes);
    set_link(block, chain_offset(hash), at, link);
    header.end = (uint16_t)(at + added.units);
    header.entries++;
    memcpy(block->header, &header, sizeof header);
    return at * UNIT;
}

bool table_block_remove(struct table_block *block, uint64_t hash, const uint8_t *key, struct table_link *link)
{
    struct block_header header;
    struct entry_header entry;
    memcpy(&header, block->header, sizeof header);
    uint32_t from = chain_offset(hash);
    for (uint32_t left = header.entries; left > 0; left--) {
        uint32_t at = get_link(block, from);
        if (!entry_header_load(block->bytes, &header, at, &entry))
            return false;
        if (entry_key(block->bytes, at) != key) {
            from = at * UNIT;
            continue;
        }
        set_link(block, from, get_link(block, at * UNIT), link);
        header.dead = (uint16_t)(header.dead + entry.units);
        header.entries--;
        memcpy(block->header, &header, sizeof header);
        return block_header_is_valid(&header);
    }
    return false;
}

/** The entries that table_block_list() has found so far. */
struct listing {
    const uint8_t *block;
    struct block_header header;
    uint32_t min_bytes;
    const uint8_t **values;
    uint16_t *key_bytes;
    int count;
};

static ALWAYS_INLINE bool list_entry(struct listing *list, uint32_t at, struct entry_header *entry)
{
    if (list->count == list->header.entries || !entry_header_load(list->block, &list->header, at, entry) ||
        entry->value_bytes < list->min_bytes)
        return false;
    list->key_bytes[list->count] = entry->key_bytes;
    list->values[list->count++] = entry_key(list->block, at) + entry->key_bytes;
    return true;
}

int table_block_list(const struct table_format *format, const uint8_t *block, uint32_t min_bytes,
                     const uint8_t *values[DICT_BLOCK_ENTRIES_MAX], uint16_t key_bytes[DICT_BLOCK_ENTRIES_MAX])
{
    struct listing list = {.block = block, .min_bytes = min_bytes, .values = values, .key_bytes = key_bytes};
    struct entry_header entry;
    if (!block_header_load(block, &list.header))
        return -1;
    uint32_t row_bytes = table_row_bytes(format), units = entry_units(TABLE_INTEGER_BYTES + row_bytes);
    /* Entries of one length without gaps are found without reading them. */
    if (format->id_type != TABLE_TEXT && row_bytes <= TABLE_SEGMENT_BYTES && list.header.dead == 0) {
        if (list.header.end != UNITS_BEGIN + list.header.entries * units)
            return -1;
        for (uint32_t i = 0; i < list.header.entries; i++) {
            values[i] = entry_key(block, UNITS_BEGIN + i * units) + TABLE_INTEGER_BYTES;
            key_bytes[i] = TABLE_INTEGER_BYTES;
        }
        return list.header.entries;
    }
    for (uint32_t at = UNITS_BEGIN; list.header.dead == 0 && at < list.header.end; at += entry.units) {
        if (!list_entry(&list, at, &entry))
            return -1;
        __builtin_prefetch(block + (at + LOOKAHEAD_ENTRIES * entry.units) % UNITS_END * UNIT);
    }
    /* Only the chains tell which entries were removed. */
    for (uint32_t chain = 0; list.header.dead > 0 && (chain = next_used_chain(block, chain)) < CHAINS; chain++)
        for (uint32_t at = load_link(block, chain_offset(chain)); at != 0; at = entry.next)
            if (!list_entry(&list, at, &entry))
                return -1;
    return list.count == list.header.entries ? list.count : -1;
}
