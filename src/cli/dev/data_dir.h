/* SPDX-License-Identifier: Apache-2.0 */
/** The directory of `mcomp dev --data`. It holds the grid's mcomp.cfg, state, journals and snapshots, and nothing else. */
#ifndef CLI_DEV_DATA_DIR_H
#define CLI_DEV_DATA_DIR_H

#include <limits.h>

#include "cli/dev/plan.h"

struct data_dir {
    char path[PATH_MAX]; /* absolute; empty if the grid has no data directory */
    int lock_fd;         /* owned, or -1; keeps other commands out of the directory */
    bool is_new;         /* held no grid when it was opened */
};

/** Creates the directory if necessary, and locks it. If it holds a grid, copies the grid's name, nodes and size into the plan, where nodes and size must be 0
 *  or the same. On success, the caller must call data_dir_close().
 *  Errors: FAILED_PRECONDITION if the directory is in use, has other files, or holds a grid of another shape; system errors. */
MUST_CHECK enum mcomp_status data_dir_open(struct data_dir *data, const char *path, struct plan *plan, struct err *err);

/** Empties a new directory after its grid has failed to start, so that the next start may choose another shape. Does nothing to any other. */
void data_dir_discard_new(const struct data_dir *data);

/** Closes the lock's descriptor. May be called twice. */
void data_dir_close(struct data_dir *data);

#endif
