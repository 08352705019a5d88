/* SPDX-License-Identifier: Apache-2.0 */
/** Stripe checksums, used by both sides of a resync (changes.h). Private to segment/. */
#ifndef STORAGE_SEGMENT_CHANGES_RESYNC_H
#define STORAGE_SEGMENT_CHANGES_RESYNC_H

#include "storage/segment/changes/recording.h"
#include "storage/segment/internal.h"

/** Expanded checksum key: one value per 64-bit word of a stripe and its counters. A zeroed struct has no key. */
struct checksum_key {
    uint64_t key;
    uint64_t word[(STRIPE_BYTES + STRIPE_BYTES / PAGE_BYTES * sizeof(struct layout_writes)) / sizeof(uint64_t)];
};

/** Resync state on the receiving side. */
struct resync_receiver {
    struct checksum_key words;
    bool found;         /* `differs` may have bits set */
    uint64_t differs[]; /* bitmap of mismatched stripes that have not been requested yet */
};

/** Allocates the segment's resync state, if it has none yet. The segment owns it. Returns false if out of memory. */
MUST_CHECK bool resync_receiver_alloc(struct segment *segment);

/** Compares a stripe with the given checksum, and records a mismatch. */
void stripe_compare_checksum(struct segment *segment, uint32_t stripe, const struct stripe_checksum *sum);

/** Returns the number of data bytes in the stripe. Only the last one may be shorter than STRIPE_BYTES. */
uint64_t stripe_length(const struct segment *segment, uint32_t stripe);

/** Like stripe_compute_checksum(), but without the page counters. */
struct stripe_checksum stripe_compute_data_checksum(const struct segment *segment, uint32_t stripe, uint64_t key,
                                                    struct checksum_key *words);

/** Returns the stripe's current checksum. The caller must hold its permits or have exclusive use of the segment. */
struct stripe_checksum stripe_compute_checksum(const struct segment *segment, uint32_t stripe, uint64_t key,
                                               struct checksum_key *words);

#endif
