/* SPDX-License-Identifier: Apache-2.0 */
/** Decides how a part gets more space. Call it only on the migration thread. */
#ifndef SERVER_MIGRATION_POLICY_H
#define SERVER_MIGRATION_POLICY_H

#include "server/migration/engine.h"
#include "server/migration/shared.h"

/** Meets a demand for space, using context->directory. Returns OK if the part has changed, now or earlier.
 *  Errors: RESOURCE_EXHAUSTED or FAILED_PRECONDITION if it cannot grow, with the reason and the remedy; NOT_FOUND if it
 *  is not a part or needs no space; ABORTED if the directory has changed; CANCELLED if it is better to wait; others if
 *  a node is unavailable. */
MUST_CHECK enum mcomp_status policy_meet_demand(struct migration_context *context, const struct space_demand *demand);

#endif
