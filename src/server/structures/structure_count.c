/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/structure_count.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/time_units.h"
#include "core/structures/shrink_record.h"
#include "server/migration/bounds.h"
#include "server/structures/dict_lookup.h"
#include "server/structures/event_log.h"
#include "server/structures/structure_clock.h"
#include "storage/segment/stripe_stamp.h"

/* ---- one block ---- */

/** Everything but the time on which the counts of a block depend. It has no padding. */
struct count_key {
    uint64_t id, offset; /* The part's id, which includes its hash range, and the block's offset in the segment. */
    uint64_t sequence;   /* Sum of the sequence numbers of the block's first and last stripe. Each write raises it. */
    uint32_t generation, has_foreign_keys;
};

struct cached_count {
    struct count_key key;
    uint64_t from_ms, until_ms; /* When the counts are valid, by the structure's clock. Excludes until_ms. */
    uint64_t expired_bytes, dropped;
    uint32_t entries, used_bytes;
};

struct count_cache {
    pthread_mutex_t lock;
    struct cached_count blocks[]; /* By segment offset. The kernel provides memory only for those that are used. */
};

struct count_cache *count_cache_create(uint64_t segment_bytes)
{
    struct count_cache *cache = calloc(1, sizeof *cache + segment_bytes / DICT_BLOCK_BYTES * sizeof cache->blocks[0]);
    if (cache)
        cache->lock = (pthread_mutex_t)PTHREAD_MUTEX_INITIALIZER;
    return cache;
}

/** Builds the key of the block at this segment offset. Returns false if the block is being written, or is locked. */
static bool build_key(const struct node *node, const struct dict *dict, uint64_t offset, struct count_key *key)
{
    const struct stripe *stripes = segment_get_mapping(node->segment).stripes;
    struct stripe_stamp first, last;
    if (offset + DICT_BLOCK_BYTES > node->size || !stripe_stamp_take(&first, stripes, offset) ||
        !stripe_stamp_take(&last, stripes, offset + DICT_BLOCK_BYTES - 1))
        return false;
    *key =
        (struct count_key){dict->id, offset, first.sequence + last.sequence, dict->generation, dict->has_foreign_keys};
    return true;
}

/** Adds a block to the counts. `copy` is scratch space. Returns UNDONE if the block is damaged. */
static enum segment_outcome scan_block(const struct executor *executor, const struct structure_ref *structure,
                                       const struct dict *dict, uint32_t block, const struct structure_time *time,
                                       uint8_t copy[DICT_BLOCK_BYTES], struct structure_usage *usage, struct err *err)
{
    struct copy_source source = {executor, structure->offset, SEGMENT_DONE};
    const struct structure_count_time when = {
        time->now_us, dict->attempts ? job_queue_started_us(executor->node, time) : 0, !time->is_unused};
    if (structure_count_block((struct structure_source){copy_source_read, &source}, dict, block, &when, copy, usage) !=
        STRUCTURE_DAMAGED)
        return source.outcome;
    dict_lookup_set_damaged(executor, structure->offset + dict_block_offset(dict, block), err);
    return SEGMENT_UNDONE;
}

/** Like scan_block(), but uses the cache for a dictionary whose block headers do not suffice. The key is built before
 *  the scan, so that the result never matches again if a write comes in between. */
