/* SPDX-License-Identifier: Apache-2.0 */
/** Queries the state of a copy with its reason code, for which the public structure has no field. */
#ifndef CLIENT_ADMIN_COPIES_H
#define CLIENT_ADMIN_COPIES_H

#include "base/err.h"
#include "mcomp_look.h"

/** Like mcomp_node_copy(). *reason is the code for state->text, or 0 if the server sends none. */
MUST_CHECK enum mcomp_status copy_query(struct mcomp *grid, uint32_t node, struct mcomp_copy_state *state,
                                        uint32_t *reason, uint32_t timeout_ms, struct mcomp_error *error);

#endif
