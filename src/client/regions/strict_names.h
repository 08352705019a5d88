/* SPDX-License-Identifier: Apache-2.0 */
/** Refuses names that could reach the data of another name. See docs/reference/names.md. */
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

/** Returns why the name is refused, with the remedy, or NULL. */
const char *strict_names_find_refusal(const char *name, enum name_use use);

/** Checks a name, unless the handle has opted out. `error` may be NULL. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status strict_names_check(const struct mcomp *grid, const char *name, enum name_use use,
                                                struct mcomp_error *error);

#endif
