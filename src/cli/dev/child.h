/* SPDX-License-Identifier: Apache-2.0 */
/** The child processes of the supervisor. Each writes to its own log file in the workspace, and is killed if the
 *  supervisor dies. */
#ifndef CLI_DEV_CHILD_H
#define CLI_DEV_CHILD_H

#include <sys/types.h>

#include "cli/dev/local_grid.h"

#define CHILD_NAME_BYTES DAEMON_NAME_BYTES
#define CHILD_PROBE UINT32_MAX /* index of the child that exits with 0 when the grid is ready */
#define CHILD_EXIT_RECOVERY 3  /* exit code of that child if the user must be told to run mcomp recover */

/** Formats a child's name, such as "mcompd-0" or "mcomp-snapd-2-second". `index` is as for plan_get_process(), or
 *  CHILD_PROBE. Returns `name`. */
const char *child_format_name(const struct plan *plan, uint32_t index, char name[CHILD_NAME_BYTES]);

/** Starts a child. The caller must be single-threaded. Errors: those of open(2) and fork(2). */
MUST_CHECK enum mcomp_status child_start(struct local_grid *grid, uint32_t index, pid_t *pid, struct err *err);

/** Describes in `err` how a child has exited, with the last message of its log if it failed by itself. `status` is from
 *  waitpid(2). */
void child_describe_exit(const struct local_grid *grid, uint32_t index, int status, struct err *err);

/** Returns true if a recent line of the child's log contains `text`, and then describes that line as a failure in
 *  *err. */
bool child_has_logged(const struct local_grid *grid, uint32_t index, const char *text, struct err *err);

#endif
