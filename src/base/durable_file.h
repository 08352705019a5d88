/* SPDX-License-Identifier: Apache-2.0 */
/** Crash-safe updates of small files: after a power cut, a file has either its old or its new content. Blocking file
 *  I/O; thread-safe. */
#ifndef BASE_DURABLE_FILE_H
#define BASE_DURABLE_FILE_H

#include <stdbool.h>
#include <stddef.h>

#include "base/err.h"

/** Creates a directory with mode 0700, and any missing parents. Returns false and sets errno on failure. */
MUST_CHECK bool durable_file_create_directory(const char *directory);

/** Syncs a directory, which makes its entries durable. Returns false and sets errno on failure. */
MUST_CHECK bool durable_file_sync_directory(const char *directory);

enum durable_result {
    DURABLE_OK,
    DURABLE_NOT_RENAMED, /* nothing has changed */
    DURABLE_NOT_SYNCED   /* the file has its new name, but may lose it in a power cut */
};

/** Renames a temporary file, whose content is already synced, to `path` in the same directory, and syncs that
 *  directory. Unless `replace` is set, an existing file stays, and errno is EEXIST. Sets errno on failure. */
MUST_CHECK enum durable_result durable_file_publish(const char *temporary, const char *path, bool replace);

/** Atomically creates or replaces the file `name` in a directory, which is created if missing. The file is on disk when
 *  this returns. Uses `name`.tmp as scratch.
 *  Errors: those of open(2), write(2), fsync(2) and rename(2), with the path. */
MUST_CHECK enum mcomp_status durable_file_write(const char *directory, const char *name, const void *content,
                                                size_t bytes, struct err *err);

#endif
