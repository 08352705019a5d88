/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/peers.h"

#include <inttypes.h>

#include "base/clock.h"
#include "client/regions/grow_structure.h"
#include "client/regions/region_io.h"
#include "server/migration/update.h"
#include "server/recovery/survey.h"

#define QUERY_TIMEOUT_MS 500u
#define CHECK_VALID_NS UINT64_C(60000000000)
#define PROBE_TIMEOUT_MS 250u
#define PROBE_PAUSE_MIN_NS UINT64_C(1000000000)
#define PROBE_PAUSE_MAX_NS UINT64_C(8000000000)

static bool is_silent(const struct migration_context *context, uint32_t node)
{
    return clock_mono_ns() < context->silence[node].retry_ns;
}

enum mcomp_status peers_probe(struct migration_context *context, uint64_t address)
{
    uint32_t node = (uint32_t)(address / context->node->size);
    struct peer_silence *silence = &context->silence[node];
    uint8_t byte;
    if (node == context->node->number)
        return MCOMP_OK;
    if (!is_silent(context, node)) {
        /* A read from the same machine does not need the server, and a node that has lost its memory still reports its
         * status. */
        enum mcomp_status status =
            region_io_fetch_epoch(context->call.grid, node, PROBE_TIMEOUT_MS, context->call.error);
        if (status == MCOMP_OK)
            status = mcomp_read(context->call.grid, address, &byte, sizeof byte, PROBE_TIMEOUT_MS, context->call.error);
        /* The work itself reports other errors. */
        if (status != MCOMP_UNAVAILABLE && status != MCOMP_DEADLINE_EXCEEDED) {
            silence->pause_ns = 0;
            return MCOMP_OK;
        }
        silence->pause_ns = !silence->pause_ns                       ? PROBE_PAUSE_MIN_NS
                            : silence->pause_ns < PROBE_PAUSE_MAX_NS ? 2 * silence->pause_ns
                                                                     : PROBE_PAUSE_MAX_NS;
        silence->retry_ns = clock_mono_ns() + silence->pause_ns;
    }
    return migration_fail(context, MCOMP_UNAVAILABLE, "node %" PRIu32 " does not respond", node);
}

void peers_retry_now(struct migration_context *context)
{
    for (uint32_t node = 0; node < GRID_NODES_MAX; node++)
        context->silence[node].retry_ns = 0;
}

/** Asks each node's process that this handle reaches. */
static enum mcomp_status check_nodes(struct migration_context *context, struct mcomp *grid)
{
    struct mcomp_error error;
    const struct region_call call = {.grid = grid, .timeout_ms = QUERY_TIMEOUT_MS, .error = &error};
    for (uint32_t node = 0, count = config_node_count(context->node->config); node < count; node++) {
        bool is_supported;
        if (!is_silent(context, node) && region_query_migration_support(&call, node, &is_supported) == MCOMP_OK &&
            !is_supported)
            return migration_fail(context, MCOMP_FAILED_PRECONDITION,
                                  "a server of node %" PRIu32 " is too old to migrate structures: upgrade it", node);
    }
    return MCOMP_OK;
}

static enum mcomp_status check_side(struct migration_context *context, int side)
{
    const struct node *node = context->node;
    struct mcomp *grid;
    enum mcomp_status status = survey_connect_side(&grid, side, node->config, node->number, context->is_second,
                                                   context->listen_at, context->call.error);
    if (status == MCOMP_OK)
        status = check_nodes(context, grid);
    mcomp_close(grid);
    return status;
}

enum mcomp_status peers_check_support(struct migration_context *context)
{
    if (context->peers_checked_ns && clock_mono_ns() - context->peers_checked_ns < CHECK_VALID_NS)
        return MCOMP_OK;
    enum mcomp_status status =
        context->node->config->copies > 1 ? check_side(context, 0) : check_nodes(context, context->call.grid);
    if (status == MCOMP_OK && context->node->config->copies > 1)
        status = check_side(context, 1);
    context->peers_checked_ns = status == MCOMP_OK ? clock_mono_ns() : 0;
    return status;
}
