/* SPDX-License-Identifier: Apache-2.0 */
/** A set of grid addresses, for transferring only part of a snapshot. */
#ifndef STORAGE_SNAPSHOT_RANGES_H
#define STORAGE_SNAPSHOT_RANGES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "snapshot.pb-c.h"

#define SNAPSHOT_RANGES_MAX 264u     /* enough for all parts of a dictionary and the region directory */
#define SNAPSHOT_PULL_RANGES_MAX 32u /* maximum number of ranges in one PullFile request */

/** Ranges [start[i], end[i]), ascending, neither empty nor touching. A zeroed set is empty. */
struct snapshot_ranges {
    size_t count;
    uint64_t start[SNAPSHOT_RANGES_MAX], end[SNAPSHOT_RANGES_MAX];
};

/** Adds [start, end). If the set is full, two neighboring ranges are joined, so the set may gain more addresses than
 *  requested. */
void snapshot_ranges_add(struct snapshot_ranges *set, uint64_t start, uint64_t end);

/** Returns the first address of the set at or after `address`, or UINT64_MAX. */
uint64_t snapshot_ranges_next(const struct snapshot_ranges *set, uint64_t address);

/** Returns true if the set contains any address of [start, end). */
bool snapshot_ranges_overlap(const struct snapshot_ranges *set, uint64_t start, uint64_t end);

/** Returns true if the set contains all addresses of [start, end). */
bool snapshot_ranges_contain(const struct snapshot_ranges *set, uint64_t start, uint64_t end);

/** Returns true if the set contains all addresses of `subset`. */
bool snapshot_ranges_contain_all(const struct snapshot_ranges *set, const struct snapshot_ranges *subset);

/** Sets *part to the addresses of `set` within [start, end), joining ranges until they fit into a PullFile request. */
void snapshot_ranges_clip(const struct snapshot_ranges *set, uint64_t start, uint64_t end,
                          struct snapshot_ranges *part);

/** Sets *set to the addresses that the request asks for: all of them if it names no ranges. Returns false if its ranges
 *  are malformed. */
bool snapshot_ranges_from_request(const Mcomp__Snapshot__V1__PullFile *pull, struct snapshot_ranges *set);

#endif
