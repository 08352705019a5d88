/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/long_value/long_value_scan.h"

#include <stdlib.h>

#include "server/structures/long_value/long_value.h"
#include "server/structures/long_value/long_value_refs.h"

#define SCAN_BYTES (48u << 10) /* A scan stops after this many bytes of entries, */
#define SCAN_RUNS 4096u        /* or after this many runs of slots. */

/** An entry with its sort key. */
struct listed {
    uint64_t order; /* The slot, followed by the low half of the hash. */
    struct dict_entry entry;
};

struct scanning {
    const struct executor *with;
    const struct dictionary *at;
    uint64_t now_ms;
    bool only_keys;
    dict_visit_entry *visit;
    void *arg;
    struct err *err;
    struct dictionary_run run;
    struct listed *listed; /* Entries of the current run, in the arena. */
    uint32_t count;
    uint64_t from;         /* Sort key of the next entry to visit. */
    uint64_t bytes;        /* Total size of the entries visited. */
};

static void list_one(void *arg, uint64_t hash, const struct dict_entry *entry)
{
    struct scanning *scanning = arg;
    uint32_t slot = dict_slot(&scanning->run.dict, hash);
    uint64_t order = (uint64_t)slot << 32 | (uint32_t)hash;
    if (slot >= scanning->run.slot && slot < scanning->run.until && order >= scanning->from && scanning->count < DICT_BLOCK_ENTRIES_MAX)
        scanning->listed[scanning->count++] = (struct listed){order, *entry};
}

static int by_order(const void *a, const void *b)
{
    uint64_t one = ((const struct listed *)a)->order, other = ((const struct listed *)b)->order;
    return one < other ? -1 : one > other;
}

static enum segment_outcome fail(const struct scanning *scanning, enum mcomp_status code, const char *text)
{
    (void)err_set(scanning->err, code, "%s", text);
    return SEGMENT_UNDONE;
}

static enum segment_outcome tell_one(struct scanning *scanning, const struct dict_entry *entry)
{
    struct dictionary_value value = {.entry = *entry};
    bool found = true;
    if (dict_is_long(&entry->value) && !scanning->only_keys) {
        enum segment_outcome outcome = long_value_fetch(scanning->with, scanning->at, entry->key, entry->key_bytes, &value, &found, scanning->err);
        if (outcome != SEGMENT_DONE || !found)
            return outcome;
        if (value.entry.value.data == value.bytes) { /* The entry now has a short value, which must be copied into the arena. */
            uint8_t *copy = arena_alloc(scanning->with->arena, value.entry.value.bytes + 1);
            if (!copy)
                return fail(scanning, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
            value.entry.value.data = memcpy(copy, value.bytes, value.entry.value.bytes);
        }
        value.entry.key = entry->key;
        value.entry.key_bytes = entry->key_bytes;
    }
    scanning->bytes += value.entry.key_bytes + value.entry.value.bytes;
    return scanning->visit(scanning->arg, &value.entry) ? SEGMENT_DONE : fail(scanning, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
}

/** Returns the minimum number of bytes that the entry adds to the reply. */
static uint64_t bytes_of(const struct scanning *scanning, const struct dict_entry *entry)
{
    return entry->key_bytes + (dict_is_long(&entry->value) && !scanning->only_keys ? long_value_of(&entry->value).bytes : entry->value.bytes);
}

/** Visits the entries of the current run and advances the cursor. Returns false if the reply is full or an error occurred. */
static bool tell_run(struct scanning *scanning, enum segment_outcome *outcome)
{
    uint64_t most = long_value_most(scanning->with->node);
    if (scanning->count > 1)
        qsort(scanning->listed, scanning->count, sizeof *scanning->listed, by_order);
    for (uint32_t i = 0; i < scanning->count; i++) {
        const struct listed *one = &scanning->listed[i];
        bool is_next = i == 0 || one->order != one[-1].order; /* The cursor cannot separate entries with equal sort keys. */
        if (is_next && scanning->bytes > 0 && (scanning->bytes >= SCAN_BYTES || scanning->bytes + bytes_of(scanning, &one->entry) > most)) {
            scanning->from = one->order;
            return false;
        }
        *outcome = tell_one(scanning, &one->entry);
        if (*outcome != SEGMENT_DONE)
            return false;
    }
    scanning->from = (uint64_t)scanning->run.until << 32;
    return true;
}

static enum segment_outcome read_run(struct scanning *scanning)
{
    enum segment_outcome outcome = dictionary_read_run(scanning->with, scanning->at, &scanning->run, scanning->err);
    scanning->count = 0;
    if (outcome != SEGMENT_DONE || !scanning->run.block)
        return outcome;
    scanning->listed = arena_alloc(scanning->with->arena, DICT_BLOCK_ENTRIES_MAX * sizeof *scanning->listed);
    if (!scanning->listed)
        return fail(scanning, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    if (dict_each(&scanning->run.dict, scanning->run.block, scanning->now_ms, list_one, scanning) != DICT_DONE)
        return fail(scanning, MCOMP_DATA_LOSS, "a block is damaged: a program wrote over it");
    return outcome;
}

enum segment_outcome long_scan(const struct executor *with, const struct dictionary *at, uint64_t now_ms, uint64_t *from, bool only_keys,
                               dict_visit_entry *visit, void *arg, struct err *err)
{
    struct scanning scanning = {.with = with, .at = at, .now_ms = now_ms, .only_keys = only_keys, .visit = visit, .arg = arg, .err = err,
                                .from = *from << 32 | *from >> 32};
    enum segment_outcome outcome = dictionary_read(with, at, &scanning.run.dict, err);
    uint32_t slots = scanning.run.dict.slots;
    bool has_room = true;
    for (unsigned runs = 0; outcome == SEGMENT_DONE && has_room && runs < SCAN_RUNS && scanning.bytes < SCAN_BYTES && scanning.from >> 32 < slots; runs++) {
        scanning.run.slot = (uint32_t)(scanning.from >> 32);
        outcome = read_run(&scanning);
        has_room = outcome == SEGMENT_DONE && tell_run(&scanning, &outcome);
    }
    *from = scanning.from >> 32 < slots ? scanning.from << 32 | scanning.from >> 32 : 0;
    return outcome;
}
