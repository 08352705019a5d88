/* SPDX-License-Identifier: Apache-2.0 */
/** How many slots for preserved pages a request needs. See pacing.h. */
#ifndef SERVER_PACING_COST_H
#define SERVER_PACING_COST_H

#include <stdbool.h>
#include <stdint.h>

#include "net/wire/wire.h"
#include "server/request/node.h"

/** Returns the slots that a validated request would use in this round. For a structure it is an estimate, since steps
 *  find their pages only as they run. Returns 0 for requests that must never wait: those for locks, decisions of
 *  transactions, and the steps that renew, finish or return a job. */
uint32_t pacing_count_slots(const struct node *node, uint32_t round, const struct wire_request *request);

/** Returns true if pacing_count_slots() may read too much memory for an I/O thread. It reads all of a page of zeros. */
bool pacing_is_slow_to_count(const struct node *node, const struct wire_request *request);

#endif
