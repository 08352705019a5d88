/* SPDX-License-Identifier: Apache-2.0 */
/** What is known of the writes to each page: preserve.h counts them. */
#include "storage/segment/internal.h"

void segment_set_time(struct segment *segment, time_t now)
{
    atomic_store_explicit(&segment->preserve.now_s, (uint32_t)now, memory_order_relaxed);
}

uint64_t segment_page_writes(const struct segment *segment, uint64_t offset)
{
    MC_ASSERT(offset < segment->size);
    return atomic_load_explicit(&segment->preserve.writes[offset / PAGE_BYTES].count, memory_order_acquire);
}

void segment_get_writes(const struct segment *segment, uint64_t offset, uint64_t length, uint32_t since_round, struct segment_writes *writes)
{
    MC_ASSERT(offset <= segment->size && length <= segment->size - offset);
    *writes = (struct segment_writes){0};
    uint64_t end = length ? (offset + length - 1) / PAGE_BYTES + 1 : 0;
    for (uint64_t page = offset / PAGE_BYTES; page < end; page++) {
        struct layout_writes *of_page = &segment->preserve.writes[page];
        uint64_t count = atomic_load_explicit(&of_page->count, memory_order_relaxed);
        if (count == 0)
            continue;
        uint32_t time_s = atomic_load_explicit(&of_page->time_s, memory_order_relaxed);
        writes->count += count;
        writes->last_s = time_s > writes->last_s ? time_s : writes->last_s;
        writes->written++;
        writes->changed += atomic_load_explicit(&of_page->round, memory_order_relaxed) >= since_round;
    }
}

bool segment_may_be_written(const struct segment *segment, uint64_t offset, uint64_t length)
{
    for (uint64_t i = offset >> STRIPE_SHIFT; length > 0 && i <= (offset + length - 1) >> STRIPE_SHIFT; i++)
        if (sequence_is_locked(&segment->stripes[i]))
            return lines_meet(&segment->lines, segment->stripes, offset, length, false);
    return false;
}

#define LOOK_BYTES (UINT64_C(16) << 20) /* of pages that are looked at before it is seen whether one has changed */

/* Transactions first: one that is over by then has been counted. And a page that has not changed when it is looked at had not before. */
uint32_t segment_unchanged_since(struct segment *segment)
{
    struct layout_header *header = segment->header;
    uint64_t saved = atomic_load(&header->saved_as);
    struct segment_writes writes = {0};
    if (!saved || atomic_load(&header->restoring) != SEGMENT_RESTORE_NONE || atomic_load(&segment->sessions.prepared) > 0)
        return 0;
    for (uint64_t offset = 0; offset < segment->size && !writes.changed; offset += LOOK_BYTES)
        segment_get_writes(segment, offset, segment->size - offset < LOOK_BYTES ? segment->size - offset : LOOK_BYTES, (uint32_t)(saved >> 32), &writes);
    if (!writes.changed)
        return (uint32_t)saved;
    atomic_compare_exchange_strong(&header->saved_as, &saved, 0); /* it stays so: no later call has to look again */
    return 0;
}
