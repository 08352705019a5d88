/* SPDX-License-Identifier: Apache-2.0 */
/** Computes how much of their quotas users have used. No I/O; all functions are thread-safe.
 *
 *  Usage is summed from the directory each time, so there is no counter that could drift. A check holds if the change
 *  is then written under a compare of that directory's header. A region counts for each user whose `names` match it,
 *  also while it is dropped but not yet zeroed. Guest aliases (core/regions/lock_table.h) count for nobody. */
#ifndef SERVER_NAMES_QUOTA_H
#define SERVER_NAMES_QUOTA_H

#include "config/config.h"
#include "core/regions/directory.h"

struct quota_usage {
    uint64_t bytes; /* a multiple of the page size */
    uint32_t names; /* directory entries */
};

/** Returns how many bytes a region of this length counts as: whole pages. */
uint64_t quota_round_up(uint64_t length);

/** Returns what `count` regions of this length count as. The bytes saturate instead of overflowing. */
struct quota_usage quota_count_new_regions(uint64_t length, uint32_t count);

/** Returns `bytes`, or less if the user's quota gives a new structure less by default. */
uint64_t quota_limit_default_length(const struct config_user *user, uint64_t bytes);

struct quota_usage quota_get_usage(const struct config_user *user, const struct region_directory *directory);

/** Returns how many more bytes regions of this name may take, in whole pages, or UINT64_MAX if no quota limits them. */
uint64_t quota_get_free_bytes(const struct config_user *users, size_t user_count,
                              const struct region_directory *directory, const char *region_name);

/** Returns the user whose quota sets that limit, or NULL. */
const struct config_user *quota_find_tightest(const struct config *config, const struct region_directory *directory,
                                              const char *region_name);

/** Returns a user whose `max_names` does not allow `count` more regions of this name, or NULL. */
const struct config_user *quota_find_short_of_names(const struct config *config,
                                                    const struct region_directory *directory, const char *region_name,
                                                    uint32_t count);

/** Checks that `more` fits into the quotas of all users whose `names` match the region. Asking for 0 bytes or 0 names
 *  always passes that limit. Errors: RESOURCE_EXHAUSTED; the message names the setting. It reveals the name and usage
 * only of `requester`, or of the region's only owner if that is NULL. */
MUST_CHECK enum mcomp_status quota_check(const struct config_user *users, size_t user_count,
                                         const struct config_user *requester, const struct region_directory *directory,
                                         const char *region_name, struct quota_usage more, struct err *err);

#endif
