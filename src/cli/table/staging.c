/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/table/staging.h"

#include <sys/random.h>

#include "base/name.h"
#include "cli/snapshot/restore_io.h"
#include "client/call.h"
#include "client/regions/remote.h"
#include "client/regions/replace.h"
#include "core/structures/siphash.h"

/* The id in a temporary name is a hash of the real name, followed by these random digits. So a command finds what an
 * earlier one has left, but two commands never fill the same table. */
#define RANDOM_DIGITS 6u

static enum mcomp_status drop_region(const struct table_staging *staging, const char *region, struct mcomp_error *error)
{
    const struct region_call call = {.grid = staging->grid, .timeout_ms = staging->timeout_ms, .error = error};
    const enum mcomp_status status = region_drop_remotely(&call, region, REGION_DROP_TABLE);
    return status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
}

static bool has_same_hash(const char *region, const char *own)
{
    return strncmp(region, own, strcspn(own, "_") - RANDOM_DIGITS) == 0;
}

static enum mcomp_status drop_leftovers(const struct table_staging *staging, struct mcomp_error *error)
{
    const struct region_call call = {.grid = staging->grid, .timeout_ms = staging->timeout_ms, .error = error};
    struct region_directory directory;
    enum mcomp_status status = region_load_directory(&call, &directory);
    if (status != MCOMP_OK)
        return status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
    for (size_t i = 0; i < directory.count && status == MCOMP_OK; i++) {
        const char *region = directory.entries[i].info.name;
        if (directory.entries[i].state == REGION_IN_USE &&
            (has_same_hash(region, staging->temporary) || has_same_hash(region, staging->retired)))
            status = drop_region(staging, region, error);
    }
    region_directory_free(&directory);
    return status;
}

static void choose_names(struct table_staging *staging)
{
    const size_t length = strlen(staging->target);
    uint32_t random = 0;
    (void)!getrandom(&random, sizeof random, 0);
    const uint64_t id =
        siphash_1_3(0, 0, staging->target, length) << 4 * RANDOM_DIGITS | random >> (32 - 4 * RANDOM_DIGITS);
    restore_temporary_name(staging->temporary, REGION_DICT_PREFIX, "restoring", id);
    restore_temporary_name(staging->retired, REGION_DICT_PREFIX, "replaced", id);
    /* A long name leaves no space for the numbers of many parts, so the temporary table must not get more either. */
    if (length > strlen(REGION_DICT_PREFIX) + MCOMP_DICT_SPREAD_NAME_MAX)
        for (size_t at = strlen(staging->temporary); at < length; at++)
            staging->temporary[at] = '_';
}

enum mcomp_status table_staging_open(struct table_staging *staging, struct mcomp *grid, const char *name,
                                     const struct table_format *format, uint32_t timeout_ms, struct mcomp_error *error)
{
    char region[2 * MCOMP_FULL_NAME_BYTES];
    struct err err;
    *staging = (struct table_staging){.grid = grid, .timeout_ms = timeout_ms, .name = name};
    snprintf(region, sizeof region, REGION_DICT_PREFIX "%s", name);
    if (!name_encode(region, staging->target))
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                         "that is not a name for a table: " NAME_RULE_TEXT);
    if (interrupt_open(&staging->interrupt, &err) != MCOMP_OK)
        return error_set(error, err.code, 0, MCOMP_NO_NODE, "%s", err.text);
    staging->is_open = true;
    choose_names(staging);
    const enum mcomp_status status = drop_leftovers(staging, error);
    return status != MCOMP_OK ? status
                              : table_open(grid, staging->temporary + strlen(REGION_DICT_PREFIX), format,
                                           &staging->table, timeout_ms, error);
}

enum mcomp_status table_staging_write(struct table_staging *staging, enum table_operation operation,
                                      const struct table_id *ids, size_t count, const float *rows,
                                      struct mcomp_error *error)
{
    if (interrupt_take(&staging->interrupt))
        return error_set(error, MCOMP_CANCELLED, 0, MCOMP_NO_NODE, "interrupted");
    const enum mcomp_status status =
        table_write(staging->table, operation, ids, count, rows, staging->timeout_ms, error);
    return status != MCOMP_NOT_FOUND ? status
                                     : error_set(error, MCOMP_ABORTED, 0, MCOMP_NO_NODE,
                                                 "the temporary table was dropped, perhaps by another restore or load");
}

enum mcomp_status table_staging_commit(struct table_staging *staging, bool may_replace, struct mcomp_error *error)
{
    struct mcomp_table *table = NULL;
    struct mcomp_error cause;
    int has_retired;
    const enum mcomp_status status =
        region_replace(staging->grid, staging->target, staging->temporary, may_replace ? staging->retired : NULL,
                       &has_retired, staging->timeout_ms, error);
    if (status != MCOMP_OK)
        return status;
    if (has_retired && drop_region(staging, staging->retired, &cause) != MCOMP_OK)
        return error_set(error, cause.status, 0, MCOMP_NO_NODE,
                         "running programs keep the old table until you run 'mcomp table drop %s': %.300s",
                         staging->retired + strlen(REGION_DICT_PREFIX), cause.text);
    /* Opening a table with a hashed name stores the full name in it. Any later open would do that too. */
    if (name_has_label(staging->target))
        (void)!mcomp_table_open(staging->grid, staging->name, &table, staging->timeout_ms, &cause);
    mcomp_table_close(table);
    return MCOMP_OK;
}

void table_staging_close(struct table_staging *staging)
{
    struct mcomp_error ignored;
    if (!staging->is_open)
        return;
    mcomp_table_close(staging->table);
    (void)drop_region(staging, staging->temporary, &ignored);
    interrupt_close(&staging->interrupt);
    *staging = (struct table_staging){0};
}
