/* SPDX-License-Identifier: Apache-2.0 */
#include "base/log_limit.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/time_units.h"

#define LINES_PER_SECOND 10u

bool log_limit_tick(struct log_limit *limit, const char *mod)
{
    uint64_t now_ns = clock_mono_ns();
    if (now_ns - limit->second_ns < NS_PER_S)
        return limit->suppressed > 0;
    limit->second_ns = now_ns;
    limit->lines = 0;
    if (limit->suppressed > 0) {
        char keys[64];
        snprintf(keys, sizeof keys, "suppressed=%" PRIu64, limit->suppressed);
        log_line(LOG_WARN, mod, "log", keys, "too many log lines about single connections: some were left out");
        limit->suppressed = 0;
    }
    return false;
}

bool log_limit_allow(struct log_limit *limit, const char *mod)
{
    (void)log_limit_tick(limit, mod);
    if (limit->lines == LINES_PER_SECOND) {
        limit->suppressed++;
        return false;
    }
    limit->lines++;
    return true;
}
