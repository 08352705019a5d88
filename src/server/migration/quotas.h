/* SPDX-License-Identifier: Apache-2.0 */
/** Applies users' quotas to the growth of a part. Call these functions only on the migration thread.
 *
 *  They count what is in context->directory, so a result holds for a change that commits under a compare of that
 *  directory's header. The region "migration/I" matches no pattern, so neither the target of a copy nor the memory that
 *  a part has left counts. */
#ifndef SERVER_MIGRATION_QUOTAS_H
#define SERVER_MIGRATION_QUOTAS_H

#include "server/migration/engine.h"
#include "server/names/quota.h"

/** Returns how many more bytes and names the part's structure may take. A field has its maximum value if no quota
 *  limits it. */
struct quota_usage migration_get_free_quota(const struct migration_context *context, const struct migration_part *part);

/** Checks that the part's structure may take `more`. Errors: RESOURCE_EXHAUSTED; the message names the user, the
 *  setting, its use and the remedy. */
MUST_CHECK enum mcomp_status migration_check_quota(struct migration_context *context, const struct migration_part *part,
                                                   struct quota_usage more);

/** Gets the name of the user whose quota leaves the part the least memory, or "" if no quota limits it. */
void migration_find_quota_user(const struct migration_context *context, const struct migration_part *part,
                               char name[GRID_NAME_BYTES_MAX + 1]);

/** Gets the name of a user whose `write` ranges the part cannot leave, or "". */
void migration_find_range_user(const struct migration_context *context, const struct migration_part *part,
                               char name[GRID_NAME_BYTES_MAX + 1]);

/** Returns true if the part matches the user's `names`, or starts in one of its `write` ranges. */
bool migration_belongs_to_user(const struct migration_part *part, const char *name);

/** Returns what the part's structure takes in addition if the part gets this length, or with `is_split` a new sibling
 *  of this length. */
static inline struct quota_usage migration_get_cost(const struct migration_part *part, uint64_t bytes, bool is_split)
{
    return (struct quota_usage){
        .bytes = quota_round_up(bytes) - (is_split ? 0 : quota_round_up(part->entry.info.bytes)), .names = is_split};
}

#endif
