/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/log_budget.h"

#include "config/patterns.h"

#define BUDGET_DIVISOR 8u

/** Sums the lengths of the user's logs, or if that is NULL of the node's. */
static uint64_t count_log_bytes(const struct region_directory *directory, const struct config_user *user, uint32_t node)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < directory->count; i++) {
        const struct mcomp_region_info *info = &directory->entries[i].info;
        if (region_is_log_name(info->name) &&
            (user ? patterns_match(&user->names, info->name) : info->address / directory->segment_bytes == node))
            bytes += info->bytes;
    }
    return bytes;
}

bool log_budget_allows(const struct config *config, const struct region_directory *directory, uint32_t node,
                       const char *region_name)
{
    for (size_t i = 0; i < config->users; i++) {
        const struct config_user *user = &config->user[i];
        if (patterns_match(&user->names, region_name) &&
            count_log_bytes(directory, user, node) >= user->quota / BUDGET_DIVISOR)
            return false;
    }
    return count_log_bytes(directory, NULL, node) < directory->segment_bytes / BUDGET_DIVISOR;
}
