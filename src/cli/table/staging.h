/* SPDX-License-Identifier: Apache-2.0 */
/** Fills a table under a temporary name, and then gives it its real name at one instant.
 *
 *  A missing row reads as its initial weights, so programs must never see a table that is only partly filled. */
#ifndef CLI_TABLE_STAGING_H
#define CLI_TABLE_STAGING_H

#include "cli/interrupt.h"
#include "client/table/table.h"

struct table_staging {
    struct mcomp *grid;
    uint32_t timeout_ms;
    struct mcomp_table *table; /* The temporary table. */
    const char *name;          /* Borrowed. The real name, as the user wrote it. */
    char target[MCOMP_REGION_NAME_BYTES], temporary[MCOMP_REGION_NAME_BYTES], retired[MCOMP_REGION_NAME_BYTES];
    struct interrupt interrupt;
    bool is_open;
};

/** Creates the temporary table, after dropping those that earlier commands have left for this name. The caller calls
 *  table_staging_close() in any case. Errors: those of table_open(); PERMISSION_DENIED if the user may not rename. */
MUST_CHECK enum mcomp_status table_staging_open(struct table_staging *staging, struct mcomp *grid, const char *name,
                                                const struct table_format *format, uint32_t timeout_ms,
                                                struct mcomp_error *error);

/** Like table_write(), for the temporary table. Errors: also CANCELLED after SIGINT or SIGTERM. */
MUST_CHECK enum mcomp_status table_staging_write(struct table_staging *staging, enum table_operation operation,
                                                 const struct table_id *ids, size_t count, const float *rows,
                                                 struct mcomp_error *error);

/** Renames the table. With `may_replace`, drops the one that had the name, whose handles then switch to the new one.
 *  Errors: ALREADY_EXISTS; those of region_replace() and mcomp_region_drop(). */
MUST_CHECK enum mcomp_status table_staging_commit(struct table_staging *staging, bool may_replace,
                                                  struct mcomp_error *error);

/** Drops the temporary table, unless it was renamed. Does nothing to a zeroed struct. */
void table_staging_close(struct table_staging *staging);

#endif
