/* SPDX-License-Identifier: Apache-2.0 */
/** Temporary files. */
#ifndef CLI_DATA_TEMP_FILE_H
#define CLI_DATA_TEMP_FILE_H

#include <stdint.h>

#include "base/err.h"

/** Returns $TMPDIR, or else the first writable one of `preferred`, /var/tmp and /tmp. Containers often have only one.
 */
const char *temp_file_directory(const char *preferred);

/** Copies the rest of *fd, which is from input_file_open(), to an unlinked temporary file, and replaces *fd with that.
 *  `name` is for messages. The caller calls input_file_close(*fd) in any case. Errors: those of the system calls. */
MUST_CHECK enum mcomp_status temp_file_spool(int *fd, const char *name, uint64_t *length, struct err *err);

#endif
