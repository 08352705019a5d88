/* SPDX-License-Identifier: Apache-2.0 */
#include "core/structures/event_log.h"

#include <stdatomic.h>
#include <string.h>

#include "base/minmax.h"

/** Each entry starts with a header that packs its time in ms, its type and its length. */
#define HEAD_BYTES 8u
#define TYPE_SHIFT 16u
#define TIME_SHIFT 19u
#define NUMBER_MAX (UINT64_MAX >> 1) /* Entry numbers above this indicate a damaged block. */
_Static_assert(EVENTS_VALUE_BYTES_MAX < 1u << TYPE_SHIFT && DICT_JSON < 1u << (TIME_SHIFT - TYPE_SHIFT), "format");
_Static_assert(sizeof(struct events_block_header) + HEAD_BYTES + EVENTS_VALUE_BYTES_MAX <= DICT_BLOCK_BYTES,
               "each entry fits into a block");

/** Copies bytes that will be validated before use. Keeps the compiler from reloading them from the block, which may
 *  change. */
static void load_once(void *to, const uint8_t *from, size_t bytes)
{
    memcpy(to, from, bytes);
    atomic_signal_fence(memory_order_seq_cst);
}

bool events_parse_header(const uint8_t header[DICT_BLOCK_HEADER_BYTES], struct events_block_header *block)
{
    load_once(block, header, sizeof *block);
    if (block->first == 0 && block->entries == 0 && block->end == 0)
        *block = (struct events_block_header){.first = 1, .end = sizeof *block, .is_closed = block->is_closed};
    return block->first >= 1 && block->first <= NUMBER_MAX && block->end >= sizeof *block &&
           block->end <= DICT_BLOCK_BYTES && block->entries <= (block->end - sizeof *block) / HEAD_BYTES;
}

/* ---- appending ---- */

enum dict_status events_append(const uint8_t *block, const struct dict_value *value, uint64_t now_ms,
                               struct events_change *change)
{
    struct events_block_header *header = &change->block;
    if (!events_parse_header(block, header))
        return DICT_DAMAGED;
    if (header->is_closed)
        return DICT_REFUSED;
    if (HEAD_BYTES + value->bytes > DICT_BLOCK_BYTES - header->end)
        return DICT_NO_SPACE;
    change->entry = now_ms << TIME_SHIFT | (uint64_t)value->type << TYPE_SHIFT | value->bytes;
    change->number = header->first + header->entries;
    change->store[0] = (struct dict_block_write){0, sizeof *header, header};
    change->store[1] = (struct dict_block_write){header->end, HEAD_BYTES, &change->entry};
    change->store[2] = (struct dict_block_write){header->end + HEAD_BYTES, value->bytes, value->data};
    header->entries++;
    header->end += HEAD_BYTES + value->bytes;
    return DICT_DONE;
}

struct events_ring events_next_block(const struct dict *dict)
{
    uint32_t next = dict->current + 1;
    if (next < dict->used)
        return (struct events_ring){next, dict->used};
    return next < dict->blocks ? (struct events_ring){next, next + 1} : (struct events_ring){0, dict->used};
}

enum dict_status events_advance(const uint8_t *full, struct events_block_header *closed,
                                struct events_block_header *opened)
{
    if (!events_parse_header(full, closed))
        return DICT_DAMAGED;
    if (closed->is_closed || closed->entries == 0)
        return DICT_REFUSED;
    closed->is_closed = 1;
    *opened = (struct events_block_header){.first = closed->first + closed->entries, .end = sizeof *opened};
    return DICT_DONE;
}

/* ---- reading ---- */

uint64_t events_first_entry_ms(const uint8_t block[EVENTS_TIME_BYTES])
{
    uint64_t entry;
    memcpy(&entry, block + sizeof(struct events_block_header), sizeof entry);
    return entry >> TIME_SHIFT;
}
_Static_assert(sizeof(struct events_block_header) + HEAD_BYTES == EVENTS_TIME_BYTES, "format");

uint32_t events_find_block(const struct dict *dict, uint64_t number, dict_header_reader *read_header, void *arg)
{
    /* Binary search by age, where 0 is the oldest block. Blocks from `high` on start after `number`. */
    uint32_t low = 0, high = dict->used;
    while (high - low > 1) {
        uint32_t middle = low + (high - low) / 2;
        uint8_t header[DICT_BLOCK_HEADER_BYTES];
        struct events_block_header block;
        if (!read_header(arg, (uint32_t)(((uint64_t)dict->current + 1 + middle) % dict->used), header))
            return DICT_NO_BLOCK;
        if (events_parse_header(header, &block) && block.first <= number)
            low = middle;
        else
            high = middle;
    }
    return (uint32_t)(((uint64_t)dict->current + 1 + low) % dict->used);
}

/** Returns the length of the entry at this offset, or 0 if there is no valid entry. */
static uint32_t entry_bytes(const uint8_t *block, uint32_t at, uint32_t end)
{
    uint64_t entry;
    if (end - at < HEAD_BYTES)
        return 0;
    load_once(&entry, block + at, sizeof entry);
    uint32_t bytes = HEAD_BYTES + (uint32_t)(entry & ((1u << TYPE_SHIFT) - 1));
    return bytes <= end - at ? bytes : 0;
}

bool events_select(const uint8_t *block, uint64_t number, uint32_t entries, uint32_t bytes, struct events_range *run)
{
    struct events_block_header header;
    if (!events_parse_header(block, &header))
        return false;
    uint32_t at = sizeof header, length;
    uint64_t skipped = number > header.first ? number - header.first : 0;
    skipped = MIN(skipped, header.entries);
    for (uint64_t i = 0; i < skipped; i++, at += length)
        if (!(length = entry_bytes(block, at, header.end)))
            return false;
    *run = (struct events_range){.number = header.first + skipped, .at = at, .end = at};
    uint64_t left = header.entries - skipped;
    for (left = MIN(left, entries); left > 0; left--, run->entries++, run->end += length) {
        if (!(length = entry_bytes(block, run->end, header.end)))
            return false;
        if (run->entries > 0 && run->end + length - at > bytes)
            break;
    }
    return true;
}

const uint8_t *events_parse_entry(const uint8_t *at, const uint8_t *end, struct event *event)
{
    uint64_t entry;
    if ((size_t)(end - at) < HEAD_BYTES)
        return NULL;
    memcpy(&entry, at, sizeof entry);
    uint32_t type = (uint32_t)(entry >> TYPE_SHIFT) & ((1u << (TIME_SHIFT - TYPE_SHIFT)) - 1);
    uint32_t bytes = (uint32_t)(entry & ((1u << TYPE_SHIFT) - 1));
    *event = (struct event){entry >> TIME_SHIFT, {(enum dict_type)type, bytes, at + HEAD_BYTES}};
    bool is_number = type == DICT_INTEGER || type == DICT_REAL;
    bool is_valid = type >= DICT_DATA && type <= DICT_JSON && bytes <= (size_t)(end - at) - HEAD_BYTES &&
                    (!is_number || bytes == DICT_NUMBER_BYTES);
    return is_valid ? at + HEAD_BYTES + bytes : NULL;
}
