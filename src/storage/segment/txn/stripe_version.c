/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/txn/stripe_version.h"

#include "storage/segment/internal.h"

uint64_t segment_stripe_version(const struct segment *segment, uint64_t offset)
{
    uint64_t sequence = atomic_load_explicit(&segment->stripes[offset >> STRIPE_SHIFT].sequence, memory_order_relaxed);
    return sequence / ((LAYOUT_SEQUENCE_STORING | LAYOUT_SEQUENCE_LOCKED) + 1);
}
