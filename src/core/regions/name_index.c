/* SPDX-License-Identifier: Apache-2.0 */
#include "core/regions/name_index.h"

#include <stdlib.h>

#include "base/le.h"
#include "core/regions/format.h"

static uint32_t find_bucket(const struct name_index *index, const char *name)
{
    char stored[MCOMP_REGION_NAME_BYTES];
    uint8_t padded[MCOMP_REGION_NAME_BYTES - 1] = {0};
    uint64_t hash = 0;
    if (region_is_structure_name(name))
        name = strchr(name, '/') + 1;
    if (strchr(name, ':'))
        name = region_stored_name(name, stored);
    size_t length = strnlen(name, sizeof padded);
    memcpy(padded, name, length);
    for (size_t at = 0; at < length; at += sizeof hash) {
        hash = (hash ^ le64_get(padded + at)) * UINT64_C(0xd6e8feb86659fd93);
        hash ^= hash >> 32;
    }
    return (uint32_t)hash % index->buckets;
}

struct name_index *name_index_create(size_t capacity)
{
    size_t buckets = capacity | 1, link_bytes = (capacity + 2 * buckets) * sizeof(uint32_t);
    struct name_index *index = malloc(sizeof *index + link_bytes);
    if (!index)
        return NULL;
    *index = (struct name_index){.buckets = (uint32_t)buckets, .capacity = (uint32_t)capacity};
    memset(index->link, 0xff, link_bytes);
    return index;
}

struct name_index *name_index_copy(const struct name_index *index)
{
    if (!index)
        return NULL;
    size_t bytes = sizeof *index + (index->capacity + (size_t)2 * index->buckets) * sizeof *index->link;
    struct name_index *copy = malloc(bytes);
    return copy ? memcpy(copy, index, bytes) : NULL;
}

void name_index_append(struct name_index *index, const char *name)
{
    if (!index || index->count == index->capacity)
        return;
    uint32_t *first = &index->link[index->capacity + find_bucket(index, name)], *last = first + index->buckets;
    *(*first == NAME_INDEX_END ? first : &index->link[*last]) = index->count;
    *last = index->count++;
}

/** Adds `change` to all links to positions from `first` on. */
static void renumber_links(struct name_index *index, uint32_t first, uint32_t change)
{
    uint32_t *link = index->link;
    for (size_t i = 0, count = index->capacity + (size_t)2 * index->buckets; i < count; i++)
        link[i] += link[i] - first < NAME_INDEX_END - first ? change : 0;
}

/** Returns the first link in a chain that leads to `position` or beyond. Sets *previous to the position that has this
 *  link, or to NAME_INDEX_END if it is the chain's head. */
static uint32_t *find_link(struct name_index *index, uint32_t *head, size_t position, uint32_t *previous)
{
    uint32_t *link = head;
    for (*previous = NAME_INDEX_END; *link < position; link = &index->link[*link])
        *previous = *link;
    return link;
}

void name_index_insert(struct name_index *index, size_t position, const char *name)
{
    if (!index || index->count == index->capacity)
        return;
    if (position < index->count) {
        memmove(&index->link[position + 1], &index->link[position], (index->count - position) * sizeof *index->link);
        renumber_links(index, (uint32_t)position, 1);
    }
    index->count++;
    uint32_t previous, *head = &index->link[index->capacity + find_bucket(index, name)];
    uint32_t *link = find_link(index, head, position, &previous);
    if (*link == NAME_INDEX_END)
        head[index->buckets] = (uint32_t)position;
    index->link[position] = *link;
    *link = (uint32_t)position;
}

void name_index_remove(struct name_index *index, size_t position, const char *name)
{
    if (!index)
        return;
    uint32_t previous, *head = &index->link[index->capacity + find_bucket(index, name)];
    uint32_t *link = find_link(index, head, position, &previous);
    *link = index->link[position];
    if (*link == NAME_INDEX_END)
        head[index->buckets] = previous;
    index->count--;
    memmove(&index->link[position], &index->link[position + 1], (index->count - position) * sizeof *index->link);
    index->link[index->count] = NAME_INDEX_END;
    if (position < index->count)
        renumber_links(index, (uint32_t)position, UINT32_MAX);
}

size_t name_index_first(const struct name_index *index, size_t count, const char *name)
{
    return index && index->count == count ? index->link[index->capacity + find_bucket(index, name)] : 0;
}
