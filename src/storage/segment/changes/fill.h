/* SPDX-License-Identifier: Apache-2.0 */
/** Checksums of stripes, for both sides of a filling (changes.h). Private to segment/. */
#ifndef STORAGE_SEGMENT_CHANGES_FILL_H
#define STORAGE_SEGMENT_CHANGES_FILL_H

#include "storage/segment/changes/recording.h"
#include "storage/segment/internal.h"

/** Numbers that a key stands for, one for each word of a stripe and its counters. Zeroed: of no key. */
struct fill_words {
    uint64_t key;
    uint64_t word[(STRIPE_BYTES + STRIPE_BYTES / PAGE_BYTES * sizeof(struct layout_writes)) / sizeof(uint64_t)];
};

/** What a copy keeps while it is filled. */
struct fill_copy {
    struct fill_words words;
    bool found;         /* there may be bits in differs */
    uint64_t differs[]; /* a bit for each stripe that is not as the sum said, and was not asked for yet */
};

/** Of an open segment; owned by it from then on. False: out of memory. */
MUST_CHECK bool fill_copy_make(struct segment *segment);

/** Compare a stripe with its sum, and note if it differs. */
void fill_compare(struct segment *segment, uint32_t stripe, const struct stripe_sum *sum);

/** What a stripe looks like now. Its permits are held, or nobody else uses the segment. */
struct stripe_sum fill_sum(const struct segment *segment, uint32_t stripe, uint64_t key, struct fill_words *words);

#endif
