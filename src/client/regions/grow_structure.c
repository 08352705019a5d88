/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/grow_structure.h"

#include "client/call.h"
#include "client/regions/directory_access.h"

static bool take_migration(const struct query *query, const Mcomp__V1__Response *response)
{
    *(bool *)query->arg = response->node_status->migration && response->node_status->migration->grows_logs;
    return true;
}

enum mcomp_status region_query_migration(const struct region_call *call, uint32_t node, bool *migrates)
{
    return node_status_query(call->grid, node, take_migration, migrates, call->timeout_ms, call->error);
}

enum mcomp_status region_request_length(const struct region_call *call, const struct mcomp_region_info *info,
                                        uint64_t bytes)
{
    Mcomp__V1__OpenPart open = MCOMP__V1__OPEN_PART__INIT;
    Mcomp__V1__Part part = MCOMP__V1__PART__INIT;
    uint32_t node = (uint32_t)(info->address / mcomp_segment_size(call->grid));
    struct mcomp_error error;
    if (!atomic_load_explicit(&call->grid->migrates[node], memory_order_relaxed))
        return MCOMP_RESOURCE_EXHAUSTED;
    part.address = info->address;
    part.length = info->bytes;
    open.part = &part;
    open.min_bytes = bytes;
    enum mcomp_status status =
        call_node(call->grid, WIRE_OP_OPEN_PART, node, &open, NULL, NULL, call->timeout_ms, &error);
    if (status == MCOMP_PERMISSION_DENIED)
        status = region_explain_denial(call, info);
    if (status == MCOMP_OK || status == MCOMP_NOT_FOUND || status == MCOMP_ABORTED)
        return status == MCOMP_OK ? MCOMP_RESOURCE_EXHAUSTED : MCOMP_OK;
    *call->error = error;
    return call->error->status = status == MCOMP_FAILED_PRECONDITION ? MCOMP_RESOURCE_EXHAUSTED : status;
}
