/* SPDX-License-Identifier: Apache-2.0 */
#include "client/structures/backoff.h"

#include <sys/random.h>

#include "base/clock.h"
#include "mcomp_jobs.h"

#define DEFAULT_PAUSE_MS 10000u
#define DEFAULT_MAX_PAUSE_MS 3600000u

uint64_t backoff_jitter(uint64_t pause)
{
    uint64_t random;
    if (getrandom(&random, sizeof random, GRND_NONBLOCK) != (ssize_t)sizeof random)
        random = clock_mono_ns();
    return pause - random % (pause / 2 + 1);
}

uint64_t mcomp_backoff_ms(const struct mcomp_backoff *backoff, uint32_t attempts)
{
    uint64_t first_ms = backoff->pause_ms ? backoff->pause_ms : DEFAULT_PAUSE_MS;
    uint64_t max_ms = backoff->max_pause_ms ? backoff->max_pause_ms : DEFAULT_MAX_PAUSE_MS;
    if (!(backoff->factor > 1))
        return first_ms;
    double pause_ms = (double)first_ms, power = backoff->factor;
    /* by squaring, so that programs need not link libm */
    for (uint32_t exponent = attempts ? attempts - 1 : 0; exponent > 0; exponent /= 2) {
        if (exponent % 2)
            pause_ms *= power;
        power *= power; /* may become infinite, which the limit absorbs */
    }
    return backoff_jitter(pause_ms < (double)max_ms ? (uint64_t)pause_ms : max_ms);
}
