/* SPDX-License-Identifier: Apache-2.0 */
/** mcompd --salvage-journal: makes a node with a damaged, outdated or missing journal able to start again. */
#ifndef SERVER_JOURNAL_SALVAGE_H
#define SERVER_JOURNAL_SALVAGE_H

#include <stdio.h>

#include "config/config.h"

/** Renames the journal, and prepares the node to continue with the best data available: its memory, else the usable
 *  part of the journal, else a snapshot. Writes what is kept and what is lost to `report`. Changes nothing if the
 *  journal is intact. If interrupted, it can be run again. `node` may include JOURNAL_SECOND.
 *  Errors: FAILED_PRECONDITION, the server is running, the files belong to another user, or old data could reach the
 *  wrong user with rights by name; those of the disk. */
MUST_CHECK enum mcomp_status journal_salvage(const struct config *config, uint32_t node, FILE *report, struct err *err);

#endif
