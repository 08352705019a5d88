/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/directory/extent.h"

#include "base/limits.h"
#include "core/regions/format.h"
#include "storage/segment/large_directory.h"

_Atomic uint64_t directory_extent_bound = DIRECTORY_BYTES_MAX;

static _Atomic uint64_t last_known_bytes; /* The directory's length when its header was last readable, or 0. */

void directory_extent_include(uint32_t slots)
{
    uint64_t bytes = region_directory_bytes(slots), bound = directory_extent_max_bytes();
    while (bound < bytes && !atomic_compare_exchange_weak(&directory_extent_bound, &bound, bytes)) {
    }
}

void directory_extent_update(const struct node *node)
{
    if (node->number != node->config->nodes - 1)
        return;
    directory_extent_include(region_configured_slots(node->size, node->config->max_regions));
    uint64_t bytes = node->base + node->size - directory_extent_find_start(node);
    segment_set_large_directory(node->segment, bytes > DIRECTORY_BYTES_MAX);
}

uint64_t directory_extent_find_start(const struct node *node)
{
    uint64_t end = node->base + node->size, known = atomic_load_explicit(&last_known_bytes, memory_order_relaxed),
             bytes = directory_bytes_for(node->size);
    uint8_t encoded[REGION_HEADER_BYTES];
    struct region_header header;
    struct err ignored;
    if (segment_read(node->segment, node->size - REGION_PAGE_BYTES, sizeof encoded, encoded, false) != SEGMENT_DONE)
        return end - (known ? known : bytes);
    if (region_header_decode(encoded, node->size, &header, &ignored) == MCOMP_OK && header.slots <= REGION_SLOTS_MAX) {
        bytes = region_directory_bytes(header.slots);
        directory_extent_include(header.slots);
    }
    if (bytes != known)
        atomic_store_explicit(&last_known_bytes, bytes, memory_order_relaxed);
    return end - bytes;
}
