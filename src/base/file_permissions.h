/* SPDX-License-Identifier: Apache-2.0 */
/** File permission helpers: explain why a path is not accessible, and protect grid data from other local users. */
#ifndef BASE_FILE_PERMISSIONS_H
#define BASE_FILE_PERMISSIONS_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

#include "base/err.h"

#define FORMAT_USER_BYTES 64u

/** Like err_sys(), for a failure to access or create `path`. If the cause is a permission problem or a missing
 *  directory, appends a diagnosis and a remedy. Thread-safe; may query the user database. */
enum mcomp_status err_path(struct err *err, int sys_errno, const char *path, const char *format, ...) PRINTF_LIKE(4, 5);

/** Call after err_path() for a user-supplied file that must exist. If the file is missing but its directory exists,
 *  appends a hint with the working directory, which is the usual culprit. Does nothing for other errors. */
void err_add_cwd_hint(struct err *err, const char *path);

/** Formats a user as "user mcomp (998)", or "user 998" if the uid has no name. Returns `text`. */
const char *format_user(uid_t user, char text[FORMAT_USER_BYTES]);

/** Restricts an open file to its owner if it is world-readable or world-writable. A mode that only grants group access
 *  is assumed to be deliberate and is kept. Returns false and sets errno on failure. */
bool restrict_to_owner(int fd);

#endif
