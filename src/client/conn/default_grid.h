/* SPDX-License-Identifier: Apache-2.0 */
/** The grid that clients try if they have no configuration at all. `mcomp dev` starts one there. */
#ifndef CLIENT_CONN_DEFAULT_GRID_H
#define CLIENT_CONN_DEFAULT_GRID_H

#include "client/handle.h"

#define DEFAULT_GRID_ADDRESS "127.0.0.1:7100"

/** Returns true if MCOMP_URL and MCOMP_CONFIG are unset or empty, and neither default mcomp.cfg exists. */
bool default_grid_applies(void);

/** Like discover_config(), for DEFAULT_GRID_ADDRESS. Does not wait for a server to start.
 *  Errors: NOT_FOUND with ENOENT, as for a missing mcomp.cfg, if nothing listens there; otherwise those of
 *  discover_config(). */
MUST_CHECK enum mcomp_status default_grid_discover(const struct mcomp_options *options, char **text,
                                                   struct mcomp_error *error);

#endif
