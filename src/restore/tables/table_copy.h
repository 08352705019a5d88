/* SPDX-License-Identifier: Apache-2.0 */
/** Copies a table from a snapshot into a running grid, where it replaces any table of the target's name. */
#ifndef RESTORE_TABLES_TABLE_COPY_H
#define RESTORE_TABLES_TABLE_COPY_H

#include "restore/tables/staging.h"
#include "restore/tables/stored_table.h"

/** Returns the format of a copy. If `weight_type` is not 0, the copy has that type and no optimizer. It keeps the seed
 *  and scale, so that missing rows agree with those of the source. */
struct table_format table_copy_format(const struct stored_table *source, enum table_weight_type weight_type);

/** Stages a copy with a format from table_copy_format(), switches to it, and sets *rows. `staging` has only its
 *  caller's fields set, and is closed afterwards. After an error, the target is unchanged unless staging->is_in_doubt
 *  is set. Errors: those of staging.h and stored_table.h. */
MUST_CHECK enum mcomp_status table_copy_run(const struct stored_table *source, const struct table_format *format,
                                            struct table_staging *staging, uint64_t *rows, struct mcomp_error *error);

#endif
