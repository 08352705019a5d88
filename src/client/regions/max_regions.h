/* SPDX-License-Identifier: Apache-2.0 */
/** Asks a server about its setting max_regions. */
#ifndef CLIENT_REGIONS_MAX_REGIONS_H
#define CLIENT_REGIONS_MAX_REGIONS_H

#include <stdbool.h>

#include "base/err.h"
#include "mcomp.h"

struct max_regions {
    uint32_t slots;               /* 0 if the server is older, or the user may not monitor it. */
    char problem[ERR_TEXT_BYTES]; /* Why the directory's node has not enlarged it, or empty. */
};

/** Returns false if the node does not respond. */
bool max_regions_query(struct mcomp *grid, uint32_t node, struct max_regions *result, uint32_t timeout_ms);

#endif
