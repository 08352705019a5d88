/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/pacing.h"

#include "base/clock.h"
#include "base/minmax.h"
#include "server/migration/shared.h"

#define OWN_REQUESTS_MAX 16u /* per step; any more are those of clients */
#define PAUSE_NS_MAX UINT64_C(20000000)

void pacer_start(struct pacer *pacer)
{
    pacer->requests = pacer->counter.get(pacer->counter.arg);
    pacer->step_start_ns = clock_mono_ns();
}

bool pacer_pause(struct pacer *pacer)
{
    uint64_t pause_ns = 2 * (clock_mono_ns() - pacer->step_start_ns);
    bool has_paused = migration_pause_unless_urgent(pacer->shared, MIN(pause_ns, PAUSE_NS_MAX));
    pacer->step_start_ns = clock_mono_ns();
    return has_paused;
}

bool pacer_yield(struct pacer *pacer)
{
    uint64_t before = pacer->requests;
    pacer->requests = pacer->counter.get(pacer->counter.arg);
    if (pacer->requests - before > OWN_REQUESTS_MAX)
        return pacer_pause(pacer);
    pacer->step_start_ns = clock_mono_ns();
    return false;
}
