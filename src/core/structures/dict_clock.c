/* SPDX-License-Identifier: Apache-2.0 */
#include "core/structures/dict_clock.h"

#include "core/structures/jobs.h"

#define SAVE_INTERVAL_US UINT64_C(1000000)
#define WALL_TOLERANCE_US INT64_C(100000) /* Smaller differences may come from reading two clocks one after the other. */
#define TIME_MAX_US (UINT64_C(1) << 57)   /* The year 6536. Keeps an expiry time within its 48 bits, even if the stored clock is damaged. */

_Static_assert(JOBS_HEADER_AT + offsetof(struct jobs_header, time_us) == DICT_CLOCK_AT, "format");

static uint64_t later(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static bool was_saved(const struct dict_clock *clock)
{
    return clock->saved.time_us != 0 && clock->saved.time_us < TIME_MAX_US && clock->saved.system.wall_us < TIME_MAX_US;
}

bool dict_clock_follows_uptime(const struct dict_clock *clock, const struct system_time *now)
{
    return was_saved(clock) && clock->saved.system.boot_id == now->boot_id && clock->saved.system.uptime_us <= now->uptime_us;
}

uint64_t dict_clock_read(const struct dict_clock *clock, const struct system_time *now)
{
    const struct system_time *then = &clock->saved.system;
    uint64_t time_us = now->wall_us;
    if (dict_clock_follows_uptime(clock, now))
        time_us = clock->saved.time_us + (now->uptime_us - then->uptime_us);
    else if (was_saved(clock))
        time_us = clock->saved.time_us + (later(now->wall_us, then->wall_us) - then->wall_us);
    return clock->queue_time_us < TIME_MAX_US ? later(time_us, clock->queue_time_us) : time_us;
}

int64_t dict_clock_wall_offset(const struct dict_clock *clock)
{
    return was_saved(clock) ? (int64_t)(clock->saved.system.wall_us - clock->saved.time_us) : 0;
}

bool dict_clock_is_stale(const struct dict_clock *clock, const struct system_time *now, uint64_t time_us)
{
    return !dict_clock_follows_uptime(clock, now) || time_us - clock->saved.time_us >= SAVE_INTERVAL_US;
}

static bool wall_clock_was_set(const struct dict_clock *clock, const struct system_time *now)
{
    int64_t step_us = (int64_t)(now->wall_us - dict_clock_read(clock, now)) - dict_clock_wall_offset(clock);
    return step_us > WALL_TOLERANCE_US || step_us < -WALL_TOLERANCE_US;
}

bool dict_clock_is_out_of_sync(const struct dict_clock *clock, const struct system_time *now)
{
    return !dict_clock_is_unused(clock) && (!dict_clock_follows_uptime(clock, now) || wall_clock_was_set(clock, now));
}

struct dict_clock_saved dict_clock_save(const struct dict_clock *clock, const struct system_time *now)
{
    struct dict_clock_saved saved = {.time_us = dict_clock_read(clock, now), .system = *now};
    if (!wall_clock_was_set(clock, now)) /* Keep the offset, so that times that are shown to clients do not jitter. */
        saved.system.wall_us = saved.time_us + (uint64_t)dict_clock_wall_offset(clock);
    return saved;
}
