/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/quota.h"

#include <inttypes.h>

#include "base/minmax.h"
#include "base/units.h"
#include "config/patterns.h"
#include "core/regions/lock_table.h"
#include "core/structures/dict.h"

#define QUOTA_DIVISOR 16u /* a structure's default length is at most this fraction of its quota, ... */
#define DEFAULT_BYTES_MIN (4u * DICT_BLOCK_BYTES) /* ... but large enough to be used */

#define PAGE_MASK (~(uint64_t)(REGION_PAGE_BYTES - 1))

uint64_t quota_round_up(uint64_t length)
{
    return length > PAGE_MASK ? PAGE_MASK : (length + REGION_PAGE_BYTES - 1) & PAGE_MASK;
}

struct quota_usage quota_count_new_regions(uint64_t length, uint32_t count)
{
    struct quota_usage usage = {.names = count};
    if (__builtin_mul_overflow(quota_round_up(length), count, &usage.bytes))
        usage.bytes = PAGE_MASK;
    return usage;
}

uint64_t quota_limit_default_length(const struct config_user *user, uint64_t bytes)
{
    uint64_t limit = user->quota / QUOTA_DIVISOR / DICT_BLOCK_BYTES * DICT_BLOCK_BYTES;
    limit = MAX(limit, DEFAULT_BYTES_MIN);
    return MIN(bytes, limit);
}

struct quota_usage quota_get_usage(const struct config_user *user, const struct region_directory *directory)
{
    struct quota_usage usage = {0};
    const struct region_entry *table = region_find(directory, LOCK_TABLE_NAME);
    for (size_t i = 0; i < directory->count; i++) {
        const struct mcomp_region_info *info = &directory->entries[i].info;
        if (!patterns_match(&user->names, info->name) || (table && region_is_guest_alias_of(info, &table->info)))
            continue;
        if (__builtin_add_overflow(usage.bytes, quota_round_up(info->bytes), &usage.bytes))
            usage.bytes = PAGE_MASK;
        usage.names++;
    }
    return usage;
}

static uint64_t bytes_left(const struct config_user *user, struct quota_usage usage)
{
    if (user->quota == CONFIG_QUOTA_ALL)
        return UINT64_MAX;
    return usage.bytes < user->quota ? (user->quota - usage.bytes) & PAGE_MASK : 0;
}

uint64_t quota_get_free_bytes(const struct config_user *users, size_t user_count,
                              const struct region_directory *directory, const char *region_name)
{
    uint64_t least = UINT64_MAX;
    for (size_t i = 0; i < user_count; i++) {
        uint64_t left = patterns_match(&users[i].names, region_name)
                            ? bytes_left(&users[i], quota_get_usage(&users[i], directory))
                            : UINT64_MAX;
        least = MIN(left, least);
    }
    return least;
}

const struct config_user *quota_find_tightest(const struct config *config, const struct region_directory *directory,
                                              const char *region_name)
{
    uint64_t least = quota_get_free_bytes(config->user, config->users, directory, region_name);
    for (size_t i = 0; least != UINT64_MAX && i < config->users; i++)
        if (quota_get_free_bytes(&config->user[i], 1, directory, region_name) == least)
            return &config->user[i];
    return NULL;
}

const struct config_user *quota_find_short_of_names(const struct config *config,
                                                    const struct region_directory *directory, const char *region_name,
                                                    uint32_t count)
{
    for (size_t i = 0; i < config->users; i++) {
        const struct config_user *user = &config->user[i];
        if (patterns_match(&user->names, region_name) &&
            (uint64_t)quota_get_usage(user, directory).names + count > user->max_names)
            return user;
    }
    return NULL;
}

static enum mcomp_status check_user(const struct config_user *user, const struct region_directory *directory,
                                    struct quota_usage more, bool may_name, struct err *err)
{
    char used[UNITS_TEXT_BYTES], quota[UNITS_TEXT_BYTES], needed[UNITS_TEXT_BYTES];
    const struct quota_usage usage = quota_get_usage(user, directory);
    bool lacks_names = more.names > 0 && (uint64_t)usage.names + more.names > user->max_names;
    bool lacks_bytes = quota_round_up(more.bytes) > bytes_left(user, usage);
    if (!may_name && (lacks_names || lacks_bytes))
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED,
                       "several users share this name, and one would exceed its quota of %s: drop something, or raise "
                       "`%s` in mcomp.cfg; 'mcomp doctor' shows administrators each user's usage",
                       lacks_names ? "names" : "memory", lacks_names ? "max_names" : "quota");
    if (lacks_names)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED,
                       "user %s has %" PRIu32 " regions, and its quota of names is %" PRIu32
                       "%s: drop something, or raise "
                       "`max_names` in mcomp.cfg",
                       user->name, usage.names, user->max_names, more.names > 1 ? ", but each part needs one" : "");
    if (lacks_bytes)
        return err_set(
            err, MCOMP_RESOURCE_EXHAUSTED,
            "user %s uses %s of its quota of %s, and needs %s more: drop something, or raise `quota` in mcomp.cfg",
            user->name, units_format_bytes(usage.bytes, used), units_format_bytes(user->quota, quota),
            units_format_bytes(quota_round_up(more.bytes), needed));
    return MCOMP_OK;
}

enum mcomp_status quota_check(const struct config_user *users, size_t user_count, const struct config_user *requester,
                              const struct region_directory *directory, const char *region_name,
                              struct quota_usage more, struct err *err)
{
    size_t owners = 0;
    for (size_t i = 0; i < user_count; i++)
        owners += patterns_match(&users[i].names, region_name);
    bool is_owner = requester && patterns_match(&requester->names, region_name);
    enum mcomp_status status = is_owner ? check_user(requester, directory, more, true, err) : MCOMP_OK;
    for (size_t i = 0; i < user_count && status == MCOMP_OK; i++) {
        if (&users[i] != requester && patterns_match(&users[i].names, region_name))
            status = check_user(&users[i], directory, more, !requester && owners == 1, err);
    }
    return status;
}