static enum segment_outcome count_block(const struct executor *executor, const struct structure_ref *structure,
                                        const struct dict *dict, uint32_t block, const struct structure_time *time,
                                        uint8_t copy[DICT_BLOCK_BYTES], struct structure_usage *usage, struct err *err)
{
    struct count_cache *cache = executor->node->count_cache;
    uint64_t offset = structure->offset + dict_block_offset(dict, block), now_ms = time->now_us / US_PER_MS;
    struct count_key key;
    if (!cache || dict->attempts || ((time->is_unused || dict->segments) && !dict->has_foreign_keys) ||
        !build_key(executor->node, dict, offset, &key))
        return scan_block(executor, structure, dict, block, time, copy, usage, err);
    pthread_mutex_lock(&cache->lock);
    struct cached_count count = cache->blocks[offset / DICT_BLOCK_BYTES];
    pthread_mutex_unlock(&cache->lock);
    if (memcmp(&count.key, &key, sizeof key) != 0 || now_ms < count.from_ms || now_ms >= count.until_ms) {
        struct structure_usage found = {0};
        enum segment_outcome outcome = scan_block(executor, structure, dict, block, time, copy, &found, err);
        if (outcome != SEGMENT_DONE)
            return outcome;
        count = (struct cached_count){.key = key,
                                      .from_ms = now_ms,
                                      .until_ms = found.next_expiry_ms ? found.next_expiry_ms : UINT64_MAX,
                                      .expired_bytes = found.expired_bytes,
                                      .dropped = found.dropped,
                                      .entries = (uint32_t)found.entries,
                                      .used_bytes = (uint32_t)found.used_bytes};
        pthread_mutex_lock(&cache->lock);
        cache->blocks[offset / DICT_BLOCK_BYTES] = count;
        pthread_mutex_unlock(&cache->lock);
    }
    usage->entries += count.entries;
    usage->used_bytes += count.used_bytes;
    usage->expired_bytes += count.expired_bytes;
    usage->dropped += count.dropped;
    return SEGMENT_DONE;
}

/* ---- one structure ---- */

/** Like structure_finish_count(), for a length that may be from before the part shrank. */
static void finish_count(const struct executor *executor, const struct structure_ref *structure, struct dict dict,
                         struct structure_usage *usage)
{
    struct shrink_record shrink;
    if (segment_read(executor->node->segment, structure->offset + SHRINK_RECORD_AT, sizeof shrink, &shrink,
                     executor->may_sleep) == SEGMENT_DONE &&
        shrink.shortenings > 0)
        dict.blocks = bounds_count_blocks(executor, structure->offset, &dict);
    structure_finish_count(&dict, usage);
}

