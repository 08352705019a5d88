/* SPDX-License-Identifier: Apache-2.0 */
/** Learning the configuration of a grid from its nodes, for clients that have addresses and no mcomp.cfg. */
#ifndef CLIENT_CONN_DISCOVER_H
#define CLIENT_CONN_DISCOVER_H

#include "client/handle.h"
#include "config/url.h"

/** Ask the nodes at url->addresses (see mcomp_connect()) for what mcomp.cfg says, as far as clients need it. *text is that file.
 *  Owns: on OK the caller calls free(*text). Errors: those of mcomp_connect(). */
MUST_CHECK enum mcomp_status discover(const struct url *url, const struct mcomp_options *options, char **text, struct mcomp_error *error);

#endif
