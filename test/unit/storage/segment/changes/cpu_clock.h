/* SPDX-License-Identifier: Apache-2.0 */
/** Replaces the threads' CPU clock, which decides how an update is recorded. Link with --wrap=clock_gettime. */
#ifndef TEST_SEGMENT_CPU_CLOCK_H
#define TEST_SEGMENT_CPU_CLOCK_H

/** The time that passes between two readings. It starts as 0. */
extern long cpu_clock_step_ns;

#endif
