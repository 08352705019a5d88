/* SPDX-License-Identifier: Apache-2.0 */
/** Locks with names: their holders, and how many clients wait. */
#ifndef CLI_WEB_LOCKS_H
#define CLI_WEB_LOCKS_H

#include "cli/web/responses.h"
#include "mcomp.h"

/** [{"name": TEXT, "shared": B, "total": N, "waiting": N, "unclaimed": N, "holders": [{"name": TEXT, "user": TEXT, "held_ms": N}]}], with the
 *  first holders of each. The same for all pages, and a second old at most, or some times what it took. The caller frees the answer's text. */
struct answer locks_get(struct answers *answers, struct mcomp *grid);

#endif
