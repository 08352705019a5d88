/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/peers.h"

#include <inttypes.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "client/regions/region_io.h"
#include "server/migration/update.h"

#define PROBE_TIMEOUT_MIN_MS 250u
#define PROBE_TIMEOUT_MAX_MS 2000u
#define PROBE_TIMEOUT_FACTOR 4u /* A probe may take this many times as long as the last successful one. */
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
        uint32_t timeout_ms = MAX(silence->next_timeout_ms, PROBE_TIMEOUT_MIN_MS);
        uint64_t started_ns = clock_mono_ns();
        /* A read from the same machine does not need the server, and a node that has lost its memory still reports its
         * status. */
        enum mcomp_status status = region_io_fetch_epoch(context->call.grid, node, timeout_ms, context->call.error);
        if (status == MCOMP_OK)
            status = mcomp_read(context->call.grid, address, &byte, sizeof byte, timeout_ms, context->call.error);
        /* The work itself reports other errors. */
        if (status != MCOMP_UNAVAILABLE && status != MCOMP_DEADLINE_EXCEEDED) {
            uint64_t next_ms = MAX(PROBE_TIMEOUT_FACTOR * (clock_mono_ns() - started_ns) / NS_PER_MS, timeout_ms / 2);
            *silence = (struct peer_silence){.next_timeout_ms = (uint32_t)MIN(next_ms, PROBE_TIMEOUT_MAX_MS)};
            return MCOMP_OK;
        }
        silence->failed_timeout_ms = timeout_ms;
        silence->next_timeout_ms = 0;
        silence->pause_ns = !silence->pause_ns                       ? PROBE_PAUSE_MIN_NS
                            : silence->pause_ns < PROBE_PAUSE_MAX_NS ? 2 * silence->pause_ns
                                                                     : PROBE_PAUSE_MAX_NS;
        silence->retry_ns = clock_mono_ns() + silence->pause_ns;
    }
    return migration_fail(context, MCOMP_UNAVAILABLE, "node %" PRIu32 " does not respond", node);
}

void peers_retry_now(struct migration_context *context)
{
    for (uint32_t node = 0; node < GRID_NODES_MAX; node++) {
        struct peer_silence *silence = &context->silence[node];
        silence->retry_ns = 0;
        if (silence->failed_timeout_ms)
            silence->next_timeout_ms = MIN(2 * silence->failed_timeout_ms, PROBE_TIMEOUT_MAX_MS);
    }
}
