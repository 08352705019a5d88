/* SPDX-License-Identifier: Apache-2.0 */
/** What `mcomp dev` prints when the grid is ready. */
#ifndef CLI_DEV_BANNER_H
#define CLI_DEV_BANNER_H

#include <sys/types.h>

#include "cli/dev/local_grid.h"

/** Prints how to reach the grid, as text or as one line of JSON, and flushes standard output. `pids` is indexed like
 *  plan_get_process(). Returns false and sets errno if the output fails. */
MUST_CHECK bool banner_print(const struct local_grid *grid, const pid_t *pids);

#endif
