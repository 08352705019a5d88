/* SPDX-License-Identifier: Apache-2.0 */
/** Makes the grid give up unused memory before a part is refused space. Call it only on the migration thread. */
#ifndef SERVER_MIGRATION_RECLAIM_SHORTAGE_H
#define SERVER_MIGRATION_RECLAIM_SHORTAGE_H

#include "server/migration/shared.h"
#include "server/migration/reclaim/shrink.h"

/** Limits how often the other nodes are asked. Start with all zeros. */
struct shortage_history {
    uint64_t early_reclaim_ns;   /* no memory is reclaimed ahead of need before this time */
    uint64_t refused_ns;         /* when all remedies last failed */
    uint64_t refused_offset;     /* the part for which they did */
    uint64_t refused_free_bytes; /* the grid's free memory at that time */
};

/** Like policy_meet_demand(), but loads the directory itself, and plans again after each remedy. The thread must be
 *  connected. */
MUST_CHECK enum mcomp_status shortage_meet_demand(struct migration_context *context, struct shrinker *shrinker,
                                                  struct shortage_history *history, const struct space_demand *demand);

#endif
