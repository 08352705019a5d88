/* SPDX-License-Identifier: Apache-2.0 */
/** Keeps the restore of an address range from moving bytes between users with rights by name, whose memory changes its
 *  owner when regions are dropped or migrate. The functions print their own errors. */
#ifndef CLI_SNAPSHOT_RESTORE_OWNERS_H
#define CLI_SNAPSHOT_RESTORE_OWNERS_H

#include "cli/snapshot/restore_part.h"
#include "client/admin/quotas.h"

/** Fetches the users that have patterns; there are none on a grid without rights by name. Call quota_report_free()
 *  afterwards. */
MUST_CHECK enum cli_exit restore_owners_fetch(const struct cli *cli, struct mcomp *grid, struct quota_report *users);

/** Fails if the range includes the region directory, or bytes that a pattern covers, now or in the snapshot, and that
 *  were not in the same region at both times. Needs the snapshot's directory, unless part->users is empty. */
MUST_CHECK enum cli_exit restore_owners_check(const struct cli *cli, const struct restore_part *part, uint64_t address,
                                              uint64_t length);

#endif
