/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/snapshot/ranges.h"

#include <string.h>

#include "base/minmax.h"

/** Returns the index of the first range that ends after `address`, or set->count. */
static size_t find_range(const struct snapshot_ranges *set, uint64_t address)
{
    size_t low = 0, high = set->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (set->end[middle] <= address)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/** Replaces the ranges [first, last) by [start, end). */
static void replace_ranges(struct snapshot_ranges *set, size_t first, size_t last, uint64_t start, uint64_t end)
{
    memmove(set->start + first + 1, set->start + last, (set->count - last) * sizeof *set->start);
    memmove(set->end + first + 1, set->end + last, (set->count - last) * sizeof *set->end);
    set->start[first] = start;
    set->end[first] = end;
    set->count = set->count + 1 - (last - first);
}

/** Joins the two ranges with the smallest gap between them. */
static void join_closest(struct snapshot_ranges *set)
{
    size_t best = 0;
    for (size_t i = 1; i + 1 < set->count; i++)
        if (set->start[i + 1] - set->end[i] < set->start[best + 1] - set->end[best])
            best = i;
    replace_ranges(set, best, best + 2, set->start[best], set->end[best + 1]);
}

void snapshot_ranges_add(struct snapshot_ranges *set, uint64_t start, uint64_t end)
{
    if (start >= end)
        return;
    if (set->count == SNAPSHOT_RANGES_MAX)
        join_closest(set);
    size_t first = start ? find_range(set, start - 1) : 0, last = first;
    for (; last < set->count && set->start[last] <= end; last++) {
        start = MIN(set->start[last], start);
        end = MAX(set->end[last], end);
    }
    replace_ranges(set, first, last, start, end);
}

uint64_t snapshot_ranges_next(const struct snapshot_ranges *set, uint64_t address)
{
    size_t i = find_range(set, address);
    return i == set->count ? UINT64_MAX : MAX(set->start[i], address);
}

bool snapshot_ranges_overlap(const struct snapshot_ranges *set, uint64_t start, uint64_t end)
{
    return snapshot_ranges_next(set, start) < end;
}

bool snapshot_ranges_contain(const struct snapshot_ranges *set, uint64_t start, uint64_t end)
{
    size_t i = find_range(set, start);
    return start >= end || (i < set->count && set->start[i] <= start && end <= set->end[i]);
}

bool snapshot_ranges_contain_all(const struct snapshot_ranges *set, const struct snapshot_ranges *subset)
{
    for (size_t i = 0; i < subset->count; i++)
        if (!snapshot_ranges_contain(set, subset->start[i], subset->end[i]))
            return false;
    return true;
}

void snapshot_ranges_clip(const struct snapshot_ranges *set, uint64_t start, uint64_t end, struct snapshot_ranges *part)
{
    part->count = 0;
    for (size_t i = find_range(set, start); i < set->count && set->start[i] < end; i++)
        snapshot_ranges_add(part, MAX(set->start[i], start), MIN(set->end[i], end));
    while (part->count > SNAPSHOT_PULL_RANGES_MAX)
        join_closest(part);
}

bool snapshot_ranges_from_request(const Mcomp__Snapshot__V1__PullFile *pull, struct snapshot_ranges *set)
{
    set->count = 0;
    if (pull->n_range_start != pull->n_range_end || pull->n_range_start > SNAPSHOT_PULL_RANGES_MAX)
        return false;
    if (pull->n_range_start == 0)
        snapshot_ranges_add(set, 0, UINT64_MAX);
    for (size_t i = 0; i < pull->n_range_start; i++) {
        if (pull->range_start[i] >= pull->range_end[i] || (i > 0 && pull->range_start[i] < pull->range_end[i - 1]))
            return false;
        snapshot_ranges_add(set, pull->range_start[i], pull->range_end[i]);
    }
    return true;
}
