/* SPDX-License-Identifier: Apache-2.0 */
/** Detects files that would undo a revocation, a renewal or a change of machines. */
#ifndef CLI_ADMIN_ROLLBACK_H
#define CLI_ADMIN_ROLLBACK_H

#include "config/config.h"

/** Checks that `next` can replace the file at `installed_path`. What the users' earlier rights were is known from that
 *  file's numbered backups. Errors: FAILED_PRECONDITION, and those of config_load(). */
MUST_CHECK enum mcomp_status rollback_check_file(const char *installed_path, const struct config *next,
                                                 struct err *err);

/** Checks that `next` has the revocations of `current`, and returns no access that `current` has withdrawn since
 *  `earlier`. Errors: FAILED_PRECONDITION. */
MUST_CHECK enum mcomp_status rollback_check_access(const struct config *earlier, const struct config *current,
                                                   const struct config *next, struct err *err);

/** Increments the count of changes in a comment of the allocated text, which it replaces. Addresses alone do not show
 *  which of two files is newer, since a machine may return. Returns false if out of memory. */
MUST_CHECK bool rollback_count_change(char **text);

#endif
