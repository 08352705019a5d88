/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/scrub.h"

#include <string.h>

#include "base/minmax.h"

/** Zeroes the parts of [from, to) that are on lost nodes. */
static void zero_lost(const struct placement *placement, uint64_t from, uint64_t to, struct overlay *overlay)
{
    const uint64_t segment = placement->old.segment_bytes;
    to = MIN(to, placement->input->nodes * segment);
    for (uint64_t end; from < to; from = end) {
        end = MIN((from / segment + 1) * segment, to);
        if (placement_is_lost(placement, from))
            overlay_add_zeros(overlay, from, end - from);
    }
}

/** Returns how many bytes at the start of the snapshot's region `old` are still its own in the current region `now`.
 *  Either may be NULL. */
static uint64_t count_kept_bytes(const struct placement *placement, const struct region_entry *old,
                                 const struct region_entry *now, const bool *stays)
{
    if (!old || !now || old->info.address != now->info.address || old->state != REGION_IN_USE ||
        now->state != REGION_IN_USE)
        return 0;
    const struct part *part = part_list_find_address(&placement->old_parts, old->info.address);
    /* The name counts too, because it determines the rights, and clients choose the other fields. */
    bool is_same = entry_is_same_region(old, now) && strcmp(old->info.name, now->info.name) == 0;
    return is_same || (part && stays[part - placement->old_parts.items]) ? MIN(old->info.bytes, now->info.bytes) : 0;
}

static const struct region_entry *find_at_same_address(const struct region_directory *directory,
                                                       const struct region_entry *entry)
{
    for (size_t i = 0; i < directory->count; i++) {
        if (directory->entries[i].info.address == entry->info.address)
            return &directory->entries[i];
    }
    return NULL;
}

/** Handles a snapshot's region that was created over existing data. A drop preserves that data, so it is zeroed only
 *  where another name has it now. */
static void scrub_in_place_region(const struct placement *placement, const struct region_directory *current,
                                  const struct region_entry *old, struct overlay *overlay)
{
    for (size_t i = 0; i < current->count; i++) {
        const struct region_span left = entry_span(old), right = entry_span(&current->entries[i]);
        if (strcmp(old->info.name, current->entries[i].info.name) != 0)
            zero_lost(placement, MAX(left.from, right.from), MIN(left.to, right.to), overlay);
    }
}

void scrub_reassigned_memory(const struct placement *placement, const struct region_directory *current,
                             const bool *stays, struct overlay *overlay)
{
    for (size_t i = 0; i < placement->old.count; i++) {
        const struct region_entry *old = &placement->old.entries[i];
        uint64_t kept = count_kept_bytes(placement, old, find_at_same_address(current, old), stays);
        if (old->info.in_place)
            scrub_in_place_region(placement, current, old, overlay);
        else
            zero_lost(placement, old->info.address + kept, entry_span(old).to, overlay);
    }
    for (size_t i = 0; i < current->count; i++) {
        const struct region_entry *now = &current->entries[i];
        uint64_t kept = count_kept_bytes(placement, find_at_same_address(&placement->old, now), now, stays);
        if (!now->info.in_place)
            zero_lost(placement, now->info.address + kept, entry_span(now).to, overlay);
    }
}
