/* SPDX-License-Identifier: Apache-2.0 */
/** The directory of `mcomp dev --data`. It holds the grid's mcomp.cfg, state, journals and snapshots, and nothing
 *  else. */
#ifndef CLI_DEV_DATA_DIR_H
#define CLI_DEV_DATA_DIR_H

#include <limits.h>

#include "cli/dev/plan.h"

struct data_dir {
    char path[PATH_MAX]; /* absolute; empty if the grid has no data directory */
    int lock_fd;         /* owned, or -1; keeps other commands out of the directory */
    bool is_new;         /* held no grid when it was opened */
};

/** Creates the directory if necessary, and locks it. If it holds a grid, copies the grid's name and shape into the
 *  plan, where nodes, size and copies must be 0 or the same. They come from a journal if mcomp.cfg is missing. On
 *  success, the caller must call data_dir_close().
 *  Errors: FAILED_PRECONDITION if the directory is in use or in memory, has other files, or holds a grid of another
 *  shape; system errors. */
MUST_CHECK enum mcomp_status data_dir_open(struct data_dir *data, const char *path, struct plan *plan, struct err *err);

/** Records that the grid of a new directory has never been ready, so that its nodes may lack files. Call it before
 *  writing the configuration. */
MUST_CHECK enum mcomp_status data_dir_begin_first_start(const struct data_dir *data, struct err *err);

/** Records that the grid has been ready, so that every node must have its files from now on. */
MUST_CHECK enum mcomp_status data_dir_finish_first_start(const struct data_dir *data, struct err *err);

/** Returns true if the directory records that its grid has never been ready. */
bool data_dir_is_unfinished(const char *path);

/** Returns true if the node has neither a journal nor a state file, nor was reset. Its server would take that for a
 *  first start, and serve zeros. */
bool data_dir_lacks_node(const struct data_dir *data, const char *grid, uint32_t node);

/** Empties a new directory after its grid has failed to start, so that the next start may choose another shape. Does
 *  nothing to any other. */
void data_dir_discard_new(const struct data_dir *data);

/** Closes the lock's descriptor. May be called twice. */
void data_dir_close(struct data_dir *data);

#endif
