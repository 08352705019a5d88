/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/local_directory.h"

#include <stdlib.h>

#include "server/names/directory/extent.h"
#include "storage/segment/changes/journaled.h"

enum mcomp_status local_directory_read(struct region_directory *directory, const struct node *node, struct err *err)
{
    struct directory_image *image;
    MC_ASSERT(node_holds_directory(node));
    *directory = (struct region_directory){0};
    enum segment_outcome outcome = directory_cache_acquire(node, true, &image);
    if (outcome == SEGMENT_UNDONE)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the region directory");
    if (outcome != SEGMENT_DONE)
        return err_set(err, MCOMP_UNAVAILABLE, "a transaction is changing the region directory: try again");
    enum mcomp_status status = directory_image_lend(image, directory, err);
    if (status == MCOMP_OK && !region_directory_unshare(directory))
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the region directory");
    return status;
}

bool local_directory_list(const struct region_directory *directory, const char *name, struct region_listing *listing)
{
    struct region_directory searched = *directory;
    size_t count = 0;
    if (!name[0])
        searched.index = NULL;
    FOR_EACH_CANDIDATE (i, &searched, name)
        count++;
    listing->directory_slots = directory->header.slots;
    listing->region = calloc(count + 1, sizeof *listing->region);
    if (!listing->region)
        return false;
    FOR_EACH_CANDIDATE (i, &searched, name)
        listing->region[listing->count++].entry = directory->entries[i];
    return true;
}

uint64_t local_directory_journal_position(const struct node *node)
{
    uint64_t bytes = node->base + node->size - directory_extent_find_start(node);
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
