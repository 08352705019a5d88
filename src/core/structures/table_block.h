/* SPDX-License-Identifier: Apache-2.0 */
/** Adds, removes and lists many entries of one block of a table. Like dict.h, this only computes what to store, and
 *  trusts no input. A table's entries never expire or change their length. Their version is 1, or with track_idle the
 *  time of their last change. */
#ifndef CORE_STRUCTURES_TABLE_BLOCK_H
#define CORE_STRUCTURES_TABLE_BLOCK_H

#include "core/structures/table.h"

#define TABLE_TIME_BYTES 8u /* An entry's time ends its header, so the key follows it directly. */

/** Returns when an entry of a table with track_idle was last changed, in microseconds by its part's clock. */
static inline uint64_t table_entry_time(const uint8_t *value, uint32_t key_bytes)
{
    return le64_get(value - key_bytes - TABLE_TIME_BYTES);
}

/** Returns the time before which a row must have been changed to be idle. */
static inline uint64_t table_idle_before(uint64_t now_us, uint64_t idle_ms)
{
    return idle_ms < now_us / US_PER_MS ? now_us - idle_ms * US_PER_MS : 0;
}

/** A new value for one of the 2-byte links of a block's chains. */
struct table_link {
    struct table_link *next;
    uint16_t at, value;
};

/** The pending changes to a block. They are all additions, or all removals. Store the header and the links together
 *  with the new entries. */
struct table_block {
    const uint8_t *bytes;
    uint64_t header[DICT_BLOCK_HEADER_BYTES / sizeof(uint64_t)];
    struct table_link *links;
    uint32_t free_bytes; /* Space for additions before any of them. */
};

/** Returns the space that an entry takes in a block. */
uint32_t table_entry_space(uint32_t key_bytes, uint32_t value_bytes);

/** Starts without changes. Returns false if the block is damaged. */
MUST_CHECK bool table_block_open(struct table_block *block, const uint8_t *bytes);

/** Adds an entry for which there is space. Writes its header and key to `entry`, where the value must follow, and
 *  returns its offset in the block. `link` is storage that the block may use. */
uint32_t table_block_add(struct table_block *block, uint64_t hash, struct table_id key, uint32_t value_bytes,
                         uint8_t *entry, struct table_link *link);

/** Removes the entry whose key dict_get() has found at `key`. Returns false if the block is damaged. */
MUST_CHECK bool table_block_remove(struct table_block *block, uint64_t hash, const uint8_t *key,
                                   struct table_link *link);

/** Lists the values of a block's entries, including foreign ones. They are within the block, and so is a value of
 *  `min_bytes` at each. Returns their number, or -1 if the block is damaged. */
int table_block_list(const struct table_format *format, const uint8_t *block, uint32_t min_bytes,
                     const uint8_t *values[DICT_BLOCK_ENTRIES_MAX], uint16_t key_bytes[DICT_BLOCK_ENTRIES_MAX]);

#endif
