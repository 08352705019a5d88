/* SPDX-License-Identifier: Apache-2.0 */
/** Refreshes a view of the machines on a thread of its own, so that a dead machine does not stall a live display. */
#ifndef CLI_MACHINE_POLLER_H
#define CLI_MACHINE_POLLER_H

#include "cli/machine/view.h"

struct view_poller;

/** Starts the thread, which borrows the arguments. Returns NULL if out of resources. */
struct view_poller *view_poller_start(const struct cli *cli, struct mcomp *grid, const struct config *config);

/** Returns a copy of the latest grid_view_json(). Before the first is ready, blocks if `waits` is set, and otherwise
 *  returns NULL. */
json_t *view_poller_get(struct view_poller *poller, bool waits);

/** Waits for the current refresh, and frees the poller. Accepts NULL. */
void view_poller_stop(struct view_poller *poller);

#endif
