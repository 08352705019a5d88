/* SPDX-License-Identifier: Apache-2.0 */
/* Making room in a full block of a dictionary. */
#include <stdlib.h>

#include "base/le.h"
#include "core/structures/dict.h"
#include "core/structures/dict_block.h"
#include "core/structures/dict_long.h"
#include "core/structures/dict_reads.h"

#define UNITS_ALL (UNITS_END - UNITS_BEGIN)
#define UNITS_FULL (UNITS_ALL / 8 * 7) /* a block that is written anew has an eighth free, or the next would be due soon */

#define UNITS_LONG (DICT_PIECE_BYTES / 2 / UNIT) /* from here on, entries are long */

#define OTHERS 8u /* blocks that are looked at to find one with room */

/* The entries that a block will have. */
struct list {
    const uint8_t *block;
    struct dict_listed *listed;
    struct block_head head;
    uint32_t count, units;
};

/* The bytes of an entry that was checked. */
static struct entry_head entry_at(const uint8_t *block, uint32_t at)
{
    struct entry_head entry;
    memcpy(&entry, block + at * UNIT, sizeof entry);
    return entry;
}

/* What has this version leaves the block. */
static void leave(struct list *list, uint64_t version)
{
    list->head.removed = version > list->head.removed ? version : list->head.removed;
}

static uint64_t hash_of(const struct dict *dict, const uint8_t *block, uint32_t at, const struct entry_head *entry)
{
    struct dict_piece piece;
    if (!entry_is_piece(entry))
        return dict_hash(dict, entry_key(block, at), entry->key_bytes);
    memcpy(&piece, entry_key(block, at), sizeof piece);
    return dict_piece_hash(dict, &piece);
}

static int compare_ids(const void *a, const void *b)
{
    uint64_t one = *(const uint64_t *)a, other = *(const uint64_t *)b;
    return one < other ? -1 : one > other;
}

/* Is it a piece of a value that no entry has any more? */
static bool is_gone(const struct dict_full *full, const uint8_t *block, uint32_t at, const struct entry_head *entry)
{
    uint64_t id;
    if (full->gone_count == 0 || !entry_is_piece(entry))
        return false;
    memcpy(&id, entry_key(block, at) + offsetof(struct dict_piece, id), sizeof id);
    return bsearch(&id, full->gone, full->gone_count, sizeof id, compare_ids);
}

/* All that are needed and have not expired. False: the block is damaged. */
static bool list_make(struct list *list, const struct dict *dict, const struct dict_full *full, const uint8_t *block, struct dict_listed *listed,
                      uint64_t now_ms)
{
    const struct dict_reads *reads = block == full->from_block ? full->reads : NULL;
    *list = (struct list){.block = block, .listed = listed};
    if (!block_head_get(block, &list->head))
        return false;
    uint32_t left = list->head.entries;
    for (uint32_t chain = 0; chain < CHAINS; chain++) {
        struct entry_head entry;
        for (uint32_t at = unit_get(block, chain_at(chain)); at != 0; at = entry.next) {
            if (left-- == 0 || !entry_get(block, &list->head, at, &entry))
                return false;
            if (entry_has_expired(&entry, now_ms) || is_gone(full, block, at, &entry)) {
                leave(list, entry.version);
                continue;
            }
            uint32_t units = units_for((uint32_t)entry.key_bytes + entry.value_bytes);
            list->listed[list->count++] = (struct dict_listed){hash_of(dict, block, at, &entry), entry.version, (uint16_t)at, (uint16_t)units,
                                                               reads && dict_reads_has(reads, at * UNIT)};
            list->units += units;
        }
    }
    return left == 0 && list->units <= UNITS_ALL;
}

/* Entries that are to come count as if they were there, so that their slots may move. Returns their units. */
static uint32_t list_plan(struct list *list, const struct dict_full *full, bool cache)
{
    uint32_t units = 0;
    for (uint32_t i = 0; i < full->planned_count; i++) {
        const struct dict_planned *planned = &full->planned[i];
        uint32_t more = planned->bytes / UNIT;
        units += more;
        if (!cache) /* which drops other entries instead */
            list->listed[list->count++] = (struct dict_listed){.hash = planned->hash, .units = (uint16_t)more};
    }
    list->units += cache ? 0 : units;
    return units;
}

