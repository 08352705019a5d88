/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/local_directory.h"

#include <inttypes.h>
#include <stdlib.h>

#include "storage/segment/changes/journaled.h"

static enum mcomp_status read_segment(void *self, uint64_t address, void *bytes, size_t length, struct err *err)
{
    const struct node *node = self;
    if (segment_read(node->segment, address - node->base, length, bytes, true) != SEGMENT_DONE)
        return err_set(err, MCOMP_UNAVAILABLE, "a transaction is changing the region directory: try again");
    return MCOMP_OK;
}

enum mcomp_status local_directory_read(struct region_directory *directory, const struct node *node, struct err *err)
{
    const struct region_source source = {.grid_bytes = config_grid_bytes(node->config),
                                         .segment_bytes = node->size,
                                         .atomic_bytes = node->max_message,
                                         .read = read_segment,
                                         .self = (void *)(uintptr_t)node};
    MC_ASSERT(node_holds_directory(node));
    return region_directory_read(directory, &source, err);
}

static int compare_addresses(const void *a, const void *b)
{
    uint64_t left = ((const struct listed_region *)a)->entry.info.address,
             right = ((const struct listed_region *)b)->entry.info.address;
    return left < right ? -1 : left > right;
}

/** Decodes the slots, which are stored last one first. */
static void decode_entries(const struct region_directory *directory, const uint8_t *slots,
                           struct region_listing *listing, struct err *damage)
{
    for (uint32_t slot = 0, used = directory->header.used; slot < used; slot++) {
        struct region_entry *entry = &listing->region[listing->count].entry;
        entry->slot = slot;
        if (region_entry_decode(slots + (size_t)(used - 1 - slot) * REGION_ENTRY_BYTES,
                                region_directory_start(directory), entry, damage) != MCOMP_OK ||
            entry->state == REGION_FREE)
            continue;
        if (entry->is_extended &&
            (entry->info.address < directory->grid_bytes ||
             (entry->info.address + entry->info.bytes - 1) / directory->segment_bytes >= GRID_NODES_MAX))
            (void)err_set(damage, MCOMP_DATA_LOSS,
                          "entry %" PRIu32 " of the region directory is damaged: a program wrote over it", slot);
        else
            listing->count++;
    }
    qsort(listing->region, listing->count, sizeof *listing->region, compare_addresses);
}

enum segment_outcome local_directory_list(const struct node *node, const uint8_t header[REGION_HEADER_BYTES],
                                          struct region_listing *listing, struct err *damage)
{
    struct region_directory directory = {.grid_bytes = config_grid_bytes(node->config), .segment_bytes = node->size};
    if (region_header_decode(header, node->size, &directory.header, damage) != MCOMP_OK)
        return SEGMENT_DONE;
    size_t slot_bytes = (size_t)directory.header.used * REGION_ENTRY_BYTES;
    uint8_t *slots = malloc(slot_bytes + REGION_HEADER_BYTES);
    listing->directory_slots = directory.header.slots;
    listing->region = calloc(directory.header.used + 1, sizeof *listing->region);
    enum segment_outcome outcome = SEGMENT_UNDONE;
    if (slots && listing->region)
        outcome = segment_read(node->segment, region_header_address(node->size) - slot_bytes,
                               slot_bytes + REGION_HEADER_BYTES, slots, true);
    if (outcome == SEGMENT_DONE && memcmp(slots + slot_bytes, header, REGION_HEADER_BYTES) != 0)
        outcome = SEGMENT_BUSY;
    if (outcome == SEGMENT_DONE)
        decode_entries(&directory, slots, listing, damage);
    free(slots);
    return outcome;
}

uint64_t local_directory_journal_position(const struct node *node)
{
    uint64_t bytes = directory_bytes_for(node->size);
    return segment_journal_required_position(node->segment, node->size - bytes, bytes);
}

Mcomp__V1__ListedRegion *local_directory_encode_entry(struct arena *arena, const struct region_entry *entry)
{
    Mcomp__V1__ListedRegion *listed = arena_alloc(arena, sizeof *listed + REGION_ENTRY_BYTES);
    if (!listed)
        return NULL;
    *listed = (Mcomp__V1__ListedRegion)MCOMP__V1__LISTED_REGION__INIT;
    listed->slot = entry->slot;
    listed->entry = (ProtobufCBinaryData){REGION_ENTRY_BYTES, (uint8_t *)(listed + 1)};
    region_entry_encode(entry, listed->entry.data);
    return listed;
}

enum execute_result local_directory_redirect(const struct node *node, const struct wire_request *request,
                                             struct reply *reply)
{
    struct wire_request for_header = *request;
    for_header.address = region_header_address(config_grid_bytes(node->config));
    for_header.length = REGION_HEADER_BYTES;
    return reply_fail(node, &for_header, reply, MCOMP_WRONG_NODE,
                      "this request is for the node that holds the region directory");
}
