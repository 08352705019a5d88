/* SPDX-License-Identifier: Apache-2.0 */
/** A hash index of the positions in an array of named things. It yields candidates, whose names the caller compares.
 *
 *  Names are related, and in one chain, if they differ only in the prefix of a structure or in the spelling of colons.
 *  So one chain has all parts of a dictionary. */
#ifndef CORE_REGIONS_NAME_INDEX_H
#define CORE_REGIONS_NAME_INDEX_H

#include <stddef.h>
#include <stdint.h>

#define NAME_INDEX_END UINT32_MAX

struct name_index {
    uint32_t buckets, capacity;
    uint32_t count;  /* The positions below this number are indexed. */
    uint32_t link[]; /* The next of each position, then the first of each bucket, then the last of each. */
};

/** Creates an empty index, which the caller frees with free(). Returns NULL if out of memory. */
struct name_index *name_index_create(size_t capacity);

/** Returns a copy, or NULL if `index` is NULL or memory is short. */
struct name_index *name_index_copy(const struct name_index *index);

/** Adds the next position. Does nothing if the index is NULL or full. */
void name_index_append(struct name_index *index, const char *name);

/** Adds a position, and raises those from there on by one. Does nothing if the index is NULL or full. */
void name_index_insert(struct name_index *index, size_t position, const char *name);

/** Removes a position, which has this name, and lowers the later ones by one. Accepts NULL. */
void name_index_remove(struct name_index *index, size_t position, const char *name);

/** Returns the first position that may have a related name, in an array of `count` elements. If there is none, the
 *  result is at least `count`. If the index is NULL or has another count, all positions are candidates. */
size_t name_index_first(const struct name_index *index, size_t count, const char *name);

/** Like name_index_first(), for the next higher candidate. */
static inline size_t name_index_next(const struct name_index *index, size_t count, size_t position)
{
    return index && index->count == count ? index->link[position] : position + 1;
}

/** Loops over the candidates in a struct that has the members `index` and `count`. */
#define FOR_EACH_CANDIDATE(position, list, name)                                                             \
    for (size_t position = name_index_first((list)->index, (list)->count, name); (position) < (list)->count; \
         (position) = name_index_next((list)->index, (list)->count, position))

#endif