/* Entries of a list that a block gets. reads: NULL, or to be told which of them were read. */
static void put(uint8_t *block, struct block_head *head, const struct list *from, uint32_t begin, uint32_t end, struct dict_reads *reads)
{
    for (uint32_t i = begin; i < end; i++) {
        const struct dict_listed *one = &from->listed[i];
        if (!one->at)
            continue;
        struct entry_head entry = entry_at(from->block, one->at);
        uint32_t link = chain_at(one->hash), bytes = (uint32_t)entry.key_bytes + entry.value_bytes;
        entry.next = unit_get(block, link);
        entry.units = one->units;
        memcpy(block + link, &head->end, sizeof head->end);
        memcpy(block + head->end * UNIT, &entry, sizeof entry);
        memcpy(block + head->end * UNIT + sizeof entry, entry_key(from->block, one->at), bytes);
        if (reads && one->was_read)
            dict_reads_set(reads, head->end * UNIT);
        head->end = (uint16_t)(head->end + one->units);
        head->entries++;
        head->pieces = (uint16_t)(head->pieces + entry_is_piece(&entry));
    }
}

/* Write a block anew, with the entries of one list, and those of another from `begin` on. reads: of the first ones. Returns its bytes. */
static uint32_t write_block(uint8_t *block, const struct list *own, uint32_t own_count, const struct list *more, uint32_t begin, struct dict_reads *reads)
{
    struct block_head head = {.removed = own->head.removed, .end = UNITS_BEGIN, .dropped = own->head.dropped};
    memset(block, 0, DICT_BLOCK_BYTES);
    put(block, &head, own, 0, own_count, reads);
    if (more) {
        head.removed = more->head.removed > head.removed ? more->head.removed : head.removed;
        put(block, &head, more, begin, more->count, NULL);
    }
    memcpy(block, &head, sizeof head);
    return head.end * UNIT;
}

static int by_number(uint64_t a, uint64_t b)
{
    return a < b ? -1 : a > b;
}

static int by_slot(const void *a, const void *b)
{
    return by_number(((const struct dict_listed *)a)->hash, ((const struct dict_listed *)b)->hash);
}

static int oldest_first(const void *a, const void *b)
{
    return by_number(((const struct dict_listed *)a)->version, ((const struct dict_listed *)b)->version);
}

/* Is it a piece of a value that is being stored? */
static bool is_held(const struct dict_full *full, const uint8_t *block, uint32_t at)
{
    struct dict_piece piece;
    const struct entry_head entry = entry_at(block, at);
    if (!full->is_held || !entry_is_piece(&entry))
        return false;
    memcpy(&piece, entry_key(block, at), sizeof piece);
    return full->is_held(piece.id);
}

static void drop(struct list *list, struct dict_listed *one, struct dict_room *room)
{
    const struct entry_head entry = entry_at(list->block, one->at);
    list->units -= one->units;
    leave(list, one->version);
    if (entry_is_piece(&entry))
        memcpy(&room->needed[room->needed_count++], entry_key(list->block, one->at), sizeof *room->needed);
    else
        list->head.dropped++;
    one->at = 0;
}

/* Of a cache: drop entries until the others have so many units. This is SIEVE: a hand goes from the oldest entry to the newest, again and again, and drops
 * those that were not read since it last came by. The next call goes on where this one ends. Returns the version of the last entry that it has looked at. */
static uint64_t sweep(struct list *list, const struct dict_full *full, uint64_t swept, uint32_t units, struct dict_room *room)
{
    qsort(list->listed, list->count, sizeof *list->listed, oldest_first);
    uint32_t hand = 0, looks = 2 * list->count; /* then only pieces are left that are held */
    while (hand < list->count && list->listed[hand].version <= swept)
        hand++;
    while (list->units > units && looks-- > 0) {
        struct dict_listed *one = &list->listed[hand++ % list->count];
        if (!one->at || is_held(full, list->block, one->at))
            continue;
        if (!one->was_read)
            drop(list, one, room);
        one->was_read = false;
        swept = one->version;
    }
    return swept;
}

