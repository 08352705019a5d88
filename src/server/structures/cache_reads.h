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

#endif
