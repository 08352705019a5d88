/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/changes/compare.h"

#include "storage/segment/changes/resync.h"
#include "storage/segment/semaphore.h"

struct stripe_extent segment_stripe_extent(const struct segment *segment, uint32_t stripe)
{
    return (struct stripe_extent){(uint64_t)stripe * STRIPE_BYTES, stripe_length(segment, stripe)};
}

enum mcomp_status segment_compare_prepare(struct segment *segment, struct err *err)
{
    return resync_receiver_alloc(segment) ? MCOMP_OK
                                          : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for checksums");
}

void segment_checksum_stripe(struct segment *segment, uint32_t stripe, uint64_t key,
                             void (*publish)(void *arg, const struct data_checksum *checksum), void *arg)
{
    semaphore_read(&segment->stripes[stripe]);
    const struct stripe_checksum sum = stripe_compute_data_checksum(segment, stripe, key, &segment->fill_copy->words);
    publish(arg, &(struct data_checksum){segment_changes_end(segment), stripe, key, sum.sum[0], sum.sum[1]});
    semaphore_read_release(&segment->stripes[stripe]);
}

bool segment_stripe_matches(struct segment *segment, const struct data_checksum *checksum)
{
    const struct stripe_checksum sum =
        stripe_compute_data_checksum(segment, checksum->stripe, checksum->key, &segment->fill_copy->words);
    return sum.sum[0] == checksum->low && sum.sum[1] == checksum->high;
}

/* The data does not change, so this needs no redo record, no preserved pages and no pass through the write gate. */
bool segment_rewrite_stripe(struct segment *segment, uint32_t stripe)
{
    const struct stripe_extent extent = segment_stripe_extent(segment, stripe);
    const uint64_t capacity = recording_range_bytes(extent.bytes);
    struct preserve *preserve = &segment->preserve;
    struct change_log *changes = segment->changes;
    if (!recording_begin(&changes, capacity, false))
        return false;
    semaphore_write(&segment->stripes[stripe]);
    (void)sequence_begin(&segment->stripes[stripe]);
    /* Checkpoints and snapshots skip pages by their counters, which a corruption has not advanced. */
    for (uint64_t page = extent.offset / PAGE_BYTES; page < (extent.offset + extent.bytes) / PAGE_BYTES; page++)
        if (segment_page_writes(segment, page * PAGE_BYTES) > 0 || !preserve_page_is_zero(preserve, page))
            preserve_count(preserve, atomic_load(preserve->cap_word), page);
    recording_put_range_if_on(changes, extent.offset, extent.bytes);
    sequence_end(&segment->stripes[stripe]);
    semaphore_write_release(&segment->stripes[stripe]);
    recording_end(changes, capacity);
    return true;
}
