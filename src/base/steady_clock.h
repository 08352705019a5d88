/* SPDX-License-Identifier: Apache-2.0 */
/** A clock in nanoseconds since 1970 that ignores steps of the wall clock, so its timestamps can be stored, ordered and
 *  subtracted. Its offset from the wall clock is the shift: steady time = wall time + shift, modulo 2^64. The shift is
 *  0 until the wall clock is stepped. */
#ifndef BASE_STEADY_CLOCK_H
#define BASE_STEADY_CLOCK_H

#include "base/clock.h"
#include "base/minmax.h"

/** The clock follows small steps of the wall clock, until their sum exceeds this tolerance. */
#define STEADY_CLOCK_TOLERANCE_NS INT64_C(10000000)

/** Clock state. Valid until the machine reboots. Not thread-safe. */
struct steady_clock {
    uint64_t origin_ns; /* steady time minus CLOCK_BOOTTIME */
    uint64_t shift_ns;  /* steady time minus wall time, at the last reading */
};

/** Returns true if two times, or two shifts, differ by no more than the tolerance. */
static inline bool steady_clock_is_near(uint64_t a_ns, uint64_t b_ns)
{
    int64_t difference_ns = (int64_t)(a_ns - b_ns);
    return -STEADY_CLOCK_TOLERANCE_NS <= difference_ns && difference_ns <= STEADY_CLOCK_TOLERANCE_NS;
}

/** Returns the wall time, and sets *boot_ns to CLOCK_BOOTTIME at the same instant. Repeats a reading that was
 *  interrupted. */
static inline uint64_t steady_clock_read_system(uint64_t *boot_ns)
{
    for (;;) {
        uint64_t before_ns = clock_ns(CLOCK_BOOTTIME), utc_ns = clock_utc_ns();
        *boot_ns = clock_ns(CLOCK_BOOTTIME);
        if (*boot_ns - before_ns < STEADY_CLOCK_TOLERANCE_NS / 2)
            return utc_ns;
    }
}

/** Starts the clock with the given shift, or with a larger one if that is needed to get past `after_ns`. Returns the
 *  steady time. */
static inline uint64_t steady_clock_start(struct steady_clock *clock, uint64_t shift_ns, uint64_t after_ns)
{
    uint64_t boot_ns, utc_ns = steady_clock_read_system(&boot_ns);
    uint64_t now_ns = (int64_t)(utc_ns + shift_ns - after_ns) > 0 ? utc_ns + shift_ns : after_ns + 1;
    *clock = (struct steady_clock){.origin_ns = now_ns - boot_ns, .shift_ns = now_ns - utc_ns};
    return now_ns;
}

/** Returns the steady time, which is at least `min_ns`. Updates the shift if the wall clock was stepped. */
static inline uint64_t steady_clock_read(struct steady_clock *clock, uint64_t min_ns)
{
    uint64_t boot_ns, utc_ns = steady_clock_read_system(&boot_ns), shift_ns = boot_ns + clock->origin_ns - utc_ns;
    if (!steady_clock_is_near(shift_ns, clock->shift_ns))
        clock->shift_ns = steady_clock_is_near(shift_ns, 0) ? 0 : shift_ns;
    return MAX(utc_ns + clock->shift_ns, min_ns);
}

#endif
