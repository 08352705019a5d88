/* SPDX-License-Identifier: Apache-2.0 */
/** Keeps the snapshots and the readable past through a change of machines. Both functions query the snapshot processes
 *  of plan->config, and ignore machines that are down. */
#ifndef CLI_MACHINE_BACKUPS_H
#define CLI_MACHINE_BACKUPS_H

#include "cli/machine/preflight.h"

/** Finds the times that @TIME can name now, but no longer once the journals of the moving servers are deleted. They are
 *  in nanoseconds since 1970, and *until_ns is UINT64_MAX if none would remain. A moving server that does not respond
 * may have any earlier time, so *from_ns can be 0. Both are equal if no whole second is lost. */
void backups_find_lost_past(const struct machine_plan *plan, uint64_t timeout_ns, uint64_t *from_ns,
                            uint64_t *until_ns);

/** Has each snapshot and its base copied until snapshot.copies machines have it, not counting the departing one. A
 *  machine declines a file that its retention would delete. Blocks until then, or until `deadline_ns`. After an error,
 *  the call can be repeated. */
MUST_CHECK enum mcomp_status backups_replicate(const struct machine_plan *plan, const struct preflight *state,
                                               uint64_t timeout_ns, uint64_t deadline_ns, struct err *err);

#endif
