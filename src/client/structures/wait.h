/* SPDX-License-Identifier: Apache-2.0 */
/** Long waits of workers and log readers, which span many requests and survive outages. A wait is represented by its
 *  monotonic deadline, `until_ns`. */
#ifndef CLIENT_STRUCTURES_WAIT_H
#define CLIENT_STRUCTURES_WAIT_H

#include <stdbool.h>
#include <stdint.h>

#include "mcomp.h"

#define LONG_WAIT_FULL_PAUSE_MS 1000u /* between attempts to create a queue or log for which there is no space */

/** Returns the deadline of a wait that starts now: 0 if wait_ms is 0, and UINT64_MAX if it is MCOMP_NO_TIMEOUT. */
uint64_t long_wait_deadline_ns(uint32_t wait_ms);

/** Returns the remaining time of a wait, rounded up, or MCOMP_NO_TIMEOUT. */
uint32_t long_wait_remaining_ms(uint64_t until_ns);

/** Returns how long the node should wait in the next request. */
uint32_t long_wait_next_request_ms(uint64_t until_ns);

/** Returns `timeout_ms` extended by `wait_ms`, for a request that waits on the node. */
uint32_t long_wait_extend_timeout(const struct mcomp *grid, uint32_t timeout_ms, uint32_t wait_ms);

/** Returns true for errors that go away once the node is reachable again. */
static inline bool long_wait_is_outage(enum mcomp_status status)
{
    return status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED;
}

/** Sleeps before a retry. A signal ends the pause early. */
void long_wait_pause(uint32_t pause_ms);

/** Sleeps briefly before a failed request is retried. Returns false immediately if the deadline has passed. */
bool long_wait_pause_for_retry(uint64_t until_ns);

/** Like long_wait_pause_for_retry(), for a structure for which there is no space. */
bool long_wait_pause_for_space(uint64_t until_ns);

#endif
