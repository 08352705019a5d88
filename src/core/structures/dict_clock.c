/* SPDX-License-Identifier: Apache-2.0 */
#include "core/structures/dict_clock.h"

#include "core/structures/jobs.h"

/* Differences up to this size are ignored: they may come from reading two clocks one after the other. */
#define WALL_TOLERANCE_US INT64_C(100000)

_Static_assert(JOBS_HEADER_AT + offsetof(struct jobs_header, time_us) == DICT_CLOCK_AT, "format");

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
