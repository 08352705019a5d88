/* SPDX-License-Identifier: Apache-2.0 */
/** Restores a job queue or an event log that was dropped. */
#ifndef CLI_SNAPSHOT_RESTORE_JOBS_LOG_H
#define CLI_SNAPSHOT_RESTORE_JOBS_LOG_H

#include "cli/snapshot/restore_io.h"

/** Restores a dropped queue or log, described by its `region` and `header` in the snapshot, and prints the outcome. If
 *  a client has since created one with the same name, its jobs or entries are added to the restored one. Fails if the
 *  original still exists. */
enum cli_exit restore_jobs_log(const struct cli *cli, const struct restore_part *part,
                               const struct mcomp_region_info *region, const struct dict *header);

#endif
