/* SPDX-License-Identifier: Apache-2.0 */
/** The machine's clocks, for measuring time across restarts of a process. All functions may be called from any
 *  thread. */
#ifndef BASE_SYSTEM_TIME_H
#define BASE_SYSTEM_TIME_H

#include "base/clock.h"
#include "base/time_units.h"

/** One reading of the machine's clocks. */
struct system_time {
    uint64_t boot_id; /* Uptimes are comparable only if their boot ids are equal. */
    /* Includes the time in which the machine was suspended. Setting the wall clock does not change it. */
    uint64_t uptime_us;
    uint64_t wall_us; /* UTC, since 1970. */
};

/** Returns an id of this boot of this machine and of the process's time namespace. Its top bit is set. Without /proc,
 *  each process gets a random id. */
uint64_t system_boot_id(void);

static inline uint64_t system_uptime_us(void)
{
    return clock_ns(CLOCK_BOOTTIME) / NS_PER_US;
}

static inline uint64_t system_wall_us(void)
{
    return clock_utc_ns() / NS_PER_US;
}

static inline struct system_time system_time_now(void)
{
    return (struct system_time){
        .boot_id = system_boot_id(), .uptime_us = system_uptime_us(), .wall_us = system_wall_us()};
}

#endif
