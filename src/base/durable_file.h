/* SPDX-License-Identifier: Apache-2.0 */
/** Small files that outlive a power cut: whole at any instant, with the old or with the new content. Blocking file I/O; any thread. */
#ifndef BASE_DURABLE_FILE_H
#define BASE_DURABLE_FILE_H

#include <stdbool.h>
#include <stddef.h>

#include "base/err.h"

/** Make the folder, which only its owner may enter, and those above it that are missing. False: errno says why. */
MUST_CHECK bool durable_file_make_folder(const char *folder);

/** What stands in a folder is as lasting as its entry there. False: errno says why. */
MUST_CHECK bool durable_file_sync_folder(const char *folder);

enum durable_result {
    DURABLE_OK,
    DURABLE_NOT_RENAMED, /* nothing has changed */
    DURABLE_NOT_SYNCED   /* the file has its new name, but may lose it in a power cut */
};

/** Renames a temporary file, whose content is already synced, to `path` in the same directory, and syncs that directory. Unless `replace` is set, an
 *  existing file stays, and errno is EEXIST. Sets errno on failure. */
MUST_CHECK enum durable_result durable_file_publish(const char *temporary, const char *path, bool replace);

/** Make or replace the file NAME in the folder, which is made if it is missing. It is on the disk when this returns. NAME.tmp must be nobody else's.
 *  Errors: those of open(2), write(2), fsync(2) and rename(2), with the path. */
MUST_CHECK enum mcomp_status durable_file_write(const char *folder, const char *name, const void *content, size_t bytes, struct err *err);

#endif