/* Which entries, from the returned one on, go to another block, so that both have about as many units: those of the highest slots, and no slot in part. */
static uint32_t divide(const struct dict *dict, struct list *from, const struct list *to)
{
    uint32_t kept = from->count, moved = 0, wanted = from->units > to->units ? (from->units - to->units) / 2 : 0;
    for (uint32_t i = 0; i < from->count; i++) /* the slot becomes the highest part, so that the order is that of slots */
        from->listed[i].hash = (uint64_t)dict_slot(dict, from->listed[i].hash) << 32 | (uint32_t)from->listed[i].hash;
    qsort(from->listed, from->count, sizeof *from->listed, by_slot);
    while (kept > 0 && moved < wanted) {
        uint64_t slot = from->listed[kept - 1].hash >> 32;
        uint32_t begin = kept, units = moved;
        while (begin > 0 && from->listed[begin - 1].hash >> 32 == slot)
            units += from->listed[--begin].units;
        if (begin == 0 || to->units + units > UNITS_ALL || (from->listed[from->count - 1].hash >> 32) - slot >= DICT_MOVED_SLOTS_MAX)
            break;
        kept = begin;
        moved = units;
    }
    return kept;
}

/* The table says where the moved slots are, and those between them that have no entries. */
static void write_table(const struct dict *dict, const struct dict_full *full, uint32_t first, uint32_t last, struct dict_room *room)
{
    room->slot = first;
    room->words = last - first + 1;
    for (uint32_t i = 0; i < room->words; i++) {
        uint32_t word = le32_get(full->table + UINT64_C(4) * (first + i));
        room->word[i] = dict_block_of(dict, first + i, word) == full->from ? full->to + 1 : word;
    }
}

uint32_t dict_other_block(const struct dict *dict, uint32_t from, uint64_t seed, dict_look *look, void *arg)
{
    uint32_t best = DICT_NO_BLOCK, least = UNITS_ALL * UNIT;
    if (dict->used < dict->blocks)
        return dict->used;
    uint64_t first = seed >> 32, step = dict->used > 1 ? 1 + (seed & UINT32_MAX) % (dict->used - 1) : 0; /* never 0 of several, or all would be the same */
    for (uint32_t i = 0; i < OTHERS && !dict->cache; i++) {
        uint8_t head[DICT_BLOCK_HEAD_BYTES];
        struct dict_counts counts;
        uint32_t block = (uint32_t)((first + i * step) % dict->used);
        if (block == from || !look(arg, block, head) || !dict_count(head, &counts) || counts.used_bytes >= least)
            continue;
        best = block;
        least = counts.used_bytes;
    }
    return best;
}

enum dict_says dict_make_room(const struct dict *dict, const struct dict_full *full, uint64_t now_ms, struct dict_room *room)
{
    struct list from, to;
    uint32_t needed = units_for(full->entry_bytes);
    room->from_bytes = room->to_bytes = room->words = room->needed_count = 0;
    uint64_t swept = full->reads ? atomic_load_explicit(&full->reads->swept, memory_order_relaxed) : 0;
    if (!list_make(&from, dict, full, full->from_block, room->listed[0], now_ms))
        return DICT_DAMAGED;
    uint32_t planned = list_plan(&from, full, dict->cache), kept = from.count;
    needed += dict->cache ? planned : 0;
    bool is_full = from.units + needed > UNITS_FULL;
    if (is_full && full->to_block) {
        if (!list_make(&to, dict, full, full->to_block, room->listed[1], now_ms))
            return DICT_DAMAGED;
        kept = divide(dict, &from, &to);
    }
    if (dict->cache && needed > UNITS_FULL)
        return DICT_REFUSED;
    if (is_full && kept == from.count && dict->cache) {
        uint32_t most = needed > UNITS_LONG ? UNITS_ALL : UNITS_FULL; /* to drop a piece of a value costs the whole value */
        if (from.units + needed > most)
            swept = sweep(&from, full, swept, most - needed, room);
        kept = from.count;
    }
    if (kept == from.count && from.units + needed > UNITS_ALL)
        return DICT_REFUSED;
    if (kept < from.count) {
        write_table(dict, full, (uint32_t)(from.listed[kept].hash >> 32), (uint32_t)(from.listed[from.count - 1].hash >> 32), room);
        room->to_bytes = write_block(room->to, &to, to.count, &from, kept, NULL);
    }
    room->reads = (struct dict_reads){.swept = swept};
    room->from_bytes = write_block(room->from, &from, kept, NULL, 0, &room->reads);
    return DICT_DONE;
}
