/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/structures/maintenance.h"

#include "cli/place.h"
#include "client/call.h"
#include "client/regions/directory_access.h"
#include "client/regions/handle.h"
#include "client/submit.h"

#define PASSES_MAX 20u /* A pass is repeated if a part grows, migrates or is split meanwhile. */

static bool handle_result(const struct query *query, const Mcomp__V1__Response *response)
{
    Mcomp__V1__Maintenance *request = query->arg;
    const Mcomp__V1__MaintenanceResult *result = response->open_part->maintenance;
    request->block = result ? result->next_block : 0;
    return result != NULL;
}

/** Sends the request, and advances it to the next block. */
static enum mcomp_status send_request(const struct region_call *call, struct mcomp_region *region,
                                      Mcomp__V1__Maintenance *request)
{
    Mcomp__V1__OpenPart open = MCOMP__V1__OPEN_PART__INIT;
    Mcomp__V1__Part part = MCOMP__V1__PART__INIT;
    part.address = region->info.address;
    open.part = &part;
    open.maintenance = request;
    uint32_t node = (uint32_t)(part.address / mcomp_segment_size(call->grid));
    uint64_t deadline_ns = region_io_deadline_ns(call->grid, call->timeout_ms);
    struct mcomp_region_info info = region->info;
    enum mcomp_status status;
    do {
        struct query query = query_create(WIRE_OP_OPEN_PART, &open, handle_result, request);
        struct submission submission = {.kind = WIRE_OP_OPEN_PART, .node = node, .query = &query};
        /* The part can shrink at any time, so confirm only its start, and then use its current length. */
        status = place_confirm(region, part.address, 1, call->timeout_ms, call->error);
        part.length = info.bytes = atomic_load(&region->bytes);
        query.request.region_epoch = region_io_request_epoch(&region->epochs[node]);
        if (status == MCOMP_OK)
            status = call_sync(call->grid, &submission, call->timeout_ms, NULL, call->error);
        if (status == MCOMP_PERMISSION_DENIED)
            status = region_explain_denial(call, &info);
    } while (status == MCOMP_ABORTED && clock_mono_ns() < deadline_ns);
    return status;
}

static enum mcomp_status maintain_part(const struct region_call *call, const struct region_entry *entry,
                                       const Mcomp__V1__Maintenance *request)
{
    Mcomp__V1__Maintenance next = *request;
    struct mcomp_region *region;
    enum mcomp_status status = region_new_handle(call, entry, &region);
    if (status != MCOMP_OK)
        return status;
    do
        status = send_request(call, region, &next);
    while (status == MCOMP_OK && next.block != 0);
    mcomp_region_close(region);
    return status;
}

/* Makes passes over the parts until their number is stable, since a split copies blocks that are not yet scrubbed. */
enum mcomp_status maintain_parts(const struct region_call *call, const char *name,
                                 const Mcomp__V1__Maintenance *request)
{
    uint32_t finished_count = 0;
    for (uint32_t pass = 1;; pass++) {
        struct region_directory directory;
        const struct region_entry *first;
        struct region_parts parts = {0};
        struct err err;
        enum mcomp_status status = region_load_directory(call, &directory);
        if (status != MCOMP_OK)
            return status;
        if (region_lookup(&directory, name, &first, &err) != MCOMP_OK ||
            region_list_parts(&directory, first->info.name, &parts, &err) != MCOMP_OK)
            status = region_set_error(call, &err);
        bool is_last = status != MCOMP_OK || parts.count == finished_count;
        for (uint32_t i = 0; !is_last && status == MCOMP_OK && i < parts.count; i++)
            status = maintain_part(call, parts.entry[i], request);
        region_directory_free(&directory);
        if (is_last || (status != MCOMP_OK && (status != MCOMP_NOT_FOUND || pass >= PASSES_MAX)))
            return status;
        finished_count = status == MCOMP_OK ? parts.count : 0;
    }
}

enum mcomp_status maintain_keep_length(const struct region_call *call, const char *name, uint64_t bytes)
{
    Mcomp__V1__Maintenance request = MCOMP__V1__MAINTENANCE__INIT;
    struct region_directory directory;
    enum mcomp_status status = region_load_directory(call, &directory);
    if (status != MCOMP_OK)
        return status;
    const struct region_entry *entry = region_find(&directory, name);
    request.floor_bytes = bytes;
    if (entry)
        status = maintain_part(call, entry, &request);
    region_directory_free(&directory);
    return status;
}
