/* SPDX-License-Identifier: Apache-2.0 */
/** The checks of `mcomp doctor` for a grid with two copies and a journal. */
#ifndef CLI_ADMIN_DISKS_CHECK_H
#define CLI_ADMIN_DISKS_CHECK_H

#include "cli/admin/processes.h"

/** Reports whether each node has its data on two disks. Does
 *  nothing unless the grid has two copies and a journal. Nodes with only one copy are left to the check of copies. */
void disks_check(struct findings *findings, const struct process_survey *survey);

/** Reports slow syncs and a risky file system. `process` is the text that follows the node's number, and may be
 *  empty. */
void disks_check_journal(struct findings *findings, uint32_t node, const char *process,
                         const struct mcomp_journal *journal, const char *warning);

#endif
