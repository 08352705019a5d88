/* SPDX-License-Identifier: Apache-2.0 */
/** Properties of the file system that holds a journal. A journal needs two things from it: that synced data survives a
 *  power cut, and that a write to allocated space cannot fail for lack of space. */
#ifndef STORAGE_JOURNAL_FILESYSTEM_H
#define STORAGE_JOURNAL_FILESYSTEM_H

#include <stdbool.h>

/** Returns true if `directory`, or its nearest existing ancestor, is on tmpfs or ramfs. */
bool journal_filesystem_is_volatile(const char *directory);

/** Returns a static text that describes a risk of keeping the existing file `name` in `directory`, with the remedy, or
 *  NULL if none is known. */
const char *journal_filesystem_warning(const char *directory, const char *name);

/** Makes btrfs overwrite the file in place, so that its allocation lasts beyond the first write. The file must be
 *  empty. Does nothing on other file systems. */
void journal_filesystem_disable_cow(int fd);

#endif
