/* SPDX-License-Identifier: Apache-2.0 */
/** Fills a table under a temporary name, and then gives it its real name at one instant.
 *
 *  A missing row reads as its initial weights, so programs must never see a table that is only partly filled. */
#ifndef RESTORE_TABLES_STAGING_H
#define RESTORE_TABLES_STAGING_H

#include <string.h>

#include "client/regions/replace.h"
#include "client/table/table.h"
#include "mcomp_lock.h"
#include "restore/tables/temporary.h"

struct table_staging {
    /* Set by the caller, which zeroes the other fields. Pointers are borrowed. */
    struct mcomp *grid; /* Must not protect structures. */
    uint32_t timeout_ms;
    const char *name; /* The real name, as the user wrote it. */
    enum temporary_owner owner;
    /** Optional. Called before each write, and with the directory before each attempt to switch. An error stops the
     *  work. */
    enum mcomp_status (*check)(void *arg, const struct table_staging *staging, const struct region_directory *directory,
                               struct err *err);
    void *arg;

    struct mcomp_table *table; /* The temporary table. */
    struct mcomp_lock *lock;   /* Keeps the node from dropping it. NULL on the node itself. */
    char target[MCOMP_REGION_NAME_BYTES], temporary[MCOMP_REGION_NAME_BYTES], retired[MCOMP_REGION_NAME_BYTES];
    bool owns_temporary; /* table_staging_close() drops the temporary table. */
    bool is_in_doubt;    /* The commit has failed, but the table may have been switched. */
};

/** Converts the name of a table to the stored name of its first region. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status table_encode_name(const char *name, char region[MCOMP_REGION_NAME_BYTES], struct err *err);

/** Checks that the real name is unused, or belongs to a table that is damaged or has this format. Replacing any other
 *  would break its readers. Errors: FAILED_PRECONDITION; those of the connection. */
MUST_CHECK enum mcomp_status table_staging_check_target(const struct table_staging *staging,
                                                        const struct table_format *format, struct mcomp_error *error);

/** Chooses the name of the temporary table, and keeps the node from dropping a table with that name. First drops
 *  abandoned ones, which may have the space. The caller calls table_staging_close() in any case.
 *  Errors: PERMISSION_DENIED if the user lacks the rights that `owner` stands for; those of the connection. */
MUST_CHECK enum mcomp_status table_staging_reserve(struct table_staging *staging, struct mcomp_error *error);

/** Returns the name of the temporary table, which is also that of its lock. */
static inline const char *table_staging_get_name(const struct table_staging *staging)
{
    return staging->temporary + strlen(REGION_DICT_PREFIX);
}

/** Like table_staging_reserve(), and creates the temporary table with a size of `bytes`, or 0 to let it grow.
 *  Errors: also those of table_open(). */
MUST_CHECK enum mcomp_status table_staging_open(struct table_staging *staging, const struct table_format *format,
                                                uint64_t bytes, struct mcomp_error *error);

/** Like table_staging_open(), but takes an existing table as the temporary one. It stays if the commit fails. */
MUST_CHECK enum mcomp_status table_staging_adopt(struct table_staging *staging, const char *source,
                                                 struct mcomp_error *error);

/** Like table_write(), for the temporary table. Errors: also those of `check`. */
MUST_CHECK enum mcomp_status table_staging_write(struct table_staging *staging, enum table_operation operation,
                                                 const struct table_id *ids, size_t count, const float *rows,
                                                 struct mcomp_error *error);

/** Renames the table. With `may_replace`, drops the one that had the name at the same instant, so that its handles
 *  switch to the new one. Errors: those of region_replace(), table_staging_check_target() and `check`;
 *  UNIMPLEMENTED if a user with names needs the directory's node for it, and that has version 0.9. */
MUST_CHECK enum mcomp_status table_staging_commit(struct table_staging *staging, bool may_replace,
                                                  struct mcomp_error *error);

/** Drops the temporary table, unless it was renamed. The struct may then be opened again. */
void table_staging_close(struct table_staging *staging);

#endif
