/* SPDX-License-Identifier: Apache-2.0 */
/** Resolves the name of a lock to its address. */
#ifndef CLIENT_REGIONS_LOCK_PLACE_H
#define CLIENT_REGIONS_LOCK_PLACE_H

#include <stdbool.h>

#include "base/err.h"
#include "mcomp.h"

/** Like mcomp_lock_find(), for a name that has passed strict_names_check() and may be in its stored spelling. With
 *  `checks_names`, refuses NAME+0 if that is the lock NAME. */
MUST_CHECK enum mcomp_status lock_place_find(struct mcomp *grid, const char *location, bool checks_names,
                                             uint64_t *address, uint32_t timeout_ms, struct mcomp_error *error);

#endif
