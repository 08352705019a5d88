/* SPDX-License-Identifier: Apache-2.0 */
/** For handles with which a server reaches the other nodes. */
#ifndef CLIENT_IN_SERVER_H
#define CLIENT_IN_SERVER_H

#include "config/config.h"

struct mcomp;

/** Makes a new handle use the addresses that the server reloads, instead of searching for moved nodes itself.
 *  Also lets it write into structures. */
void grid_follow_server(struct mcomp *grid, const struct config *server);

/** Makes the synchronous calls of a new handle fail with CANCELLED soon after another thread sets *cancel. */
void grid_set_cancel_flag(struct mcomp *grid, const _Atomic bool *cancel);

#endif
