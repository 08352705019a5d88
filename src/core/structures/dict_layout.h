/* SPDX-License-Identifier: Apache-2.0 */
/** Sizes the slot table of a structure that starts small or migrates, and builds the headers that a migration leaves in
 *  its regions. No I/O.
 *
 *  A table is enlarged by doubling: slot s becomes the slots 2s and 2s + 1, which map to the same block. No entry has
 *  to move. */
#ifndef CORE_STRUCTURES_DICT_LAYOUT_H
#define CORE_STRUCTURES_DICT_LAYOUT_H

#include "core/structures/dict.h"

/** Space for blocks in a dictionary or queue that starts small. */
#define DICT_SMALL_BLOCK_BYTES (UINT64_C(1) << 20)

/** The whole length of a part that a server starts small. A queue then has two blocks, the minimum. */
#define DICT_SMALLEST_BYTES (UINT64_C(4) * DICT_BLOCK_BYTES)

/* A structure that gets its default length at once is aligned so that it can grow in place by this factor. */
#define DICT_GROWTH_FACTOR 4u

/** Returns the default length of a structure on a node with this much free memory. */
uint64_t dict_default_length(uint64_t free_bytes);

/** Returns an upper bound on the length that a part could reach in place if it had got its default length instead of
 *  starting small. Up to this length, it may migrate to nodes that have data outside regions. `bytes` is its length.
 *  Returns 0 for caches, and for logs that have their capacity. */
uint64_t dict_default_reach(const struct dict *dict, uint64_t bytes, uint64_t segment_bytes);

/** Returns the length of a new dictionary or queue that starts small, with the slot table of a region of
 *  `expected_bytes`. All clients use this formula. */
uint64_t dict_small_length(uint64_t expected_bytes, bool is_queue);

/** Gives the header of a new dictionary or queue the slot table of a region of `expected_bytes`, or the largest that
 *  leaves DICT_SMALL_BLOCK_BYTES. The region has `bytes` bytes and starts at a multiple of DICT_BLOCK_BYTES. Never
 *  shrinks the table. */
void dict_expect_length(uint8_t header[DICT_HEADER_BYTES], uint64_t bytes, uint64_t expected_bytes);

/** Returns true if the slots are too few to spread entries over a region of `bytes` bytes. A slot's entries must fit
 *  into one block. */
bool dict_table_is_too_small(const struct dict *dict, uint64_t bytes);

/** Returns the layout of a copy in a region of `bytes` bytes that starts at a multiple of DICT_BLOCK_BYTES. It differs
 *  from `dict` in `first` and `blocks`, and in `slots` and `doublings` if the table was too small. The copy fits if
 *  used <= blocks. */
struct dict dict_layout_of_copy(const struct dict *dict, uint64_t bytes);

/** Stores the result of dict_layout_of_copy() in the structure's header. */
void dict_set_layout(uint8_t header[DICT_HEADER_BYTES], const struct dict *layout);

/** Lowers dict->used and dict->initial to the blocks that the slot table refers to. */
void dict_drop_unmapped_blocks(struct dict *dict, const uint8_t *table);

/** Stores dict->initial and dict->used in the header of a dictionary or queue. */
void dict_set_block_counts(uint8_t header[DICT_HEADER_BYTES], const struct dict *dict);

/** Adjusts the header, slot table and due times in `front`, which is everything before the first block, for `added`
 *  empty blocks before that one. A negative number removes blocks. Returns false if one of those has slots, or if the
 *  table is damaged. */
MUST_CHECK bool dict_renumber_blocks(const struct dict *dict, uint8_t *front, int64_t added);

/** Returns true if the header is valid, but its blocks in use do not fit into a region of `bytes` bytes. */
bool dict_exceeds_region(const uint8_t header[DICT_HEADER_BYTES], uint64_t bytes);

/** Builds the header of a migration's unfinished target, which has received `chunks` transactions. */
void dict_init_target_header(uint8_t header[DICT_HEADER_BYTES], uint64_t token, uint64_t chunks);

/** Builds the header that marks the region from which a part has migrated. */
void dict_init_tombstone(uint8_t header[DICT_HEADER_BYTES]);
/** Builds a tombstone that is also an empty block, for a part whose header has moved down. */
void dict_init_tombstone_block(uint8_t block[DICT_EMPTY_BLOCK_BYTES]);
bool dict_is_tombstone(const uint8_t header[DICT_HEADER_BYTES]);

#endif
