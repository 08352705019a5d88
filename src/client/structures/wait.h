/* SPDX-License-Identifier: Apache-2.0 */
/** Long waits of workers and log readers, which consist of many requests and outlast outages. A wait is described by its end, `until_ns`, in monotonic time. */
#ifndef CLIENT_STRUCTURES_WAIT_H
#define CLIENT_STRUCTURES_WAIT_H

#include <stdbool.h>
#include <stdint.h>

#include "mcomp.h"

/** Returns the end of a wait that starts now: 0 if wait_ms is 0, and UINT64_MAX if it is MCOMP_NO_TIMEOUT. */
uint64_t dict_wait_end_ns(uint32_t wait_ms);

/** Returns the rest of a wait, rounded up, or MCOMP_NO_TIMEOUT. */
uint32_t dict_wait_left_ms(uint64_t until_ns);

/** Returns how long the node is to wait in the next request. */
uint32_t dict_next_wait_ms(uint64_t until_ns);

/** Returns the timeout of a request that may take wait_ms longer than timeout_ms. */
uint32_t dict_add_wait(const struct mcomp *grid, uint32_t timeout_ms, uint32_t wait_ms);

/** Returns true for the errors that end when the node is back. */
static inline bool dict_is_outage(enum mcomp_status status)
{
    return status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED;
}

/** Blocks briefly before a failed request is repeated. Returns false, at once, if the wait is over. */
bool dict_pause_for_retry(uint64_t until_ns);

#endif
