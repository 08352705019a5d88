/* SPDX-License-Identifier: Apache-2.0 */
/* The file is divided into equal slots, and each entry describes a run of blocks that start in one slot. So the next
 * lap of the ring replaces the entries of the previous one.
 *
 * An entry applies only if it starts at the reader's exact location, which includes the previous block's checksum. A
 * run is skipped only if the file still has its last block, whose checksum depends on all earlier ones. That would not
 * reveal an unsynced block that was rewritten in the middle of a run, so only durable runs count. */
#include "storage/journal/index.h"

#include <stdlib.h>
#include <string.h>

#include "storage/journal/internal.h"

#define SLOTS 4096u
#define SLOT_BYTES_MIN (UINT64_C(64) << 10)

struct entry {
    struct journal_location first; /* the offset is 0 in an unused entry */
    struct journal_run run;
    uint64_t newest_mark_ns; /* latest start of any mark in the run */
    bool in_gap;
    bool crosses_gap; /* a gap starts or ends in the run */
    struct journal_keys keys;
};

struct journal_index {
    journal_key_function *find_keys;
    uint64_t journal_id, slot_bytes;
    uint64_t durable_position; /* the current reader has seen that all earlier records are durable */
    struct entry current;      /* the run that is being read */
    bool is_new[SLOTS];        /* the current reader has added the entry, so it may not be durable */
    struct entry entries[SLOTS];
};
_Static_assert(sizeof(struct journal_index) < 3u << 20, "the size that index.h promises");

struct journal_index *journal_index_create(journal_key_function *find_keys)
{
    struct journal_index *index = calloc(1, sizeof *index);
    if (index)
        index->find_keys = find_keys;
    return index;
}

void journal_index_free(struct journal_index *index)
{
    free(index);
}

static bool is_same_location(const struct journal_location *a, const struct journal_location *b)
{
    return a->offset == b->offset && a->position == b->position && a->previous_checksum == b->previous_checksum;
}

static bool is_durable(const struct journal_index *index, uint64_t slot)
{
    return !index->is_new[slot] || index->entries[slot].run.next.position <= index->durable_position;
}

void journal_set_index(struct journal *journal, struct journal_index *index, const struct journal_keys *keys)
{
    journal->index = index;
    journal->keys = keys;
    journal->until_mark_ns = UINT64_MAX;
    if (!index)
        return;
    uint64_t slot_bytes = journal->bytes / SLOTS < SLOT_BYTES_MIN ? SLOT_BYTES_MIN : journal->bytes / SLOTS + 1;
    bool is_same_file = index->journal_id == journal->info.id && index->slot_bytes == slot_bytes;
    for (uint32_t slot = 0; slot < SLOTS; slot++) {
        if (!is_same_file || !is_durable(index, slot))
            index->entries[slot].first.offset = 0;
        index->is_new[slot] = false;
    }
    index->journal_id = journal->info.id;
    index->slot_bytes = slot_bytes;
    index->durable_position = journal->header.synced_position;
    index->current = (struct entry){0};
}

/* ---- adding ---- */

/** Stores the current run if it ends at `location`, where another block must have been found. */
static void store_current(struct journal_index *index, const struct journal_location *location)
{
    uint64_t slot = index->current.first.offset / index->slot_bytes;
    if (!is_same_location(&index->current.run.next, location))
        return;
    index->entries[slot] = index->current;
    index->is_new[slot] = true;
}

void journal_index_add(struct journal *journal, const struct journal_location *location,
                       const struct journal_block_header *block)
{
    struct journal_index *index = journal->index;
    if (!index)
        return;
    struct entry *entry = &index->current;
    bool in_gap = block->flags & JOURNAL_GAP_BEGIN;
    if (block->durable_position > index->durable_position)
        index->durable_position = block->durable_position;
    if (!is_same_location(&entry->run.next, location) ||
        location->offset / index->slot_bytes != entry->first.offset / index->slot_bytes) {
        store_current(index, location);
        *entry = (struct entry){.first = *location, .in_gap = in_gap};
    }
    entry->crosses_gap |= in_gap != entry->in_gap || block->flags & JOURNAL_GAP_END;
    entry->run.next = journal_location_after(location, block);
    entry->run.last = location->offset;
    entry->run.length += block->length;
    if (block->time_ns > entry->run.time_ns)
        entry->run.time_ns = block->time_ns;
    for (uint32_t i = 0; i < JOURNAL_MARKS; i++) {
        journal_mark_advance(&entry->run.mark, &block->mark[i]);
        if (block->mark[i].first_ns > entry->newest_mark_ns)
            entry->newest_mark_ns = block->mark[i].first_ns;
    }
    index->find_keys(&journal->info, (const uint8_t *)(block + 1), block->bytes, &entry->keys);
}

/* ---- skipping ---- */

/** Returns the entry that starts at `location` if the reader needs none of its blocks, and otherwise NULL. */
static const struct entry *find_unneeded(const struct journal *journal, const struct journal_location *location,
                                         bool in_gap)
{
    uint64_t slot = location->offset / journal->index->slot_bytes;
    if (slot >= SLOTS || !is_durable(journal->index, slot))
        return NULL;
    const struct entry *entry = &journal->index->entries[slot];
    if (!is_same_location(&entry->first, location) || entry->crosses_gap || entry->in_gap != in_gap ||
        entry->run.time_ns > journal->until_ns || entry->run.next.position > journal->until_position ||
        entry->newest_mark_ns > journal->until_mark_ns)
        return NULL;
    for (uint32_t i = 0; i < JOURNAL_KEYS / 64; i++)
        if (entry->keys.bits[i] & journal->keys->bits[i])
            return NULL;
    return entry;
}

bool journal_index_skip(struct journal *journal, const struct journal_location *location, bool in_gap,
                        struct journal_run *run)
{
    struct journal_block_header last;
    const struct entry *entry;
    *run = (struct journal_run){.next = *location};
    while (journal->index && run->length <= journal->bytes && (entry = find_unneeded(journal, &run->next, in_gap))) {
        run->next = entry->run.next;
        run->last = entry->run.last;
        run->length += entry->run.length;
        run->time_ns = entry->run.time_ns;
        journal_mark_advance(&run->mark, &entry->run.mark);
    }
    if (run->length == 0)
        return false;
    if (!journal_pread(journal->fd, &last, sizeof last, run->last) || last.id != journal->info.id ||
        last.checksum != run->next.previous_checksum) {
        memset(journal->index->entries, 0, sizeof journal->index->entries);
        return false;
    }
    store_current(journal->index, location);
    return true;
}
