/* SPDX-License-Identifier: Apache-2.0 */
/** Enforces the setting strict_names on the names that a program passes. See docs/reference/names.md. */
#ifndef CLIENT_REGIONS_STRICT_NAMES_H
#define CLIENT_REGIONS_STRICT_NAMES_H

#include <stdbool.h>

#include "base/err.h"
#include "mcomp.h"

enum name_use {
    NAME_OF_STRUCTURE, /* the name includes the prefix */
    NAME_OF_NEW_REGION,
    NAME_OF_LOCK,
    NAME_OF_LOCK_OR_ADDRESS /* a number would be taken for an address */
};

/** Returns why a grid with this value of the setting refuses the name, with the remedy, or NULL. */
const char *strict_names_find_refusal(const char *name, enum name_use use, bool is_strict);

/** Checks a name, unless the handle has opted out. Blocks only if the result depends on the setting, and no node has
 *  been contacted yet. `error` may be NULL. Errors: INVALID_ARGUMENT; those of any request. */
MUST_CHECK enum mcomp_status strict_names_check(struct mcomp *grid, const char *name, enum name_use use,
                                                uint32_t timeout_ms, struct mcomp_error *error);

#endif
