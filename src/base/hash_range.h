/* SPDX-License-Identifier: Apache-2.0 */
/** The keys that one part of a dictionary owns, as a range of crc32(key). */
#ifndef BASE_HASH_RANGE_H
#define BASE_HASH_RANGE_H

#include <stdbool.h>
#include <stdint.h>

/** Both bounds are inclusive, and first < last. All zero means that no range is set. */
struct hash_range {
    uint32_t first, last;
};

static inline bool hash_range_is_set(struct hash_range range)
{
    return range.last != 0;
}

/** Returns true if the range is unset or well formed. */
static inline bool hash_range_is_valid(struct hash_range range)
{
    return range.first < range.last || (range.first == 0 && range.last == 0);
}

static inline bool hash_range_equals(struct hash_range a, struct hash_range b)
{
    return a.first == b.first && a.last == b.last;
}

static inline bool hash_range_contains(struct hash_range range, uint32_t hash)
{
    return hash >= range.first && hash <= range.last;
}

/** Returns the range of part `number` of a dictionary that was created with `parts` parts, and has never been split. */
static inline struct hash_range hash_range_of_equal_part(uint32_t number, uint32_t parts)
{
    uint64_t first = (((uint64_t)number << 32) + parts - 1) / parts,
             end = ((((uint64_t)number + 1) << 32) + parts - 1) / parts;
    return (struct hash_range){(uint32_t)first, (uint32_t)(end - 1)};
}

/** Converts a dictionary's seed to the id of its part with this range, or that id back to the seed. An unset range
 *  changes nothing. */
static inline uint64_t hash_range_toggle_id(struct hash_range range, uint64_t seed_or_id)
{
    return seed_or_id ^ ((uint64_t)range.first << 32 | range.last);
}

#endif
