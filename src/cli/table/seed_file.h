/* SPDX-License-Identifier: Apache-2.0 */
/** The file ROWS.json next to the rows of a saved table. It has the seed and scale, which determine the weights of
 *  missing rows. A .npy file has no place for them that all readers would accept. */
#ifndef CLI_TABLE_SEED_FILE_H
#define CLI_TABLE_SEED_FILE_H

#include <limits.h>

#include "core/structures/table.h"

#define SEED_FILE_PATH_BYTES (PATH_MAX + sizeof ".json")

/** Stores the path of the seed file for `rows_path` in `path`, and returns `path`. */
const char *seed_file_format_path(const char *rows_path, char path[SEED_FILE_PATH_BYTES]);

/** Writes the file, unless `rows_path` is a device or descriptor. `checksum` is the CRC-32C of the rows, without their
 *  file's header. Errors: those of output_file_write_text(). */
MUST_CHECK enum mcomp_status seed_file_write(const char *rows_path, uint32_t checksum,
                                             const struct table_format *format, struct err *err);

/** Sets the format's seed, scale and track_idle. Leaves them alone if there is no such file, or if it has other
 *  contents. If it was written for other rows than these, only sets *is_stale.
 *  Errors: INVALID_ARGUMENT if it is damaged. */
MUST_CHECK enum mcomp_status seed_file_read(const char *rows_path, const void *rows, size_t bytes,
                                            struct table_format *format, bool *is_stale, struct err *err);

#endif
