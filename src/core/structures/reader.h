/* SPDX-License-Identifier: Apache-2.0 */
/** Reads a dictionary, job queue or event log through a callback. The server, direct reads and snapshot files all use
 *  this code.
 *  Consistency between two reads is the caller's responsibility. */
#ifndef CORE_STRUCTURES_READER_H
#define CORE_STRUCTURES_READER_H

#include <stdatomic.h>

#include "base/le.h"
#include "core/structures/event_log.h"
#include "core/structures/jobs.h"

/** Gives access to the bytes of a structure's region. */
struct structure_source {
    /** Returns `length` bytes at `offset` of the region, either in place or copied to `buffer`. Returns NULL if they
     *  cannot be read. */
    const uint8_t *(*read)(void *self, uint64_t offset, uint32_t length, uint8_t *buffer);
    void *self;
};

enum structure_status {
    STRUCTURE_OK,
    STRUCTURE_UNREADABLE, /* The source's read() failed. */
    STRUCTURE_DAMAGED
};

/** Looks up the number of the block that holds the entries with this hash. STRUCTURE_DAMAGED may also mean that `dict`
 *  is out of date. */
static ALWAYS_INLINE enum structure_status structure_find_block(struct structure_source source, const struct dict *dict,
                                                                uint64_t hash, uint32_t *block)
{
    uint8_t buffer[DICT_WORD_BYTES];
    uint32_t slot = dict_slot(dict, hash);
    const uint8_t *word = source.read(source.self, dict_slot_offset(slot), sizeof buffer, buffer);
    if (!word)
        return STRUCTURE_UNREADABLE;
    *block = dict_block_of_slot(dict, slot, le32_get(word));
    /* The table entry may change concurrently, so the compiler must not reload it. */
    atomic_signal_fence(memory_order_seq_cst);
    return *block < dict->used ? STRUCTURE_OK : STRUCTURE_DAMAGED;
}

/** Returns the block that holds the entries with this hash and sets *block to its number, or returns NULL. The source
 *  must return bytes in place. */
static ALWAYS_INLINE const uint8_t *structure_map_block(struct structure_source source, const struct dict *dict,
                                                        uint64_t hash, uint32_t *block)
{
    return structure_find_block(source, dict, hash, block) == STRUCTURE_OK
               ? source.read(source.self, dict_block_offset(dict, *block), DICT_BLOCK_BYTES, NULL)
               : NULL;
}

/** Usage of a structure, as reported by OpenPart and the metrics. */
struct structure_usage {
    uint64_t entries, used_bytes, room_bytes, dropped; /* As in the protocol's DictState. */
    uint64_t expired_bytes;  /* Included in used_bytes until structure_finish_count() is called. */
    uint64_t next_expiry_ms; /* Set by structure_count_block() to the next expiry time in its block, or 0. */
    struct job_counts jobs;  /* Job queues only. */
    uint64_t first, next; /* Logs only: numbers of the oldest entry and of the next one. Equal if the log is empty. */
    uint64_t first_ms;    /* Logs only: time of the oldest entry, or 0. */
};

/** The time at which entries and jobs are counted, by the structure's clock. */
struct structure_count_time {
    uint64_t now_us;
    uint64_t started_us; /* When the server began to serve queues, for jobs_due_us(). */
    bool may_expire;     /* If false, only the block headers of a dictionary are read. */
};

/** Adds one block of a dictionary or queue to *usage. Expired entries are not counted. */
MUST_CHECK enum structure_status structure_count_block(struct structure_source source, const struct dict *dict,
                                                       uint32_t block, const struct structure_count_time *time,
                                                       uint8_t buffer[DICT_BLOCK_BYTES], struct structure_usage *usage);

/** Completes *usage after the last block was counted. */
void structure_finish_count(const struct dict *dict, struct structure_usage *usage);

/** Reads the header of one block of a log. */
MUST_CHECK enum structure_status structure_read_log_block(struct structure_source source, const struct dict *dict,
                                                          uint32_t block, struct events_block_header *header);

/** Sets *usage for a log, given the header of its current block. STRUCTURE_DAMAGED refers to the oldest block. */
MUST_CHECK enum structure_status structure_count_log(struct structure_source source, const struct dict *dict,
                                                     const struct events_block_header *newest,
                                                     struct structure_usage *usage);

#endif