enum segment_outcome structure_count(const struct executor *executor, const struct structure_ref *structure,
                                     const struct dict *dict, struct structure_usage *usage, struct err *err)
{
    struct structure_time time;
    uint8_t *copy = malloc(DICT_BLOCK_BYTES);
    if (!copy) {
        (void)err_set(err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
        return SEGMENT_UNDONE;
    }
    *usage = (struct structure_usage){0};
    enum segment_outcome outcome = structure_clock_read(executor, structure, &time);
    for (uint32_t block = 0; outcome == SEGMENT_DONE && block < dict->used; block++)
        outcome = count_block(executor, structure, dict, block, &time, copy, usage, err);
    finish_count(executor, structure, *dict, usage);
    free(copy);
    return outcome;
}

/* ---- all structures, for the metrics ---- */

/** Progress of counting the structure that has the same index in the structure table. */
struct count_progress {
    uint64_t id, offset; /* Identifies the structure. The id is 0 if the slot is unused. */
    uint32_t block;      /* Next block to count. */
    bool is_known;       /* `complete` holds a complete count. */
    struct structure_counts part, complete;
};

struct structure_counter {
    uint64_t count_ns, pause_ns; /* Time budget of one call, and minimum pause between calls. Constant. */
    pthread_mutex_t lock;        /* Protects the fields below. */
    struct count_progress tallies[STRUCTURES_MAX];
    uint32_t next;       /* Index of the structure to count next. */
    uint64_t counted_ns; /* Time of the last count, or 0. */
    uint8_t copy[DICT_BLOCK_BYTES];
};

struct structure_counter *structure_counter_open(uint64_t count_ns, uint64_t pause_ns)
{
    struct structure_counter *counter = calloc(1, sizeof *counter);
    if (counter) {
        counter->lock = (pthread_mutex_t)PTHREAD_MUTEX_INITIALIZER;
        counter->count_ns = count_ns;
        counter->pause_ns = pause_ns;
    }
    return counter;
}

void structure_counter_close(struct structure_counter *counter)
{
    free(counter);
}

/** Counts a log, which needs only the headers of its oldest and newest block. */
static void count_log(const struct executor *executor, const struct structure_ref *structure,
                      struct count_progress *tally)
{
    struct structure_usage state;
    struct err err;
    enum segment_outcome outcome = event_log_usage(executor, structure, &state, &err);
    bool is_damaged = outcome == SEGMENT_UNDONE && err.code == MCOMP_DATA_LOSS;
    if (outcome != SEGMENT_DONE && !is_damaged)
        return;
    tally->is_known = true;
    tally->complete = (struct structure_counts){
        .address = executor->node->base + structure->offset, .is_log = true, .is_damaged = is_damaged};
    if (!is_damaged)
        tally->complete.usage = state;
}

/** Continues counting one structure until it is complete or end_ns has passed. Counts at least one block. */
static void count_structure(struct structure_counter *counter, const struct executor *executor, uint32_t index,
                            uint64_t end_ns)
{
    struct structure_table *table = executor->node->structures;
    struct count_progress *tally = &counter->tallies[index];
    struct structure_record record;
    struct dict dict;
    struct err err;
    if (!structure_table_get(table, index, &record)) {
        tally->id = 0;
        return;
    }
    const struct structure_ref structure = {
        .offset = record.offset, .length = record.length, .id = record.id, .kind = DICTIONARY_ANY};
    if (tally->id != structure.id || tally->offset != structure.offset)
        *tally = (struct count_progress){.id = structure.id, .offset = structure.offset};
    enum segment_outcome outcome = dictionary_read_header(executor, &structure, &dict, &err);
    if (outcome == SEGMENT_UNDONE && err.code == MCOMP_DATA_LOSS) {
        tally->complete.address = executor->node->base + structure.offset;
        tally->complete.is_damaged = tally->is_known = true;
    } else if (outcome == SEGMENT_UNDONE) {
        /* The dictionary was deleted or has grown. A grown one is registered again on its next use. */
        structure_table_remove(table, index, structure.id);
        tally->id = 0;
    }
    if (outcome != SEGMENT_DONE)
        return;
    if (dict.is_log) {
        count_log(executor, &structure, tally);
        return;
    }
    struct structure_time time;
    if (structure_clock_read(executor, &structure, &time) != SEGMENT_DONE)
        return;
    if (tally->block >= dict.used) /* The part has shrunk. */
        tally->block = 0;
    if (tally->block == 0)
        tally->part = (struct structure_counts){
            .address = executor->node->base + structure.offset, .is_queue = dict.attempts != 0, .is_cache = dict.cache};
    do {
        tally->part.is_damaged |= count_block(executor, &structure, &dict, tally->block, &time, counter->copy,
                                              &tally->part.usage, &err) == SEGMENT_UNDONE;
    } while (++tally->block < dict.used && clock_mono_ns() < end_ns);
    if (tally->block < dict.used)
        return;
    finish_count(executor, &structure, dict, &tally->part.usage);
    tally->complete = tally->part;
    tally->is_known = true;
    tally->block = 0;
}

size_t structure_counter_run(struct structure_counter *counter, const struct node *node,
                             struct structure_counts list[STRUCTURES_MAX])
{
    const struct executor executor = {.node = node, .may_sleep = true};
    struct structure_record record;
    size_t count = 0;
    pthread_mutex_lock(&counter->lock);
    uint64_t now_ns = clock_mono_ns(), end_ns = now_ns + counter->count_ns;
    bool is_due = counter->counted_ns == 0 || now_ns >= counter->counted_ns + counter->pause_ns;
    for (uint32_t i = 0; is_due && i < STRUCTURES_MAX; i++) {
        const struct count_progress *tally = &counter->tallies[counter->next];
        count_structure(counter, &executor, counter->next, end_ns);
        if (tally->id == 0 || tally->block == 0)
            counter->next = (counter->next + 1) % STRUCTURES_MAX;
        if (tally->id != 0 && clock_mono_ns() >= end_ns) /* Unused slots take no time. */
            break;
    }
    counter->counted_ns = is_due ? now_ns : counter->counted_ns;
    for (uint32_t i = 0; i < STRUCTURES_MAX; i++) {
        const struct count_progress *tally = &counter->tallies[i];
        if (tally->id == 0 || !tally->is_known || !structure_table_get(node->structures, i, &record) ||
            record.id != tally->id)
            continue;
        list[count] = tally->complete;
        list[count++].refused = record.refused;
    }
    pthread_mutex_unlock(&counter->lock);
    return count;
}
