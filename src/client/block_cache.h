/* SPDX-License-Identifier: Apache-2.0 */
/** A cache of freed memory blocks, for allocations that last as long as one call. Not thread-safe.
 *
 *  malloc() has a fast path for only a few blocks of each size, which a pipelining client exceeds. Blocks come from
 *  malloc(), so free() also works. */
#ifndef CLIENT_BLOCK_CACHE_H
#define CLIENT_BLOCK_CACHE_H

#include <stdlib.h>

#define BLOCK_BYTES_MIN ((size_t)512)
#define BLOCK_CLASSES 5u /* each has twice the size of the previous one; larger blocks are not cached */
#define BLOCK_CACHE_BYTES_MAX ((size_t)1 << 20)

struct cached_block {
    struct cached_block *next;
};

/** All zero is an empty cache. */
struct block_cache {
    struct cached_block *free[BLOCK_CLASSES];
    size_t bytes;
};

/** Returns the smallest class whose blocks hold `bytes`, or BLOCK_CLASSES if there is none. */
static inline unsigned block_class(size_t bytes)
{
    unsigned size_class = 0;
    while (bytes > BLOCK_BYTES_MIN << size_class && size_class < BLOCK_CLASSES)
        size_class++;
    return size_class;
}

/** Allocates an uninitialized block of a class below BLOCK_CLASSES. Returns NULL if out of memory. */
static inline void *block_alloc(struct block_cache *cache, unsigned size_class)
{
    struct cached_block *block = cache->free[size_class];
    if (!block)
        return malloc(BLOCK_BYTES_MIN << size_class);
    cache->free[size_class] = block->next;
    cache->bytes -= BLOCK_BYTES_MIN << size_class;
    return block;
}

/** Releases a block from block_alloc(). */
static inline void block_free(struct block_cache *cache, void *memory, unsigned size_class)
{
    struct cached_block *block = memory;
    size_t bytes = cache->bytes + (BLOCK_BYTES_MIN << size_class);
    if (bytes > BLOCK_CACHE_BYTES_MAX) {
        free(block);
        return;
    }
    block->next = cache->free[size_class];
    cache->free[size_class] = block;
    cache->bytes = bytes;
}

static inline void block_cache_close(struct block_cache *cache)
{
    for (unsigned size_class = 0; size_class < BLOCK_CLASSES; size_class++) {
        while (cache->free[size_class])
            free(block_alloc(cache, size_class));
    }
}

#endif
