/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/peers.h"

#include <inttypes.h>

#include "base/clock.h"
#include "client/regions/region_io.h"
#include "server/migration/update.h"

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
