/* SPDX-License-Identifier: Apache-2.0 */
/** Caches keep what is read often: notes reads for dict_make_room(). */
#ifndef SERVER_STRUCTURES_CACHE_READS_H
#define SERVER_STRUCTURES_CACHE_READS_H

#include "core/structures/dict_reads.h"
#include "server/request/node.h"

/** Of the block that begins at this offset of the segment. NULL: reads are not noted. */
static inline struct dict_reads *cache_reads_of(const struct node *node, const struct dict *dict, uint64_t offset)
{
    return dict->cache && node->cache_reads ? &node->cache_reads[offset / DICT_BLOCK_BYTES] : NULL;
}

#endif
