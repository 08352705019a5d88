/* SPDX-License-Identifier: Apache-2.0 */
/** Discovers a grid's configuration from its nodes, for clients that have only addresses and no mcomp.cfg. */
#ifndef CLIENT_CONN_DISCOVER_H
#define CLIENT_CONN_DISCOVER_H

#include "client/handle.h"
#include "config/url.h"

/** Queries the nodes at url->addresses (see mcomp_connect()), and returns in *text a configuration file with the
 *  settings that clients need.
 *  Owns: on OK the caller calls free(*text). Errors: those of mcomp_connect(). */
MUST_CHECK enum mcomp_status discover_config(const struct url *url, const struct mcomp_options *options, char **text,
                                             struct mcomp_error *error);

#endif
