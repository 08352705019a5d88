/* SPDX-License-Identifier: Apache-2.0 */
/** Keeps a few long buffers of an I/O thread for reuse. free() would return their pages to the kernel, and faulting
 *  them in again takes longer than the request. Buffers come from malloc(), so free() and realloc() also work. */
#ifndef SERVER_CONN_BUFFER_CACHE_H
#define SERVER_CONN_BUFFER_CACHE_H

#include <stddef.h>

#define BUFFER_CACHE_COUNT 8u

/** All zeros is an empty cache. Not thread-safe. */
struct buffer_cache {
    void *buffers[BUFFER_CACHE_COUNT]; /* owned */
    unsigned count;
    size_t bytes;     /* Capacity of the cached buffers. */
    unsigned threads; /* The server's I/O threads, whose caches share one budget. 0 counts as 1. */
};

/** Like malloc() and free(). */
void *buffer_cache_alloc(struct buffer_cache *cache, size_t bytes);
void buffer_cache_free(struct buffer_cache *cache, void *buffer);

/** Frees all cached buffers. */
void buffer_cache_clear(struct buffer_cache *cache);

#endif
