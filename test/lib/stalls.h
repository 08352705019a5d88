/* SPDX-License-Identifier: Apache-2.0 */
/** Repeats a unit test's attempt that missed its timeout because other programs delayed it. See also stalls.py. */
#ifndef TEST_LIB_STALLS_H
#define TEST_LIB_STALLS_H

#include <stdint.h>

/** Starts measuring stalls for the first attempt. Returns `timeout_ms`. */
uint32_t stalls_start(uint32_t timeout_ms);

/** Call after an attempt was late. Fails the test if it was the third, or if no thread has stalled. Otherwise
 *  reports the repeat, and returns the timeout for the next attempt. */
uint32_t stalls_repeat(const char *test, uint32_t timeout_ms);

#endif
