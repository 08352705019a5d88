/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp snapshot restore, for a table. */
#ifndef CLI_TABLE_RESTORE_TABLE_H
#define CLI_TABLE_RESTORE_TABLE_H

#include "cli/snapshot/restore_part.h"
#include "restore/tables/staging.h"

/** Restores the table whose first region has this stored name, creating it if it was dropped, and prints the
 *  outcome. */
enum cli_exit restore_table(const struct cli *cli, const struct restore_part *request, const char *region);

/** Implements table_staging.check for a `struct interrupt`. Errors: CANCELLED after SIGINT or SIGTERM. */
enum mcomp_status restore_table_check_interrupt(void *interrupt, const struct table_staging *staging,
                                                const struct region_directory *directory, struct err *err);

/** Has the directory's node restore the table staging->name as the temporary table of `staging`, for a user who may
 *  not fetch snapshots. Reports any error. The caller calls table_staging_close() in any case. */
enum cli_exit restore_table_temporarily(const struct cli *cli, struct table_staging *staging, const char *label);

#define RESTORE_NAMES_MAX (ARG_OPERANDS_MAX + 1)

/** Has the directory's node restore up to RESTORE_NAMES_MAX tables, for a user who may not fetch snapshots. `regions`
 *  are the stored names of their first regions. Asks for confirmation unless `yes` is set, and reports the outcome. */
enum cli_exit restore_tables_on_node(const struct cli *cli, struct mcomp *grid, const char *label,
                                     const char *const *regions, size_t count, bool yes);

#endif
