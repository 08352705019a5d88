/* SPDX-License-Identifier: Apache-2.0 */
/** Permissions of files and folders: why one cannot be used, and closing those with data of the grid to other local users. */
#ifndef BASE_FILE_PERMISSIONS_H
#define BASE_FILE_PERMISSIONS_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

#include "base/err.h"

#define ACCESS_USER_BYTES 64u

/** As err_sys() for what failed with the file or folder `path`, or with making it. Where permissions or a missing folder are to blame, the text goes on
 *  with what keeps this process out, and a remedy. Any thread; may ask the system's list of users. */
enum mcomp_status err_path(struct err *err, int sys_errno, const char *path, const char *format, ...) PRINTF_LIKE(4, 5);

/** After err_path(), for a file that somebody named and that must be there: if its folder is, say where it was looked for. Most often that is the wrong
 *  folder. Does nothing after other errors. */
void err_add_place(struct err *err, const char *path);

/** "user mcomp (998)", or "user 998" where it has no name. Returns text. */
const char *access_user(uid_t user, char text[ACCESS_USER_BYTES]);

/** If every local user can read or write this open file, leave it to its owner alone. A mode that only lets a group in was chosen on purpose, and stays.
 *  False: errno says why this failed. */
bool access_close(int fd);

#endif
