/* SPDX-License-Identifier: Apache-2.0 */
/** Optimistic reads for hot loops: the inline form of segment_look() and segment_stood_still(), one stripe at a time.
 *
 *  Take a stamp of each stripe before the first load from it, and check all stamps after the last load from any. If
 *  they are unchanged, the bytes formed a consistent state. Until then they may be arbitrary, so load each value that
 *  is checked only once. */
#ifndef STORAGE_SEGMENT_STRIPE_STAMP_H
#define STORAGE_SEGMENT_STRIPE_STAMP_H

#include "storage/segment/copy.h"
#include "storage/segment/layout.h"

/** The parts of a segment's mapping that optimistic readers use. Valid while the segment is open. Callers must check
 *  their offsets. */
struct segment_mapping {
    const uint8_t *bytes;
    const struct stripe *stripes;
    const struct layout_writes *writes;    /* Per page. */
    const struct layout_session *sessions; /* Only for prefetching. */
    uint32_t session_count;
};

struct segment_mapping segment_get_mapping(const struct segment *segment);

/** A stripe's sequence number at some point in time. */
struct stripe_stamp {
    const struct stripe *stripe;
    uint64_t sequence;
};

/** Stamps the stripe that contains `offset`. Returns false if it is being written or has locked lines. */
static inline bool stripe_stamp_take(struct stripe_stamp *stamp, const struct stripe *stripes, uint64_t offset)
{
    stamp->stripe = &stripes[offset >> STRIPE_SHIFT];
    stamp->sequence = atomic_load_explicit(&stamp->stripe->sequence, memory_order_acquire);
    return !(stamp->sequence & (LAYOUT_SEQUENCE_STORING | LAYOUT_SEQUENCE_LOCKED));
}

#if COPY_ATOMICALLY /* ThreadSanitizer's runtime defines these, but has no header for them. */
void AnnotateIgnoreReadsBegin(const char *file, int line);
void AnnotateIgnoreReadsEnd(const char *file, int line);
#endif

/** Starts loads from an unlocked stripe, which race with writers by design. ThreadSanitizer ignores all of this
 *  thread's accesses until optimistic_loads_end(), so enclose nothing else. Does nothing in other builds. */
static inline void optimistic_loads_begin(void)
{
#if COPY_ATOMICALLY
    AnnotateIgnoreReadsBegin(__FILE__, __LINE__);
#endif
}

static inline void optimistic_loads_end(void)
{
#if COPY_ATOMICALLY
    AnnotateIgnoreReadsEnd(__FILE__, __LINE__);
    __sync_synchronize(); /* copy_fence_after_loads() is empty in this build. */
#endif
}

/** Returns true if no writer has been in the stripe since it was stamped. */
static inline bool stripe_stamp_is_current(const struct stripe_stamp *stamp)
{
    copy_fence_after_loads();
    return atomic_load_explicit(&stamp->stripe->sequence, memory_order_relaxed) == stamp->sequence;
}

#endif
