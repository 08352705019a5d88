/* SPDX-License-Identifier: Apache-2.0 */
#include "base/spin.h"

#include <sched.h>

bool spin_begin(struct spin *spin, uint64_t now_ns)
{
    spin->began_ns = now_ns;
    spin->polling = spin->was_short && now_ns >= spin->rest_until_ns;
    return spin->polling;
}

bool spin_continue(struct spin *spin, uint64_t now_ns)
{
    if (now_ns - spin->began_ns <= SPIN_NS) {
        (void)sched_yield();
        return true;
    }
    spin->polling = false;
    spin->rest_ns = spin->rest_ns ? 2 * spin->rest_ns : SPIN_BACKOFF_MIN_NS;
    if (spin->rest_ns > SPIN_BACKOFF_MAX_NS)
        spin->rest_ns = SPIN_BACKOFF_MAX_NS;
    spin->rest_until_ns = now_ns + spin->rest_ns;
    return false;
}

void spin_end(struct spin *spin, uint64_t now_ns)
{
    if (!spin->began_ns)
        return;
    if (spin->polling)
        spin->rest_ns = spin->rest_ns > SPIN_BACKOFF_MIN_NS ? spin->rest_ns / 2 : 0;
    spin->was_short = now_ns - spin->began_ns <= 2 * SPIN_NS; /* allow for the wakeup latency of a thread that slept */
    spin->began_ns = 0;
}
