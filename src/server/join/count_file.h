/* SPDX-License-Identifier: Apache-2.0 */
/** The file that keeps the grid's node count across reboots: GRID.NODE.nodes or GRID.NODE.second.nodes in the state
 *  directory. A journal has a copy next to it, since a node can come back from its journal alone.
 *
 *  It is separate from the state file, whose existence means that the process has served data. These functions block on
 *  file I/O. */
#ifndef SERVER_JOIN_COUNT_FILE_H
#define SERVER_JOIN_COUNT_FILE_H

#include "config/config.h"

struct count_file {
    uint32_t initial_nodes; /* the setting `nodes` when the file was written */
    uint32_t count;         /* node count, including added nodes */
    uint64_t joined_ns;     /* see membership_joined_ns() */
};

enum count_file_status { COUNT_FILE_NONE, COUNT_FILE_DAMAGED, COUNT_FILE_VALID };

/** Reads the valid copy with the higher count. Zeroes *contents if there is none. */
enum count_file_status count_file_read(const struct config *config, uint32_t node, bool second,
                                       struct count_file *contents);

/** Replaces the file atomically and durably. Errors: see durable_file_write(). */
MUST_CHECK enum mcomp_status count_file_write(const struct config *config, uint32_t node, bool second,
                                              const struct count_file *contents, struct err *err);

/** Deletes the file. Succeeds if there is none. Errors: those of unlink(2). */
MUST_CHECK enum mcomp_status count_file_remove(const struct config *config, uint32_t node, bool second,
                                               struct err *err);

#endif
