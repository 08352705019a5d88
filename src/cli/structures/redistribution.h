/* SPDX-License-Identifier: Apache-2.0 */
/** Waits for the servers to redistribute the entries of a grown cache, which can evict some of them. */
#ifndef CLI_STRUCTURES_REDISTRIBUTION_H
#define CLI_STRUCTURES_REDISTRIBUTION_H

#include "mcomp_region.h"

/** Waits up to 30 seconds until no part of the cache is being redistributed. `name` is the region of the first part.
 *  `timeout_ms` applies to each request. Errors: UNAVAILABLE it takes longer; those of reading a region. */
MCOMP_MUST_CHECK enum mcomp_status redistribution_wait(struct mcomp *grid, const char *name, uint32_t parts,
                                                       uint32_t timeout_ms, struct mcomp_error *error);

#endif
