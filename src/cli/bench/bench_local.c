/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/bench/bench_local.h"

#include <stdlib.h>

#include "base/clock.h"
#include "mcomp_look.h"

#define DURATION_NS UINT64_C(250000000)
#define BATCH 1024u /* Number of reads between clock checks. */

/** Returns true if all nodes in the plan's range are local. Reads a byte from each, because locality is known only
 *  after connecting. */
static bool all_are_local(struct mcomp *grid, const struct bench_plan *plan)
{
    uint64_t segment = mcomp_segment_size(grid), last = plan->address + plan->size * plan->places - 1;
    for (uint64_t node = plan->address / segment; node <= last / segment; node++) {
        uint8_t byte;
        if (mcomp_read(grid, node * segment, &byte, 1, plan->timeout_ms, NULL) != MCOMP_OK ||
            !mcomp_node_is_local(grid, (uint32_t)node))
            return false;
    }
    return true;
}

/** Reads for DURATION_NS. Returns reads per second, or 0 if a read failed. */
static double measure_read_rate(struct mcomp *grid, const struct bench_plan *plan, uint8_t *buffer)
{
    uint64_t start_ns = clock_mono_ns(), now_ns = start_ns, reads = 0, random = 1;
    bool ok = true;
    while (ok && now_ns - start_ns < DURATION_NS) {
        for (unsigned i = 0; i < BATCH; i++) {
            random = random * UINT64_C(6364136223846793005) + UINT64_C(1442695040888963407);
            uint64_t slot = (uint64_t)(((unsigned __int128)random * plan->places) >> 64);
            ok &= mcomp_read(grid, plan->address + plan->size * slot, buffer, plan->size, plan->timeout_ms, NULL) ==
                  MCOMP_OK;
        }
        reads += BATCH;
        now_ns = clock_mono_ns();
    }
    return ok ? (double)reads * 1e9 / (double)(now_ns - start_ns) : 0;
}

double bench_local_reads(struct mcomp *grid, const struct bench_plan *plan)
{
    uint8_t *buffer = malloc(plan->size);
    double rate = 0;
    /* The first run only faults in the pages. */
    if (buffer && all_are_local(grid, plan) && measure_read_rate(grid, plan, buffer) > 0)
        rate = measure_read_rate(grid, plan, buffer);
    free(buffer);
    return rate;
}
