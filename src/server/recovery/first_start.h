/* SPDX-License-Identifier: Apache-2.0 */
/** Distinguishes a new node from an existing node on a new machine. Both start without memory or a state file, but in
 *  the second case snapshots show that the node had data, which then counts as lost. */
#ifndef SERVER_RECOVERY_FIRST_START_H
#define SERVER_RECOVERY_FIRST_START_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

struct lost_memory;

/** Call before opening the segment. If there is neither a segment nor a state file, searches this machine and all other
 *  nodes for snapshots. Blocks for up to 2 s, but only briefly if every machine responds or refuses the connection.
 *  Errors: FAILED_PRECONDITION if it finds that the grid has grown, and mcomp.cfg has no added nodes. */
MUST_CHECK enum mcomp_status first_start_check(struct lost_memory *lost, bool second, struct err *err);

/** Repeats the check while the node is serving, if some nodes did not respond before. After a replay, also checks
 *  that the journal was not from an old disk image. Implements
 *  recovery_options.recheck_empty_start. */
uint64_t first_start_recheck(struct lost_memory *lost);

#endif
