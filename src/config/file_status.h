/* SPDX-License-Identifier: Apache-2.0 */
/** Support for programs that read their configuration file again while they run. */
#ifndef CONFIG_FILE_STATUS_H
#define CONFIG_FILE_STATUS_H

#include <stdbool.h>
#include <sys/stat.h>

#include "config/config.h"

/** Like stat(2), for the file that config_load() would read: if `path` is a directory that is mounted in place of the
 *  file, the file in it. Returns false on failure. */
bool config_stat(const char *path, struct stat *info);

/** Set by `mcomp run` for a child while the file is unusable: the path of a copy of its last usable version. */
#define CONFIG_COPY_VARIABLE "MCOMP_CONFIG_COPY"

/** Like config_load() for `path`, but reads the text from the file `source`. If `copy` is not NULL, also writes the
 *  text there. */
MUST_CHECK enum mcomp_status config_load_from(struct config *config, const char *path, const char *source, FILE *copy,
                                              struct err *err);

#endif
