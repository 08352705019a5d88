/* SPDX-License-Identifier: Apache-2.0 */
/** The process that starts, restarts and stops the processes of a local grid.
 *
 *  It is a child of the command that the user started, in its own session. So it survives SIGKILL to the command or to
 *  the command's process group, and can then remove the workspace. If the supervisor itself is killed, the kernel kills
 *  its children, and the command removes the workspace. */
#ifndef CLI_DEV_SUPERVISOR_H
#define CLI_DEV_SUPERVISOR_H

#include "cli/dev/local_grid.h"

/** Defers the signals that stop the grid until supervisor_run(). Call it before creating the workspace, which a signal
 *  would otherwise leave behind. */
void supervisor_block_signals(void);

/** Runs the grid until a signal arrives, the reader of standard output exits, or a process fails repeatedly. Reports
 *  errors, and returns the exit code. Takes over the grid's ports, workspace and data directory, and releases them
 *  before it returns. The caller must be single-threaded. */
enum cli_exit supervisor_run(struct local_grid *grid);

#endif
