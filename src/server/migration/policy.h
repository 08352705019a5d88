/* SPDX-License-Identifier: Apache-2.0 */
/** Decides how a part gets more space. Call it only on the migration thread. */
#ifndef SERVER_MIGRATION_POLICY_H
#define SERVER_MIGRATION_POLICY_H

#include "server/migration/engine.h"
#include "server/migration/shared.h"

/** What a part would need that could not grow. */
struct space_lack {
    char name[MCOMP_REGION_NAME_BYTES]; /* of its region */
    /* The free memory after it that would be enough, and that it would take. The latter is 0 if the grid has too
     * little, however that is arranged. */
    uint64_t min_bytes, max_bytes;
    uint64_t copy_bytes; /* the gap that it could move to instead */
    uint32_t usable_nodes;
    /* the user whose quota would not let it double twice, or empty. Also set if it has grown */
    char user_near_quota[GRID_NAME_BYTES_MAX + 1];
    bool is_restricted;                 /* a quota, rights or data outside regions keep it from free memory */
    bool fills_node;                    /* it is too long to move, and cannot be split */
    char user[GRID_NAME_BYTES_MAX + 1]; /* if not empty, only memory of this user's structures would help */
};

/** Meets a demand for space, using context->directory. Returns OK if the part has changed, now or earlier. Fills in
 *  *lack if more free memory might help.
 *  Errors: RESOURCE_EXHAUSTED or FAILED_PRECONDITION if it cannot grow, with the reason and the remedy; NOT_FOUND if it
 *  is not a part or needs no space; ABORTED if the directory has changed; CANCELLED if it is better to wait; others if
 *  a node is unavailable. */
MUST_CHECK enum mcomp_status policy_meet_demand(struct migration_context *context, const struct space_demand *demand,
                                                struct space_lack *lack);

/** Migrates a part to a region of the same length, where it gets enough slots. Errors: RESOURCE_EXHAUSTED if there is
 *  no such gap; as migration_run(). */
MUST_CHECK enum mcomp_status policy_enlarge_table(struct migration_context *context, const struct migration_part *part);

/** Gives this node's small logs their capacity if a new log would get it; version 0.5 created all logs small. Needs a
 *  current context->directory. Returns false if it was interrupted, and should be repeated later. */
bool policy_grow_small_logs(struct migration_context *context);

#endif
