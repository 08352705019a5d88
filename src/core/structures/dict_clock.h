/* SPDX-License-Identifier: Apache-2.0 */
/** The clock of a dictionary or job queue. All times stored in the region (expiry, delays, leases, limiters) are
 *  readings of this clock.
 *
 *  The clock starts at the wall-clock time and then follows the machine's uptime, so setting the wall clock does not
 *  affect it. Its state is stored in the region, and so travels with the data through restarts, journals, copies and
 *  snapshots. After a reboot or on another machine the uptime is of no use. There the clock advances by the wall-clock
 *  time since it was last saved, but never goes back.
 *
 *  These functions do no I/O, and accept any bytes as the stored state. */
#ifndef CORE_STRUCTURES_DICT_CLOCK_H
#define CORE_STRUCTURES_DICT_CLOCK_H

#include "base/system_time.h"
#include "core/structures/dict.h"

#define DICT_CLOCK_AT 72u       /* Offset of struct dict_clock in the region. Logs have no clock. */
#define DICT_CLOCK_SAVED_AT 80u /* Offset of its member `saved`. */
#define DICT_CLOCK_END 112u     /* The next 4 bytes are reserved: stored parts may have any value there. */
#define DICT_CLOCK_UNUSED UINT64_C(1)
#define DICT_CLOCK_SAVE_INTERVAL_US UINT64_C(1000000)
/* Upper limit of the clock (the year 6536). Keeps an expiry time within its 48 bits, even if the stored clock is
 * damaged. */
#define DICT_CLOCK_TIME_MAX_US (UINT64_C(1) << 57)

struct dict_clock {
    uint64_t queue_time_us; /* jobs_header.time_us, which is a lower bound for the clock. 0 in a dictionary. */
    struct dict_clock_saved {
        /* The clock's reading. 0 if it was never saved, as in regions of version 0.3: it then shows the wall-clock
         * time. */
        uint64_t time_us;
        /* The machine's clocks at that time. boot_id is DICT_CLOCK_UNUSED until the first time is stored in the
         * region. */
        struct system_time system;
    } saved;
};
_Static_assert(DICT_CLOCK_AT + sizeof(struct dict_clock) == DICT_CLOCK_END &&
                   DICT_CLOCK_AT + offsetof(struct dict_clock, saved) == DICT_CLOCK_SAVED_AT,
               "format");

/** Returns true if no time was ever stored in the region, so that no entry can have expired. */
static inline bool dict_clock_is_unused(const struct dict_clock *clock)
{
    return clock->saved.system.boot_id == DICT_CLOCK_UNUSED;
}

/** Returns true if the region holds a valid saved state. */
static inline bool dict_clock_was_saved(const struct dict_clock *clock)
{
    return clock->saved.time_us != 0 && clock->saved.time_us < DICT_CLOCK_TIME_MAX_US &&
           clock->saved.system.wall_us < DICT_CLOCK_TIME_MAX_US;
}

/** Returns true if the clock was saved since the last boot, and so follows the uptime. Only dict_clock_save() then
 *  needs now->wall_us. */
static inline bool dict_clock_follows_uptime(const struct dict_clock *clock, const struct system_time *now)
{
    return dict_clock_was_saved(clock) && clock->saved.system.boot_id == now->boot_id &&
           clock->saved.system.uptime_us <= now->uptime_us;
}

/** Returns the clock's reading in microseconds. For a point in time of which only the wall-clock time is known, set the
 *  other members of `now` to 0. */
static inline uint64_t dict_clock_read(const struct dict_clock *clock, const struct system_time *now)
{
    const struct system_time *then = &clock->saved.system;
    uint64_t time_us = now->wall_us;
    if (dict_clock_follows_uptime(clock, now))
        time_us = clock->saved.time_us + (now->uptime_us - then->uptime_us);
    else if (dict_clock_was_saved(clock))
        time_us = clock->saved.time_us + (now->wall_us > then->wall_us ? now->wall_us - then->wall_us : 0);
    return clock->queue_time_us > time_us && clock->queue_time_us < DICT_CLOCK_TIME_MAX_US ? clock->queue_time_us
                                                                                           : time_us;
}

/** Returns how far the wall clock was ahead of this clock when it was last saved, in microseconds. */
static inline int64_t dict_clock_wall_offset(const struct dict_clock *clock)
{
    return dict_clock_was_saved(clock) ? (int64_t)(clock->saved.system.wall_us - clock->saved.time_us) : 0;
}

/** Returns true if the clock must be saved before a time is stored in the region. This bounds how far a stored time can
 *  be ahead of the clock after a reboot. time_us is the result of dict_clock_read(). */
static inline bool dict_clock_is_stale(const struct dict_clock *clock, const struct system_time *now, uint64_t time_us)
{
    return !dict_clock_follows_uptime(clock, now) || time_us - clock->saved.time_us >= DICT_CLOCK_SAVE_INTERVAL_US;
}

/** Returns true if the clock must be saved although nothing changes: it was saved on another boot, or the wall clock
 *  has been set since. */
bool dict_clock_is_out_of_sync(const struct dict_clock *clock, const struct system_time *now);

/** Returns the state to store at DICT_CLOCK_SAVED_AT. */
struct dict_clock_saved dict_clock_save(const struct dict_clock *clock, const struct system_time *now);

#endif
