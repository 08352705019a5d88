/* SPDX-License-Identifier: Apache-2.0 */
/** The files that exist only while a local grid runs: its shared memory, and a temporary directory.
 *
 *  Their owner file, /dev/shm/mcomp.GRID.owner, contains the paths of that directory and of the data directory. It
 *  carries two locks, which the kernel releases however their holders exit. The command that the user started holds the
 *  first. All processes of the grid share the second. So a later start can distinguish a live grid (both held) from one
 *  that is stopping (only the second) and from an abandoned one (neither), without relying on process IDs. */
#ifndef CLI_DEV_WORKSPACE_H
#define CLI_DEV_WORKSPACE_H

#include <limits.h>

#include "base/err.h"
#include "base/limits.h"
#include "cli/cli.h"

struct workspace {
    char grid[GRID_NAME_BYTES_MAX + 1];
    char directory[PATH_MAX]; /* absolute */
    char data_path[PATH_MAX]; /* absolute path of the data directory, or empty */
    int command_lock_fd;      /* owned */
    int grid_lock_fd;         /* owned */
};

/** Removes the workspaces that this user's killed grids have left. Waits for grids that are stopping, so that their
 *  ports and data are free afterwards. */
void workspace_remove_abandoned(const struct cli *cli);

/** Creates the owner file and the directory, and takes both locks. With a data directory, takes over the memory that
 *  workspace_remove() has kept. Errors: ALREADY_EXISTS if the grid is running; system errors. */
MUST_CHECK enum mcomp_status workspace_create(struct workspace *workspace, const char *grid, const char *data_path,
                                              struct err *err);

/** Removes the shared memory, the directory and the owner file. The grid's processes must have exited. Leaves the
 *  descriptors open.
 *  If the memory may be the only copy of a data directory's data, keeps it, reports that, and returns false. Without an
 *  owner file, no later cleanup touches it. */
bool workspace_remove(const struct workspace *workspace, const struct cli *cli);

/** Removes a file, or a directory with its contents. Follows no symbolic links and crosses no mount points. */
void workspace_remove_tree(const char *path);

#endif
