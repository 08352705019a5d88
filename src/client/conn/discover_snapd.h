/* SPDX-License-Identifier: Apache-2.0 */
/** Discovers the addresses of the snapshot processes, which discover_config() leaves out because most clients never
 *  need them. */
#ifndef CLIENT_CONN_DISCOVER_SNAPD_H
#define CLIENT_CONN_DISCOVER_SNAPD_H

#include "config/config.h"
#include "mcomp.h"

/** Queries all nodes of `grid` in parallel, and stores the snapshot addresses from the first response in `config`,
 *  which describes the same grid. Blocks. Errors: the first error of a node if none responds. */
MUST_CHECK enum mcomp_status discover_snapd_addresses(struct mcomp *grid, struct config *config,
                                                      struct mcomp_error *error);

#endif
