/* SPDX-License-Identifier: Apache-2.0 */
/** Asks the directory's node for users' name patterns, their quotas, and how much of these they use. */
#ifndef CLIENT_ADMIN_QUOTAS_H
#define CLIENT_ADMIN_QUOTAS_H

#include "config/config.h"
#include "mcomp.h"

struct user_quota {
    char user[GRID_NAME_BYTES_MAX + 1];
    struct config_patterns names, read_names; /* owned */
    uint64_t quota_bytes;                     /* CONFIG_QUOTA_ALL if there is no limit */
    uint64_t used_bytes;
    uint32_t max_names, used_names;
};

struct quota_report {
    struct user_quota *users; /* owned; sorted by name */
    size_t count;
    char **warnings; /* owned; each describes a region that matches one user's names but is in another user's range */
    size_t warning_count;
};

/** Fetches the quota of `user`, or if that is NULL, of all users with patterns that the caller may see. Call
 *  quota_report_free() afterwards.
 *  Errors: NOT_FOUND if there is no such user; PERMISSION_DENIED; FAILED_PRECONDITION without TLS.
 *  The report is then empty. */
MUST_CHECK enum mcomp_status quota_report_fetch(struct mcomp *grid, const char *user, struct quota_report *report,
                                                uint32_t timeout_ms, struct mcomp_error *error);

/** Like quota_report_fetch(), for the user in the handle's certificate. The report is empty if the caller has no rights
 *  by name, which includes administrators and grids without TLS. */
MUST_CHECK enum mcomp_status quota_report_fetch_own(struct mcomp *grid, struct quota_report *report,
                                                    uint32_t timeout_ms, struct mcomp_error *error);

void quota_report_free(struct quota_report *report);

static inline bool user_quota_has_patterns(const struct user_quota *quota)
{
    return quota->names.count + quota->read_names.count > 0;
}

#endif
