/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/drop_fence.h"

#include "base/name.h"
#include "core/structures/dict_layout.h"
#include "server/migration/shared.h"
#include "server/migration/worker_call.h"
#include "server/names/page_epochs.h"
#include "server/recovery/restore_gate.h"
#include "server/request/waiting.h"

struct dropped_part {
    uint64_t offset, region_epoch;
    uint8_t header[DICT_HEADER_BYTES];
};

/** Swaps the header for a tombstone, unless the memory may have a new owner. A new epoch precedes every reuse, and
 * waits for this function, which runs inside the restore gate. */
static enum segment_outcome store_tombstone(void *arg, const struct executor *executor)
{
    const struct dropped_part *part = arg;
    const struct node *node = executor->node;
    uint64_t address = node->base + part->offset;
    uint8_t tombstone[DICT_HEADER_BYTES];
    if (!page_epochs_accept(restore_gate_epochs(node->gate), part->region_epoch, part->offset, sizeof tombstone))
        return SEGMENT_UNDONE;
    dict_init_tombstone(tombstone);
    const struct txn_item list[] = {
        {.address = address, .length = sizeof part->header, .data = part->header, .kind = TXN_ITEM_COMPARE},
        {.address = address, .length = sizeof tombstone, .data = tombstone, .kind = TXN_ITEM_WRITE}};
    struct segment_items items = {.items = list, .count = 2, .base = node->base};
    struct lane_view view;
    return segment_execute(node->segment, executor->writer, NULL, &items, &view, true);
}

/** Reads the part's header. Returns true if it is certain not to be that of a structure. */
static bool is_fenced(const struct node *node, struct dropped_part *part)
{
    return segment_read(node->segment, part->offset, sizeof part->header, part->header, true) == SEGMENT_DONE &&
           !dict_has_magic(part->header);
}

bool drop_fence_parts(const struct node *node, struct workers *workers, const struct region_listing *listing,
                      uint64_t region_epoch, uint64_t restore_id)
{
    bool is_complete = true;
    for (size_t i = 0; i < listing->count; i++) {
        const struct region_entry *entry = &listing->region[i].entry;
        struct dropped_part part = {.offset = entry->info.address - node->base, .region_epoch = region_epoch};
        /* The memory of a suspect entry may hold another user's data. */
        if (entry->state != REGION_DROPPED || entry->is_suspect || !name_has_prefix(entry->info.name) ||
            entry->info.bytes < DICT_HEADER_BYTES || part.offset > node->size - DICT_HEADER_BYTES)
            continue;
        if (restore_gate_is_closed(node->gate))
            return false;
        if (is_fenced(node, &part))
            continue;
        if (dict_has_magic(part.header) && worker_call(workers, restore_id, store_tombstone, &part) == SEGMENT_DONE &&
            is_fenced(node, &part)) {
            waiting_notify_change(node->waiting);
            migration_report_fenced_part(node->migration);
        } else {
            is_complete = false;
        }
    }
    return is_complete;
}
