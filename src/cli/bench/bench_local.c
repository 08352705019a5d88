/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/bench/bench_local.h"

#include <stdlib.h>

#include "base/clock.h"
#include "mcomp_look.h"

#define DURATION_NS UINT64_C(250000000)
#define BATCH 1024u /* reads from one look at the clock to the next */

/** Reach each node in the range, which shows whether it is local. */
static bool all_are_local(struct mcomp *grid, const struct bench_plan *plan)
{
    uint64_t segment = mcomp_segment_size(grid), last = plan->address + plan->size * plan->places - 1;
    for (uint64_t node = plan->address / segment; node <= last / segment; node++) {
        uint8_t byte;
        if (mcomp_read(grid, node * segment, &byte, 1, plan->timeout_ms, NULL) != MCOMP_OK || !mcomp_node_is_local(grid, (uint32_t)node))
            return false;
    }
    return true;
}

/** For DURATION_NS. 0: a read failed. */
static double measure(struct mcomp *grid, const struct bench_plan *plan, uint8_t *buffer)
{
    uint64_t begin_ns = clock_mono_ns(), now_ns = begin_ns, reads = 0, random = 1;
    bool good = true;
    while (good && now_ns - begin_ns < DURATION_NS) {
        for (unsigned i = 0; i < BATCH; i++) {
            random = random * UINT64_C(6364136223846793005) + UINT64_C(1442695040888963407);
            uint64_t place = (uint64_t)(((unsigned __int128)random * plan->places) >> 64);
            good &= mcomp_read(grid, plan->address + plan->size * place, buffer, plan->size, plan->timeout_ms, NULL) == MCOMP_OK;
        }
        reads += BATCH;
        now_ns = clock_mono_ns();
    }
    return good ? (double)reads * 1e9 / (double)(now_ns - begin_ns) : 0;
}

double bench_local_reads(struct mcomp *grid, const struct bench_plan *plan)
{
    uint8_t *buffer = malloc(plan->size);
    double rate = 0;
    if (buffer && all_are_local(grid, plan) && measure(grid, plan, buffer) > 0) /* the first time, pages are mapped */
        rate = measure(grid, plan, buffer);
    free(buffer);
    return rate;
}
