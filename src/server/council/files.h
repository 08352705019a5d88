/* SPDX-License-Identifier: Apache-2.0 */
/** The council's files in the state directory, other than the contents of a voter's log. These functions block on file
 *  I/O. */
#ifndef SERVER_COUNCIL_FILES_H
#define SERVER_COUNCIL_FILES_H

#include "config/config.h"
#include "core/council/table.h"

#define COUNCIL_PATH_BYTES (CONFIG_PATH_BYTES + GRID_NAME_BYTES_MAX + 32u)

/** Formats the path of a voter's directory. */
void council_files_directory(const struct config *config, uint32_t node, char path[COUNCIL_PATH_BYTES]);

/** Formats the path of the marker file which shows that a process has started with an old disk. The process warns of
 *  that until an operator deletes the file. */
void council_files_rollback_marker(const struct config *config, uint32_t node, enum council_side side,
                                   char path[COUNCIL_PATH_BYTES]);

/** Completes `mcompd --reset` for a process. Once no process has data in the state directory, deletes the directories
 *  of its voters, so that a grid whose processes were all reset is a new one. Errors: those of unlink(2). */
MUST_CHECK enum mcomp_status council_files_reset(const struct config *config, uint32_t node, enum council_side side,
                                                 struct err *err);

#endif
