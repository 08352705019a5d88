/* SPDX-License-Identifier: Apache-2.0 */
/** The file ROWS.json next to the rows of a saved table. It has the seed and scale, which determine the weights of
 *  missing rows. A .npy file has no place for them that all readers would accept. */
#ifndef CLI_TABLE_SEED_FILE_H
#define CLI_TABLE_SEED_FILE_H

#include "core/structures/table.h"

/** Writes the file, unless `rows_path` is a device or descriptor. Errors: those of output_file_write_text(). */
MUST_CHECK enum mcomp_status seed_file_write(const char *rows_path, const struct table_format *format, struct err *err);

/** Sets the format's seed, scale and track_idle. Leaves them alone if there is no such file, if it has other contents,
 *  or if it belongs to rows of another width. Errors: INVALID_ARGUMENT if it is damaged. */
MUST_CHECK enum mcomp_status seed_file_read(const char *rows_path, struct table_format *format, struct err *err);

#endif
