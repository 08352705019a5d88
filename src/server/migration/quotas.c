/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/quotas.h"

#include "config/patterns.h"
#include "net/daemon/rights.h"

/** Returns the settings for rights_release_config(), or NULL if no quota applies. */
static const struct config *acquire_quotas(const struct migration_context *context)
{
    return rights_use_patterns() && !context->ignores_quotas ? rights_acquire_config() : NULL;
}

struct quota_usage migration_get_free_quota(const struct migration_context *context, const struct migration_part *part)
{
    struct quota_usage left = {UINT64_MAX, UINT32_MAX};
    const struct config *config = acquire_quotas(context);
    if (!config)
        return left;
    left.bytes = quota_get_free_bytes(config->user, config->users, &context->directory, part->entry.info.name);
    for (const struct config_user *user = config->user; user < config->user + config->users; user++) {
        if (!patterns_match(&user->names, part->entry.info.name))
            continue;
        uint32_t used = quota_get_usage(user, &context->directory).names,
                 names = used < user->max_names ? user->max_names - used : 0;
        left.names = names < left.names ? names : left.names;
    }
    rights_release_config(config);
    return left;
}

enum mcomp_status migration_check_quota(struct migration_context *context, const struct migration_part *part,
                                        struct quota_usage more)
{
    struct err err;
    const struct config *config = acquire_quotas(context);
    enum mcomp_status status =
        config ? quota_check(config->user, config->users, NULL, &context->directory, part->entry.info.name, more, &err)
               : MCOMP_OK;
    rights_release_config(config);
    return status == MCOMP_OK ? status : region_set_error(&context->call, &err);
}
