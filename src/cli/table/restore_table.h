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

#endif
