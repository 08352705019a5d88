/* SPDX-License-Identifier: Apache-2.0 */
/** Compares the stripes of two copies that are in sync, while clients write. See docs/internals/replication.md.
 *
 *  The checksums cover only the data. They are not records, so a comparison leaves the change log and the journals
 *  alone. Only one thread per segment may call these functions. */
#ifndef STORAGE_SEGMENT_CHANGES_COMPARE_H
#define STORAGE_SEGMENT_CHANGES_COMPARE_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

struct segment;

/** The keyed checksum of a stripe's data. */
struct data_checksum {
    uint64_t position; /* The checksum includes exactly the changes whose records precede this position. */
    uint32_t stripe;
    uint64_t key, low, high;
};

/** A range of the segment's data. */
struct stripe_extent {
    uint64_t offset, bytes;
};

struct stripe_extent segment_stripe_extent(const struct segment *segment, uint32_t stripe);

/** Allocates the memory for computing checksums, unless the segment has it already. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status segment_compare_prepare(struct segment *segment, struct err *err);

/** Computes a stripe's checksum with a random nonzero key, and passes it to `publish` while the stripe is still locked.
 *  A thread that sees the record of a later change to the stripe therefore also sees what `publish` has stored. */
void segment_checksum_stripe(struct segment *segment, uint32_t stripe, uint64_t key,
                             void (*publish)(void *arg, const struct data_checksum *checksum), void *arg);

/** Returns true if a follower's stripe has this checksum now. Ignores the position. */
bool segment_stripe_matches(struct segment *segment, const struct data_checksum *checksum);

/** Records a write of the stripe's own data, which carries it to the other copy, both journals and the next snapshot.
 *  Returns false, and does nothing, if the change log is full. */
MUST_CHECK bool segment_rewrite_stripe(struct segment *segment, uint32_t stripe);

#endif
