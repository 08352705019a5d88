/* SPDX-License-Identifier: Apache-2.0 */
/** Restores a job queue or an event log that was dropped. */
#ifndef CLI_SNAPSHOT_RESTORE_JOBS_LOG_H
#define CLI_SNAPSHOT_RESTORE_JOBS_LOG_H

#include "cli/snapshot/restore_io.h"

/** `region` and `head` describe the queue or log in the snapshot. If a running program has created a new one of the same name, its jobs or entries are added
 *  to the restored one. Refuses if the original still exists. Prints the outcome. */
enum cli_exit restore_jobs_log(const struct cli *cli, const struct restore_part *part, const struct mcomp_region_info *region, const struct dict *head);

#endif
