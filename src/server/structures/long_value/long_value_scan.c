/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/long_value/long_value_scan.h"

#include <stdlib.h>

#include "server/structures/long_value/long_value.h"
#include "server/structures/long_value/long_value_refs.h"

#define SCAN_BYTES (48u << 10) /* A scan stops after this many bytes of entries. */
#define SCAN_RUNS 4096u        /* Maximum runs of hash table slots that one scan visits. */

/** An entry with its sort key. */
struct sorted_entry {
    uint64_t order; /* From dict_scan_position(). */
    struct dict_entry entry;
};

struct scan_state {
    const struct executor *executor;
    const struct structure_ref *structure;
    uint64_t now_ms;
    const struct dict_scan_options *options;
    dict_visit_entry *visit;
    void *arg;
    struct err *err;
    struct dictionary_run run;
    struct sorted_entry *listed; /* Entries of the current run, in the arena. */
    uint32_t count;
    uint64_t from;        /* Sort key of the next entry to visit. */
    uint64_t bytes;       /* Total size of the entries visited. */
    uint64_t block_bytes; /* Total size of the blocks read. */
};

static void collect_entry(void *arg, uint64_t hash, const struct dict_entry *entry)
{
    struct scan_state *scan = arg;
    uint32_t slot = dict_slot(&scan->run.dict, hash);
    uint64_t order = dict_scan_position(&scan->run.dict, hash);
    if (slot >= scan->run.slot && slot < scan->run.until && order >= scan->from &&
        scan->count < DICT_BLOCK_ENTRIES_MAX &&
        dict_entry_has_prefix(entry, scan->options->prefix, scan->options->prefix_bytes))
        scan->listed[scan->count++] = (struct sorted_entry){order, *entry};
}

static int compare_order(const void *a, const void *b)
{
    uint64_t one = ((const struct sorted_entry *)a)->order, other = ((const struct sorted_entry *)b)->order;
    return one < other ? -1 : one > other;
}

static enum segment_outcome fail(const struct scan_state *scan, enum mcomp_status code, const char *text)
{
    (void)err_set(scan->err, code, "%s", text);
    return SEGMENT_UNDONE;
}

static enum segment_outcome visit_entry(struct scan_state *scan, const struct dict_entry *entry)
{
    struct dictionary_value value = {.entry = *entry};
    bool found = true;
    if (dict_value_is_long(&entry->value) && !scan->options->only_keys) {
        enum segment_outcome outcome =
            long_value_fetch(scan->executor, scan->structure, entry->key, entry->key_bytes, &value, &found, scan->err);
        if (outcome != SEGMENT_DONE || !found)
            return outcome;
        /* The entry now has a short value, which must be copied into the arena. */
        if (value.entry.value.data == value.bytes) {
            uint8_t *copy = arena_alloc(scan->executor->arena, value.entry.value.bytes + 1);
            if (!copy)
                return fail(scan, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
            value.entry.value.data = memcpy(copy, value.bytes, value.entry.value.bytes);
        }
        value.entry.key = entry->key;
        value.entry.key_bytes = entry->key_bytes;
    }
    scan->bytes += value.entry.key_bytes + value.entry.value.bytes;
    return scan->visit(scan->arg, &value.entry) ? SEGMENT_DONE
                                                : fail(scan, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
}

/** Returns the minimum number of bytes that the entry adds to the reply. */
static uint64_t reply_bytes(const struct scan_state *scan, const struct dict_entry *entry)
{
    return entry->key_bytes + (dict_value_is_long(&entry->value) && !scan->options->only_keys
                                   ? long_value_ref(&entry->value).bytes
                                   : entry->value.bytes);
}

/** Visits the entries of the current run and advances the cursor. Returns false if the reply is full or an error
 *  occurred. */
static bool visit_run(struct scan_state *scan, enum segment_outcome *outcome)
{
    uint64_t most = long_value_max_bytes(scan->executor->node);
    if (scan->count > 1)
        qsort(scan->listed, scan->count, sizeof *scan->listed, compare_order);
    for (uint32_t i = 0; i < scan->count; i++) {
        const struct sorted_entry *one = &scan->listed[i];
        /* The cursor cannot separate entries with equal sort keys. */
        bool is_next = i == 0 || one->order != one[-1].order;
        if (is_next && scan->bytes > 0 &&
            (scan->bytes >= SCAN_BYTES || scan->bytes + reply_bytes(scan, &one->entry) > most)) {
            scan->from = one->order;
            return false;
        }
        *outcome = visit_entry(scan, &one->entry);
        if (*outcome != SEGMENT_DONE)
            return false;
    }
    scan->from = dict_position_of_slot(&scan->run.dict, scan->run.until);
    return true;
}

static enum segment_outcome read_run(struct scan_state *scan)
{
    enum segment_outcome outcome = dictionary_read_run(scan->executor, scan->structure, &scan->run, scan->err);
    scan->count = 0;
    if (outcome != SEGMENT_DONE || !scan->run.block)
        return outcome;
    scan->block_bytes += scan->run.block_bytes;
    if (!scan->listed)
        scan->listed = arena_alloc(scan->executor->arena, DICT_BLOCK_ENTRIES_MAX * sizeof *scan->listed);
    if (!scan->listed)
        return fail(scan, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    if (dict_for_each(&scan->run.dict, scan->run.block, scan->now_ms, collect_entry, scan) != DICT_DONE)
        return fail(scan, MCOMP_DATA_LOSS, "a block is damaged: a program wrote over it");
    return outcome;
}

enum segment_outcome long_value_scan(const struct executor *executor, const struct structure_ref *structure,
                                     uint64_t now_ms, uint64_t *from, const struct dict_scan_options *options,
                                     dict_visit_entry *visit, void *arg, struct err *err)
{
    struct scan_state scan = {.executor = executor,
                              .structure = structure,
                              .now_ms = now_ms,
                              .options = options,
                              .visit = visit,
                              .arg = arg,
                              .err = err,
                              .from = dict_swap_cursor(*from)};
    enum segment_outcome outcome = dictionary_read_header(executor, structure, &scan.run.dict, err);
    uint64_t end = dict_position_of_slot(&scan.run.dict, scan.run.dict.slots);
    bool has_room = true;
    for (unsigned runs = 0;
         outcome == SEGMENT_DONE && has_room && runs < SCAN_RUNS && scan.bytes < SCAN_BYTES && scan.from < end;
         runs++) {
        scan.run.slot = (uint32_t)dict_slot_of_position(&scan.run.dict, scan.from);
        outcome = read_run(&scan);
        has_room = outcome == SEGMENT_DONE && visit_run(&scan, &outcome) && scan.block_bytes < DICT_SCAN_BLOCK_BYTES;
    }
    *from = scan.from < end ? dict_swap_cursor(scan.from) : 0;
    return outcome;
}
