/* SPDX-License-Identifier: Apache-2.0 */
#include "base/spin.h"

#include <sched.h>

bool spin_begin(struct spin *spin, uint64_t now_ns)
{
    spin->started_ns = now_ns;
    spin->polling = spin->was_short && now_ns >= spin->backoff_until_ns;
    return spin->polling;
}

bool spin_continue(struct spin *spin, uint64_t now_ns)
{
    if (now_ns - spin->started_ns <= SPIN_NS) {
        (void)sched_yield();
        return true;
    }
    spin->polling = false;
    spin->backoff_ns = spin->backoff_ns ? 2 * spin->backoff_ns : SPIN_BACKOFF_MIN_NS;
    if (spin->backoff_ns > SPIN_BACKOFF_MAX_NS)
        spin->backoff_ns = SPIN_BACKOFF_MAX_NS;
    spin->backoff_until_ns = now_ns + spin->backoff_ns;
    return false;
}

void spin_end(struct spin *spin, uint64_t now_ns)
{
    if (!spin->started_ns)
        return;
    if (spin->polling)
        spin->backoff_ns = spin->backoff_ns > SPIN_BACKOFF_MIN_NS ? spin->backoff_ns / 2 : 0;
    /* allow for the wakeup latency of a thread that slept */
    spin->was_short = now_ns - spin->started_ns <= 2 * SPIN_NS;
    spin->started_ns = 0;
}
