/* SPDX-License-Identifier: Apache-2.0 */
/** Log rate limiting, so that clients cannot flood the log. Each thread writes at most 10 per-connection lines a
 *  second, and reports how many it suppressed. */
#ifndef BASE_LOG_LIMIT_H
#define BASE_LOG_LIMIT_H

#include <stdbool.h>
#include <stdint.h>

/** Rate limiter state for one thread. Zero-initialize before use. */
struct log_limit {
    uint64_t second_ns;  /* start of the current one-second window (monotonic clock) */
    uint32_t lines;      /* lines written in this window */
    uint64_t suppressed; /* lines dropped but not yet reported */
};

/** Returns true if another line may be logged now. `mod` is the module name to use in the `suppressed=` line. */
bool log_limit_allow(struct log_limit *limit, const char *mod);

/** Reports suppressed lines once the window has ended. Call about once a second. Returns true if a report is still
 *  pending. */
bool log_limit_tick(struct log_limit *limit, const char *mod);

#endif
