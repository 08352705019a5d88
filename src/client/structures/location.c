/* SPDX-License-Identifier: Apache-2.0 */
#include "client/structures/location.h"

#include <stdlib.h>
#include <string.h>

#include "base/crc32.h"
#include "client/engine.h"

enum mcomp_status location_check_grid(const struct structure_location *location, const struct mcomp *grid,
                                      struct mcomp_error *error)
{
    if (location->grid == grid)
        return MCOMP_OK;
    const struct config *other = &location->grid->config, *current = &grid->config;
    bool same = strcmp(other->grid, current->grid) == 0 && other->nodes == current->nodes;
    for (uint32_t node = 0; same && node < current->nodes; node++)
        same = strcmp(other->node[node].address.text, current->node[node].address.text) == 0;
    if (same)
        return MCOMP_OK;
    return error_set(
        error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
        "the dictionary, queue or log was opened with a handle whose grid name or node addresses differ: open it with this handle");
}

uint32_t location_hash_key(const void *key, size_t key_bytes)
{
    return crc32_compute(key, key_bytes);
}

static struct part_location *part_at(struct structure_location *location, uint32_t number)
{
    return number ? &location->later[number - 1] : &location->first;
}

static const struct part_location *part_of_hash(struct structure_location *location, uint32_t hash)
{
    uint32_t low = 0, high = location->later_count;
    while (low < high) {
        uint32_t middle = (low + high) / 2;
        if (location->later[middle].range.first <= hash)
            low = middle + 1;
        else
            high = middle;
    }
    return part_at(location, low);
}

struct part_location location_find_part(struct structure_location *location, uint32_t hash)
{
    pthread_mutex_lock(&location->lock);
    struct part_location part = *part_of_hash(location, hash);
    pthread_mutex_unlock(&location->lock);
    return part;
}

struct wire_part location_part_for_hash(struct structure_location *location, uint32_t hash)
{
    struct wire_part part;
    return location_get_only_part(location, &part) ? part : location_find_part(location, hash).part;
}

struct wire_part location_part_for_key(struct structure_location *location, const void *key, size_t key_bytes)
{
    struct wire_part part;
    return location_get_only_part(location, &part)
               ? part
               : location_find_part(location, location_hash_key(key, key_bytes)).part;
}

struct part_location *location_copy_parts(struct structure_location *location, uint32_t *count)
{
    pthread_mutex_lock(&location->lock);
    *count = location->later_count + 1;
    struct part_location *parts = malloc(*count * sizeof *parts);
    for (uint32_t i = 0; parts && i < *count; i++)
        parts[i] = *part_at(location, i);
    pthread_mutex_unlock(&location->lock);
    return parts;
}

/** Returns the current index of a part, or later_count + 1 if it is no longer one of the parts. The caller holds the
 *  lock. */
static uint32_t find_part(struct structure_location *location, const struct wire_part *part)
{
    uint32_t number = 0;
    while (number <= location->later_count && memcmp(&part_at(location, number)->part, part, sizeof *part) != 0)
        number++;
    return number;
}

void location_mark_stale(struct structure_location *location, const struct wire_part *part, bool full)
{
    pthread_mutex_lock(&location->lock);
    uint32_t number = find_part(location, part);
    if (number <= location->later_count) {
        part_at(location, number)->failed = true;
        part_at(location, number)->full |= full;
        location->stale_count++;
    }
    pthread_mutex_unlock(&location->lock);
}

bool location_is_stale(struct structure_location *location, const struct wire_part *part)
{
    pthread_mutex_lock(&location->lock);
    bool stale = location->stale_count != location->resolved_count ||
                 (part && find_part(location, part) > location->later_count);
    pthread_mutex_unlock(&location->lock);
    return stale;
}

bool location_has_failed_part(struct structure_location *location, struct hash_range range)
{
    bool found = false;
    pthread_mutex_lock(&location->lock);
    for (uint32_t i = 0; i <= location->later_count && !found; i++)
        found = part_at(location, i)->failed && hash_range_contains(range, part_at(location, i)->range.first);
    pthread_mutex_unlock(&location->lock);
    return found;
}

bool location_pop_full_part(struct structure_location *location, uint32_t *number, uint64_t *length)
{
    bool found = false;
    pthread_mutex_lock(&location->lock);
    for (uint32_t i = 0; i <= location->later_count && !found; i++) {
        struct part_location *part = part_at(location, i);
        found = part->full;
        part->full = false;
        *number = part->number;
        *length = part->part.length;
    }
    pthread_mutex_unlock(&location->lock);
    return found;
}

uint32_t location_stale_count(struct structure_location *location)
{
    pthread_mutex_lock(&location->lock);
    uint32_t stale_count = location->stale_count;
    pthread_mutex_unlock(&location->lock);
    return stale_count;
}

/** Updates the copy for location_get_only_part(). A reader that sees one of the new fields also sees that the sequence
 *  number has changed. */
static void publish_only_part_locked(struct structure_location *location)
{
    struct only_part *only = &location->only;
    uint64_t invalid = (atomic_load_explicit(&only->sequence, memory_order_relaxed) | 1) + 1;
    atomic_store_explicit(&only->sequence, invalid, memory_order_relaxed);
    if (location->later_count > 0)
        return;
    atomic_store_explicit(&only->address, location->first.part.address, memory_order_release);
    atomic_store_explicit(&only->length, location->first.part.length, memory_order_release);
    atomic_store_explicit(&only->id, location->first.part.id, memory_order_release);
    atomic_store_explicit(&only->sequence, invalid + 1, memory_order_release);
}

void location_update(struct structure_location *location, const struct part_location *first,
                     struct part_location *later, uint32_t later_count, uint32_t resolved_count)
{
    pthread_mutex_lock(&location->lock);
    struct part_location *old = location->later;
    location->first = *first;
    location->later = later;
    location->later_count = later_count;
    location->resolved_count = resolved_count;
    publish_only_part_locked(location);
    pthread_mutex_unlock(&location->lock);
    free(old);
}
