/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/quotas.h"

#include "base/minmax.h"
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
        left.names = MIN(names, left.names);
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

void migration_find_quota_user(const struct migration_context *context, const struct migration_part *part,
                               char name[GRID_NAME_BYTES_MAX + 1])
{
    const struct config *config = acquire_quotas(context);
    const struct config_user *user =
        config ? quota_find_tightest(config, &context->directory, part->entry.info.name) : NULL;
    snprintf(name, GRID_NAME_BYTES_MAX + 1, "%s", user ? user->name : "");
    rights_release_config(config);
}

/** Returns the length of the user's `write` range in which the part starts, or 0. */
static uint64_t measure_range(const struct config_user *user, const struct migration_part *part)
{
    for (size_t i = 0; i < user->write.count; i++) {
        const struct config_range *range = &user->write.item[i];
        if (range->from <= part->entry.info.address && part->entry.info.address < range->to)
            return range->to - range->from;
    }
    return 0;
}

void migration_find_range_user(const struct migration_context *context, const struct migration_part *part,
                               char name[GRID_NAME_BYTES_MAX + 1])
{
    const struct config *config = rights_acquire_config();
    uint64_t shortest = config_total_bytes(context->node->config);
    name[0] = '\0';
    for (size_t i = 0; i < config->users; i++) {
        const struct config_user *user = &config->user[i];
        uint64_t bytes = measure_range(user, part);
        if (bytes && bytes < shortest && !patterns_match(&user->names, part->entry.info.name)) {
            shortest = bytes;
            memcpy(name, user->name, sizeof user->name);
        }
    }
    rights_release_config(config);
}

bool migration_belongs_to_user(const struct migration_part *part, const char *name)
{
    const struct config *config = rights_acquire_config();
    bool belongs = false;
    for (size_t i = 0; i < config->users; i++) {
        const struct config_user *user = &config->user[i];
        if (strcmp(user->name, name) == 0)
            belongs = patterns_match(&user->names, part->entry.info.name) || measure_range(user, part) > 0;
    }
    rights_release_config(config);
    return belongs;
}
