/* SPDX-License-Identifier: Apache-2.0 */
/** Finds the kept snapshots that are on too few machines. */
#ifndef CLI_MACHINE_BACKUP_COUNT_H
#define CLI_MACHINE_BACKUP_COUNT_H

#include "cli/inspect/findings.h"
#include "cli/machine/machines.h"

/** Reports the snapshots within retention that fewer than snapshot.copies machines have. Omits those after
 *  `newest_round`, which the leader may still be copying. Reports none unless all machines that keep snapshots have
 * listed theirs. Blocks. */
void backup_count_check(struct findings *findings, const struct machines *machines, uint32_t newest_round,
                        uint32_t timeout_ms);

/** Returns true if a node lists the snapshot of this round as abandoned, so that no recovery would use it. Blocks. */
bool backup_is_abandoned(const struct config *config, uint32_t round, uint32_t timeout_ms);

#endif
