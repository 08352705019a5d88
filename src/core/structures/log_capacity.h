/* SPDX-License-Identifier: Apache-2.0 */
/** An event log without a given size may start small, and then grows to its capacity if it can. No I/O.
 *
 *  Until then, its region is one page shorter than a power of 2. Any client may be the first to open the region, also
 *  after its node has lost its memory, so only this length tells the node that the user has given no size. */
#ifndef CORE_STRUCTURES_LOG_CAPACITY_H
#define CORE_STRUCTURES_LOG_CAPACITY_H

#include "core/structures/dict.h"

/** Offset in the region of the 8-byte length to which the log grows, or 0. Older servers ignore it. */
#define LOG_CAPACITY_AT DICT_HEADER_BYTES

#define LOG_SHORTFALL_BYTES 4096u
#define LOG_SMALL_BYTES (UINT64_C(4) * DICT_BLOCK_BYTES - LOG_SHORTFALL_BYTES) /* The initial length. */
#define LOG_BLOCK_PAIR_BYTES (DICT_BLOCK_BYTES - 1024u) /* What two blocks retain at least, rounded down to KiB. */

/** Returns true if a log that starts small has this length at some point on the way to its capacity. */
static inline bool log_is_growing_length(uint64_t bytes)
{
    return bytes >= LOG_SMALL_BYTES && __builtin_popcountll(bytes + LOG_SHORTFALL_BYTES) == 1;
}

/** Returns the length to which a log of `bytes` bytes grows next: about twice as much, or its capacity if that is
 *  near. */
static inline uint64_t log_next_length(uint64_t bytes, uint64_t capacity)
{
    uint64_t next = LOG_SMALL_BYTES;
    while (next <= bytes)
        next = 2 * next + LOG_SHORTFALL_BYTES;
    return next + next / 4 < capacity ? next : capacity;
}

/** Returns true if the log has started small. `capacity` is the word at LOG_CAPACITY_AT. It does not count in an
 *  unaligned log, whose entries may start there. */
static inline bool log_has_started_small(const struct dict *log, uint64_t capacity)
{
    return log->first >= DICT_TABLE_AT && capacity > log->first;
}

static inline bool log_is_below_capacity(const struct dict *log, uint64_t capacity)
{
    return log_has_started_small(log, capacity) && (capacity - log->first) / DICT_BLOCK_BYTES > log->blocks;
}

/** Returns the room that the log reports. Once it has its capacity, that is the length of its blocks. Until then, it is
 *  what the log retains with entries of any length: a block is closed only if the next entry does not fit, so any two
 *  successive blocks hold as much as a full one. If the log has grown by itself after it wrapped around, the new blocks
 *  count only once the ring reaches them. */
static inline uint64_t log_room_bytes(const struct dict *log, uint64_t capacity)
{
    bool has_wrapped = log_has_started_small(log, capacity) && log->current + 1 < log->used;
    struct dict ring = *log;
    ring.blocks = has_wrapped ? log->used : log->blocks;
    return log_is_below_capacity(&ring, capacity) ? (uint64_t)(ring.blocks / 2) * LOG_BLOCK_PAIR_BYTES
                                                  : (uint64_t)ring.blocks * DICT_BLOCK_BYTES;
}

#endif
