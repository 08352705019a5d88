/* SPDX-License-Identifier: Apache-2.0 */
/** Lists named locks with their holders and waiters. */
#ifndef CLI_WEB_LOCKS_H
#define CLI_WEB_LOCKS_H

#include "cli/web/responses.h"
#include "mcomp.h"

/** Returns [{"name": TEXT, "shared": B, "total": N, "waiting": N, "unclaimed": N, "holders": [{"name": TEXT, "user":
 *  TEXT, "held_ms": N}], "waiters": [{"name": TEXT, "user": TEXT, "waited_ms": N}]}], with the first of each. The
 * response is cached for a second, or longer if it was slow to build. The caller frees its text. */
struct web_response locks_get_response(struct response_cache *responses, struct mcomp *grid);

#endif
