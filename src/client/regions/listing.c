/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/listing.h"

#include <stdlib.h>

#include "client/call.h"
#include "client/regions/directory_access.h"
#include "client/regions/region_io.h"
#include "client/submit.h"

/** The state of a fetch that may take several requests. */
struct fetch {
    struct region_listing *listing;
    uint64_t grid_bytes;
    uint32_t next_slot; /* where the next request starts */
    bool is_complete, is_out_of_memory;
};

static bool add_regions(struct fetch *fetch, const Mcomp__V1__ListRegionsResult *result)
{
    struct region_listing *listing = fetch->listing;
    const struct region_directory directory = {.grid_bytes = fetch->grid_bytes,
                                               .header.slots = result->directory_slots};
    struct listed_region *larger = realloc(listing->region, (listing->count + result->n_regions + 1) * sizeof *larger);
    struct err ignored;
    fetch->is_out_of_memory = !larger;
    if (!larger)
        return true;
    listing->region = larger;
    for (size_t i = 0; i < result->n_regions; i++) {
        const Mcomp__V1__ListedRegion *sent = result->regions[i];
        struct listed_region *region = &listing->region[listing->count];
        if (sent->entry.len != REGION_ENTRY_BYTES || (listing->count > 0 && sent->slot <= region[-1].entry.slot))
            return false;
        *region = (struct listed_region){.entry.slot = sent->slot, .grants_rights = sent->grants_rights};
        listing->count += region_entry_decode(sent->entry.data, region_directory_start(&directory), &region->entry,
                                              &ignored) == MCOMP_OK &&
                          region->entry.state != REGION_FREE;
    }
    return true;
}

static bool handle_page(const struct query *query, const Mcomp__V1__Response *response)
{
    struct fetch *fetch = query->arg;
    struct region_listing *listing = fetch->listing;
    const Mcomp__V1__ListRegionsResult *result = response->list_regions;
    if (result->version == 0 || (result->next_slot != 0 && result->next_slot <= fetch->next_slot))
        return false;
    /* the directory has changed between two pages: start over */
    if (fetch->next_slot != 0 && result->version != listing->version) {
        listing->count = fetch->next_slot = 0;
        return true;
    }
    listing->version = result->version;
    listing->has_parts = result->with_parts;
    listing->is_unchanged = result->unchanged;
    listing->directory_slots = result->directory_slots;
    fetch->next_slot = result->next_slot;
    fetch->is_complete = result->next_slot == 0;
    return add_regions(fetch, result);
}

enum mcomp_status region_listing_fetch(struct mcomp *grid, const struct region_listing_query *query,
                                       struct region_listing *listing, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct fetch fetch = {.listing = listing, .grid_bytes = mcomp_size(grid)};
    const struct region_call call = {.grid = grid, .error = error};
    uint64_t deadline_ns = region_io_deadline_ns(grid, timeout_ms);
    enum mcomp_status status = MCOMP_OK;
    struct err err;
    *listing = (struct region_listing){0};
    while (status == MCOMP_OK && !fetch.is_complete) {
        Mcomp__V1__ListRegions request = MCOMP__V1__LIST_REGIONS__INIT;
        request.node = query->node;
        request.known_version = query->known_version;
        request.with_parts = query->with_parts;
        request.cached = query->cached;
        request.first_slot = fetch.next_slot;
        struct query page = query_create(WIRE_OP_LIST_REGIONS, &request, handle_page, &fetch);
        struct submission submission = {
            .kind = WIRE_OP_LIST_REGIONS, .node = query->cached ? query->node : mcomp_nodes(grid) - 1, .query = &page};
        status = call_sync_cancellable(grid, &submission, query->cancel, region_io_remaining_ms(deadline_ns), error);
        if (status == MCOMP_OK && fetch.is_out_of_memory) {
            (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the list of regions");
            status = region_set_error(&call, &err);
        }
    }
    if (status != MCOMP_OK)
        region_listing_free(listing);
    return status;
}

void region_listing_refresh(struct mcomp *grid, uint32_t node, uint32_t timeout_ms)
{
    Mcomp__V1__ListRegions request = MCOMP__V1__LIST_REGIONS__INIT;
    request.refresh = true;
    (void)!call_node(grid, WIRE_OP_LIST_REGIONS, node, &request, NULL, NULL, timeout_ms, NULL);
}

void region_listing_free(struct region_listing *listing)
{
    free(listing->region);
    *listing = (struct region_listing){0};
}
