/* SPDX-License-Identifier: Apache-2.0 */
/** Finds the read bitmap of a cache's block, which decides what dict_free_space() evicts. */
#ifndef SERVER_STRUCTURES_CACHE_READS_H
#define SERVER_STRUCTURES_CACHE_READS_H

#include "core/structures/dict_reads.h"
#include "server/request/node.h"

/** Returns the read bitmap of the block at this segment offset, or NULL if reads are not tracked. */
static inline struct dict_read_bitmap *cache_reads_of(const struct node *node, const struct dict *dict, uint64_t offset)
{
    return dict->cache && node->cache_reads ? &node->cache_reads[offset / DICT_BLOCK_BYTES] : NULL;
}

/** Forgets the reads that earlier caches have left in the blocks of a new one, which starts at this segment offset. */
static inline void cache_reads_reset(const struct node *node, const struct dict *dict, uint64_t offset)
{
    struct dict_read_bitmap *reads = cache_reads_of(node, dict, offset + dict_block_offset(dict, 0));
    for (uint32_t block = 0; reads && block < dict->blocks; block++)
        dict_reads_reset(&reads[block]);
}

#endif
