/* SPDX-License-Identifier: Apache-2.0 */
/** Replaces a named region atomically, so that no client finds the name unused in between and creates a new region for
 *  it. */
#ifndef CLIENT_REGIONS_REPLACE_H
#define CLIENT_REGIONS_REPLACE_H

#include "mcomp_region.h"

/** Renames the region `replacement` to `name`. If a region has that name, it is renamed to `retired` at the same
 *  instant, and *has_retired is set. The later parts of a dictionary are renamed with their first part. No bytes move,
 *  so clients that have the retired region open keep using it.
 *  Errors: NOT_FOUND `replacement` does not exist; ALREADY_EXISTS `retired` does, or it is NULL and `name` does;
 *  INVALID_ARGUMENT a name is too long;
 *  those of the connection, after which the regions may have been renamed. */
MCOMP_MUST_CHECK enum mcomp_status region_replace(struct mcomp *grid, const char *name, const char *replacement,
                                                  const char *retired, int *has_retired, uint32_t timeout_ms,
                                                  struct mcomp_error *error);

/** Waits until the requests that are executing on a region's nodes have finished, and makes clients look the region up
 *  again before they next write to it. Errors: those of the connection. */
MCOMP_MUST_CHECK enum mcomp_status region_drain(struct mcomp *grid, const struct mcomp_region_info *region,
                                                uint32_t timeout_ms, struct mcomp_error *error);

#endif
