/* SPDX-License-Identifier: Apache-2.0 */
/** Bring back a dictionary or a cache as a snapshot has it: entries that have changed since, or are gone, are stored again, and new ones are removed. Each is a
 *  change like any other, so versions go on, and programs that watch notice. No limiter ever allows more because of a restore. */
#ifndef CLI_SNAPSHOT_RESTORE_DICT_H
#define CLI_SNAPSHOT_RESTORE_DICT_H

#include "cli/snapshot/restore_part.h"
#include "mcomp_region.h"

/** region: that of the dictionary, or of its first part, as the snapshot has it. Tells the outcome. */
enum cli_exit restore_dict(const struct cli *cli, const struct restore_part *part, const struct mcomp_region_info *region);

#endif
