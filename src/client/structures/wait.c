/* SPDX-License-Identifier: Apache-2.0 */
#include "client/structures/wait.h"

#include <poll.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "client/regions/region_io.h"

#define REQUEST_WAIT_MS 20000u /* longest time that a node waits in one request */
#define RETRY_PAUSE_MS 200u
/* extra timeout for a waiting request; must exceed the time that a call reserves for resolving its outcome
 * (txn_run.c) */
#define OUTCOME_MS 250u

uint64_t long_wait_deadline_ns(uint32_t wait_ms)
{
    return wait_ms == MCOMP_NO_TIMEOUT ? UINT64_MAX : wait_ms > 0 ? clock_mono_ns() + wait_ms * NS_PER_MS : 0;
}

uint32_t long_wait_remaining_ms(uint64_t until_ns)
{
    if (until_ns == 0 || until_ns == UINT64_MAX)
        return until_ns ? MCOMP_NO_TIMEOUT : 0;
    uint64_t now_ns = clock_mono_ns();
    return until_ns > now_ns ? (uint32_t)((until_ns - now_ns - 1) / NS_PER_MS + 1) : 0;
}

uint32_t long_wait_next_request_ms(uint64_t until_ns)
{
    uint32_t left_ms = long_wait_remaining_ms(until_ns);
    return MIN(left_ms, REQUEST_WAIT_MS);
}

uint32_t long_wait_extend_timeout(const struct mcomp *grid, uint32_t timeout_ms, uint32_t wait_ms)
{
    if (wait_ms == 0)
        return timeout_ms;
    uint64_t all_ms = (uint64_t)region_io_remaining_ms(region_io_deadline_ns(grid, timeout_ms)) + wait_ms + OUTCOME_MS;
    return (uint32_t)MIN(all_ms, MCOMP_NO_TIMEOUT);
}

void long_wait_pause(uint32_t pause_ms)
{
    (void)poll(NULL, 0, (int)pause_ms);
}

static bool pause_within(uint32_t pause_ms, uint64_t until_ns)
{
    uint32_t left_ms = long_wait_remaining_ms(until_ns);
    if (left_ms == 0)
        return false;
    long_wait_pause(MIN(left_ms, pause_ms));
    return true;
}

bool long_wait_pause_for_retry(uint64_t until_ns)
{
    return pause_within(RETRY_PAUSE_MS, until_ns);
}

bool long_wait_pause_for_space(uint64_t until_ns)
{
    return pause_within(LONG_WAIT_FULL_PAUSE_MS, until_ns);
}
