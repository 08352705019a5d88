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

size_t name_index_first(const struct name_index *index, size_t count, const char *name)
{
    return index && index->count == count ? index->link[index->capacity + find_bucket(index, name)] : 0;
}
