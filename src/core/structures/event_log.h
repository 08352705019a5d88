/* SPDX-License-Identifier: Apache-2.0 */
/** Event logs: entries with consecutive numbers. The rules in dict.h about I/O and damaged input also apply here.
 *
 *  The region starts with the same header as a dictionary, which identifies the current block. The blocks form a ring.
 *  When one is full, the log continues in an unused block, or else overwrites the oldest. An entry is stored in one
 *  block and never moves. So an append changes one block, and a waiting reader only has to watch that block's
 *  header. */
#ifndef CORE_STRUCTURES_EVENT_LOG_H
#define CORE_STRUCTURES_EVENT_LOG_H

#include "core/structures/dict.h"

#define EVENTS_VALUE_BYTES_MAX 60000u

/** Header of an event log's block. A zeroed header is valid, as the first block of a new log. */
struct events_block_header {
    uint64_t first; /* Number of the block's first entry. Numbers start at 1. */
    uint32_t entries;
    uint32_t end;       /* Offset after the last entry. */
    uint32_t is_closed; /* The log has continued in another block. */
    uint32_t unused;
};
_Static_assert(sizeof(struct events_block_header) == 24 && DICT_BLOCK_HEADER_BYTES >= 24,
               "format, and a dict_header_reader copies all of it");

/** Parses a block's header. Returns false if it is damaged. */
MUST_CHECK bool events_parse_header(const uint8_t header[DICT_BLOCK_HEADER_BYTES], struct events_block_header *block);

/* ---- appending ---- */

/** Number of writes that an append produces. They must be applied atomically. */
#define EVENTS_STORES 3u
struct events_change {
    struct dict_block_write store[EVENTS_STORES]; /* Writes to the block. The last may be empty. */
    uint64_t number;                              /* Out: number of the new entry. */
    struct events_block_header block;
    uint64_t entry;
};

/** Computes the writes that append a value to the current block. Returns DICT_NO_SPACE if the block is full, and
 *  DICT_REFUSED if it is closed. */
MUST_CHECK enum dict_status events_append(const uint8_t *block, const struct dict_value *value, uint64_t now_ms,
                                          struct events_change *change);

/** Offset of struct events_ring in the region's header. */
#define EVENTS_RING_AT 40u
struct events_ring {
    uint32_t current, used; /* As in struct dict. */
};

/** Returns the state of the ring after the log has advanced to its next block. */
struct events_ring events_next_block(const struct dict *dict);

/** Computes the headers for advancing the log: `closed` for the full block and `opened` for the next. Returns
 *  DICT_REFUSED if the block is closed or empty. */
MUST_CHECK enum dict_status events_advance(const uint8_t *full, struct events_block_header *closed,
                                           struct events_block_header *opened);

/* ---- reading ---- */

/** Returns the block with the oldest entries. */
static inline uint32_t events_oldest_block(const struct dict *dict)
{
    return (dict->current + 1) % dict->used;
}

/** Returns the block that holds the entry with this number: the oldest block if it was overwritten, and the newest if
 *  it does not exist yet. Returns DICT_NO_BLOCK if a header cannot be read. Appends may run concurrently, so the caller
 *  must verify the result. */
uint32_t events_find_block(const struct dict *dict, uint64_t number, dict_header_reader *read_header, void *arg);

/** A range of consecutive entries in one block. */
struct events_range {
    uint64_t number; /* Number of the first entry. */
    uint32_t entries;
    uint32_t at, end; /* Offsets in the block. */
};

/** Selects the block's entries from `number` on, or from its first entry if that is later. Selects at most `entries`
 *  entries and about `bytes` bytes, but at least one entry if there is any. If the block changes during the call, the
 *  result is garbage but still within the block. Returns false if the block is damaged. */
MUST_CHECK bool events_select(const uint8_t *block, uint64_t number, uint32_t entries, uint32_t bytes,
                              struct events_range *run);

struct event {
    uint64_t time_ms; /* Unix time. */
    struct dict_value value;
};

/** Parses the entry at the start of [at, end), which must not change meanwhile. Returns a pointer past it, or NULL if
 *  it is damaged. */
const uint8_t *events_parse_entry(const uint8_t *at, const uint8_t *end, struct event *event);

/** Bytes at the start of a block that events_first_entry_ms() needs. */
#define EVENTS_TIME_BYTES 32u
/** Returns the time of the first entry of a block that is not empty. */
uint64_t events_first_entry_ms(const uint8_t block[EVENTS_TIME_BYTES]);

#endif
