/* SPDX-License-Identifier: Apache-2.0 */
#include "server/conn/buffer_cache.h"

#include <malloc.h>
#include <stdlib.h>

#include "base/minmax.h"

#define CACHED_BYTES_MIN (128u << 10)
#define CACHED_BYTES_MAX (5u << 20) /* Covers a frame of the default max_message. */
#define ALL_CACHES_BYTES_MAX (BUFFER_CACHE_COUNT * CACHED_BYTES_MAX)
#define ROUNDING_BYTES (16u << 10) /* So that a buffer also fits a slightly longer message. */

void *buffer_cache_alloc(struct buffer_cache *cache, size_t bytes)
{
    if (bytes < CACHED_BYTES_MIN)
        return malloc(bytes);
    for (unsigned i = cache->count; i-- > 0;) {
        void *buffer = cache->buffers[i];
        size_t capacity = malloc_usable_size(buffer);
        if (capacity >= bytes && capacity / 2 <= bytes) {
            cache->buffers[i] = cache->buffers[--cache->count];
            cache->bytes -= capacity;
            return buffer;
        }
    }
    return malloc((bytes + ROUNDING_BYTES - 1) / ROUNDING_BYTES * ROUNDING_BYTES);
}

void buffer_cache_free(struct buffer_cache *cache, void *buffer)
{
    size_t capacity = buffer ? malloc_usable_size(buffer) : 0;
    if (capacity < CACHED_BYTES_MIN || capacity > CACHED_BYTES_MAX || cache->count == BUFFER_CACHE_COUNT ||
        (cache->count > 0 && (cache->bytes + capacity) * MAX(cache->threads, 1u) > ALL_CACHES_BYTES_MAX)) {
        free(buffer);
        return;
    }
    cache->buffers[cache->count++] = buffer;
    cache->bytes += capacity;
}

void buffer_cache_clear(struct buffer_cache *cache)
{
    while (cache->count > 0)
        free(cache->buffers[--cache->count]);
    cache->bytes = 0;
}
