/* SPDX-License-Identifier: Apache-2.0 */
/** The status of a configuration file, for programs that read it again while they run. */
#ifndef CONFIG_FILE_STATUS_H
#define CONFIG_FILE_STATUS_H

#include <stdbool.h>
#include <sys/stat.h>

/** Like stat(2), for the file that config_load() would read: if `path` is a directory that is mounted in place of the
 *  file, the file in it. Returns false on failure. */
bool config_stat(const char *path, struct stat *info);

#endif
