/* SPDX-License-Identifier: Apache-2.0 */
/** Reads the full names of structures whose stored names are hashed; see base/name.h. */
#ifndef CLIENT_REGIONS_FULL_NAME_H
#define CLIENT_REGIONS_FULL_NAME_H

#include "base/name.h"

/** Makes the names of these regions known to name_show(). Skips those that cannot be read soon. */
void region_learn_names(struct mcomp *grid, const struct mcomp_region_info *regions, size_t count, uint32_t timeout_ms);

#endif
