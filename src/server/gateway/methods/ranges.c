/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/methods/ranges.h"

#include <inttypes.h>

#include "base/minmax.h"
#include "client/growth.h"
#include "client/regions/handle.h"

#define TRANSFER_BYTES_MAX (3u << 20)

uint32_t range_transfer_bytes_max(const struct rpc *rpc)
{
    uint64_t max_message = mcomp_max_message(rpc_grid(rpc));
    return (uint32_t)MIN(max_message, TRANSFER_BYTES_MAX);
}

enum mcomp_status range_check(const struct range *range, const struct rpc *rpc, struct err *err)
{
    if (range->base == RANGE_BASE_NONE)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the range has no base: set either region or address");
    if (range->length > range_transfer_bytes_max(rpc))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the range has %" PRIu64 " bytes, and one call can transfer at most %" PRIu32
                       ": use several calls",
                       range->length, range_transfer_bytes_max(rpc));
    return MCOMP_OK;
}

/* ---- in a region ---- */

static void on_region(void *arg, struct resource *resource)
{
    struct range *range = arg;
    range->region = resource;
    if (!resource) {
        rpc_fail(range->rpc, MCOMP_NOT_FOUND,
                 "there is no region %.*s: check the name, or create it with CreateResource", (int)range->name.len,
                 (const char *)range->name.data);
        return;
    }
    bool fits = mcomp_region_address(resource->region, range->offset, range->length, &range->address, NULL) == MCOMP_OK;
    /* In these two cases no node would check that the cached region is current. */
    if ((!fits || range->length == 0) && !resource_is_fresh(range->rpc, resource))
        resource_refresh(range->rpc, resource, false, on_region, range);
    else if (!fits)
        rpc_fail(range->rpc, MCOMP_OUT_OF_RANGE,
                 "%" PRIu64 " bytes at offset %" PRIu64 " are not within the region %s, which has %" PRIu64 " bytes",
                 range->length, range->offset, resource->name, mcomp_region_info(resource->region)->bytes);
    else
        range->ready(range->arg);
}

/* ---- at an address ---- */

static bool fits_grid(const struct range *range)
{
    uint64_t size = mcomp_total_size(rpc_grid(range->rpc));
    return range->address <= size && range->length <= size - range->address;
}

static void on_nodes_refreshed(void *arg, const struct mcomp_completion *completion)
{
    struct range *range = arg;
    if (completion->status != MCOMP_OK)
        rpc_fail_with(range->rpc, completion->error, MCOMP_NOT_DONE);
    else if (!fits_grid(range))
        rpc_fail(range->rpc, MCOMP_OUT_OF_RANGE,
                 "%" PRIu64 " bytes at address %" PRIu64 " are not within the grid, which has %" PRIu64 " bytes",
                 range->length, range->address, mcomp_total_size(rpc_grid(range->rpc)));
    else
        range->ready(range->arg);
}

void range_refresh_nodes(struct rpc *rpc, mcomp_callback callback, void *arg)
{
    struct nodes_query *query = rpc_alloc_buffer(rpc, sizeof *query);
    struct mcomp_error error;
    if (!query)
        rpc_fail_no_memory(rpc);
    else if (queue_refresh_nodes(rpc_queue(rpc), rpc_node(rpc), query, rpc_time_left_ms(rpc), callback, arg, &error) !=
             MCOMP_OK)
        rpc_fail_with(rpc, &error, MCOMP_NOT_DONE);
}

void range_resolve(struct rpc *rpc, struct range *range, void (*ready)(void *arg), void *arg)
{
    struct err err;
    range->rpc = rpc;
    range->ready = ready;
    range->arg = arg;
    range->address = range->base_address + range->offset; /* both are below 2^63 */
    if (range_check(range, rpc, &err) != MCOMP_OK)
        rpc_fail(rpc, err.code, "%s", err.text);
    else if (range->region)
        resource_refresh(rpc, range->region, false, on_region, range);
    else if (range->base == RANGE_BASE_REGION)
        resource_open(rpc, RESOURCE_REGION, range->name, false, on_region, range);
    else if (fits_grid(range))
        ready(arg);
    else
        range_refresh_nodes(rpc, on_nodes_refreshed, range);
}

/* ---- guards ---- */

void range_guards_reset(struct range_guards *guards)
{
    for (uint32_t node = 0; node < GRID_NODES_MAX; node++)
        atomic_init(&guards->epochs[node].remote, REGION_EPOCH_NONE);
}

void range_guard(struct range_guards *guards, const struct range *range)
{
    if (!range->region || range->length == 0)
        return;
    const struct mcomp_region *region = range->region->region;
    uint64_t segment = mcomp_segment_size(region->grid);
    for (uint64_t node = range->address / segment; node <= (range->address + range->length - 1) / segment; node++) {
        uint64_t epoch = atomic_load(&region->epochs[node].remote), other = atomic_load(&guards->epochs[node].remote);
        /* Of two different epochs at least one is stale. Nodes refuse 0, which stands for an unknown one. */
        atomic_init(&guards->epochs[node].remote, other == REGION_EPOCH_NONE || other == epoch ? epoch : 0);
    }
}
