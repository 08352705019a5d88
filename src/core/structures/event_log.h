/* SPDX-License-Identifier: Apache-2.0 */
/** Logs of events: entries with ascending numbers. All that dict.h says of functions and damaged bytes holds here, too.
 *
 *  The region begins with the head of a dictionary, which names the block that is being filled. The blocks are a ring: when one is full, the log goes on in one
 *  that was never used, or else in the oldest, whose entries are gone then. An entry lies in one block, and never moves. So an append changes one block, and
 *  a reader that waits for entries waits for a change of that block's first bytes. */
#ifndef CORE_STRUCTURES_EVENT_LOG_H
#define CORE_STRUCTURES_EVENT_LOG_H

#include "core/structures/dict.h"

#define EVENTS_VALUE_BYTES_MAX 60000u

/** The first bytes of a block. All zero: the first block of a new log. */
struct events_block {
    uint64_t first;     /* number of its first entry, from 1 on */
    uint32_t entries;
    uint32_t end;       /* the byte behind the last entry */
    uint32_t is_closed; /* the log has gone on in another block */
    uint32_t unused;
};
_Static_assert(sizeof(struct events_block) == DICT_BLOCK_HEAD_BYTES, "format, and it can be seen through a dict_look");

/** False: they are damaged. */
MUST_CHECK bool events_look(const uint8_t head[DICT_BLOCK_HEAD_BYTES], struct events_block *block);

/* ---- appending ---- */

/** What is to be stored, all of it at the same instant. */
#define EVENTS_STORES 3u
struct events_change {
    struct dict_store store[EVENTS_STORES]; /* in the block. The last may be empty */
    uint64_t number;                        /* out: of the entry */
    struct events_block block;
    uint64_t entry;
};

/** Append to the block that is being filled. NO_ROOM: it is full. REFUSED: the log has gone on, so another block is being filled. */
MUST_CHECK enum dict_says events_append(const uint8_t *block, const struct dict_value *value, uint64_t now_ms, struct events_change *change);

/** What the head of the region says of the ring: stored at EVENTS_RING_AT. */
#define EVENTS_RING_AT 40u
struct events_ring {
    uint32_t current, used; /* as in struct dict */
};

/** Which is next when this block is full. */
struct events_ring events_next_block(const struct dict *dict);

/** Let the log go on: store `closed` at the beginning of the full block, and `opened` at that of the next. DICT_REFUSED: it is not full any more. */
MUST_CHECK enum dict_says events_go_on(const uint8_t *full, struct events_block *closed, struct events_block *opened);

/* ---- reading ---- */

/** The block whose entries are the oldest. */
static inline uint32_t events_oldest_block(const struct dict *dict)
{
    return (dict->current + 1) % dict->used;
}

/** The block that has the entry with this number. If it is gone, the oldest block; if it has not come, the newest. DICT_NO_BLOCK: one could not be seen. Since
 *  others append meanwhile, look whether it is there. */
uint32_t events_find(const struct dict *dict, uint64_t number, dict_look *look, void *arg);

/** Entries that follow each other in a block. */
struct events_run {
    uint64_t number;  /* of the first */
    uint32_t entries;
    uint32_t at, end; /* bytes of the block */
};

/** The entries from this number on: at most `entries`, and their values in at most about `bytes`, but at least one if there is one. If the number is below the
 *  block's first, it begins with that. The bytes of the block may change meanwhile: then the answer makes no sense, but it still lies in the block. False: the
 *  block is damaged. */
MUST_CHECK bool events_select(const uint8_t *block, uint64_t number, uint32_t entries, uint32_t bytes, struct events_run *run);

struct event {
    uint64_t time_ms; /* since 1970 */
    struct dict_value value;
};

/** The first entry of [at, end), which stands still. Returns its end; NULL: it is damaged. */
const uint8_t *events_take(const uint8_t *at, const uint8_t *end, struct event *event);

/** The time of the first entry, from the first bytes of a block that has one. */
#define EVENTS_TIME_BYTES 32u
uint64_t events_first_ms(const uint8_t block[EVENTS_TIME_BYTES]);

#endif
