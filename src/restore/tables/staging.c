/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/tables/staging.h"

#include <stdlib.h>
#include <sys/random.h>

#include "base/name.h"
#include "client/call.h"
#include "client/regions/remote.h"
#include "config/patterns.h"
#include "core/structures/siphash.h"

/* The id in a temporary name is an owner, followed by these random digits. For a command, the owner is a hash of the
 * real name. So it finds what an earlier command has left, but two commands never fill the same table. */
#define RANDOM_BITS 24u
#define NODE_OWNER 0u

static struct region_call make_call(const struct table_staging *staging, struct mcomp_error *error)
{
    return (struct region_call){.grid = staging->grid, .timeout_ms = staging->timeout_ms, .error = error};
}

static enum mcomp_status set_error(struct mcomp_error *error, const struct err *err)
{
    return region_set_error(&(struct region_call){.error = error}, err);
}

enum mcomp_status table_encode_name(const char *name, char region[MCOMP_REGION_NAME_BYTES], struct err *err)
{
    char given[2 * MCOMP_FULL_NAME_BYTES];
    snprintf(given, sizeof given, REGION_DICT_PREFIX "%s", name);
    return name[0] && name_encode(given, region)
               ? MCOMP_OK
               : err_set(err, MCOMP_INVALID_ARGUMENT, "that is not a name for a table: " NAME_RULE_TEXT);
}

/* ---- temporary names ---- */

static bool has_owner(const char *region, uint64_t owner)
{
    return patterns_is_restore_name(region) && strtoull(strrchr(region, '-') + 1, NULL, 16) >> RANDOM_BITS == owner;
}

bool table_staging_is_nodes_region(const char *region)
{
    return has_owner(region, NODE_OWNER);
}

static enum mcomp_status drop_table(const struct region_call *call, const char *region)
{
    const enum mcomp_status status = region_drop_remotely(call, region, REGION_DROP_TABLE);
    return status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
}

static enum mcomp_status drop_leftovers(const struct region_call *call, uint64_t owner)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    struct region_directory directory;
    enum mcomp_status status = region_load_directory(call, &directory);
    if (status != MCOMP_OK)
        return status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
    for (size_t i = 0; i < directory.count && status == MCOMP_OK; i++) {
        const struct mcomp_region_info *info = &directory.entries[i].info;
        if (!has_owner(info->name, owner))
            continue;
        if (directory.entries[i].state == REGION_DROPPED)
            status = region_remote_drop(call, info, info->bytes, REGION_DROP_ANY);
        else if (!region_part_number(info, base_name) || !region_find(&directory, base_name))
            status = drop_table(call, info->name);
    }
    region_directory_free(&directory);
    return status;
}

enum mcomp_status table_staging_drop_nodes_regions(const struct region_call *call)
{
    return drop_leftovers(call, NODE_OWNER);
}

/** Chooses the names, and drops the leftovers of earlier attempts. */
static enum mcomp_status prepare_names(struct table_staging *staging, struct mcomp_error *error)
{
    const struct region_call call = make_call(staging, error);
    uint32_t random = 0;
    struct err err;
    if (table_encode_name(staging->name, staging->target, &err) != MCOMP_OK)
        return set_error(error, &err);
    const size_t length = strlen(staging->target);
    const uint64_t owner =
        staging->is_on_node ? NODE_OWNER : siphash_1_3(0, 0, staging->target, length) & UINT64_MAX >> RANDOM_BITS;
    (void)!getrandom(&random, sizeof random, 0);
    const uint64_t id = owner << RANDOM_BITS | random >> (32 - RANDOM_BITS);
    region_format_temporary_name(staging->temporary, REGION_DICT_PREFIX, "restoring", id);
    region_format_temporary_name(staging->retired, REGION_DICT_PREFIX, "replaced", id);
    /* A long name leaves no space for the numbers of many parts, so the temporary table must not get more either. */
    if (length > strlen(REGION_DICT_PREFIX) + MCOMP_DICT_SPREAD_NAME_MAX) {
        for (size_t at = strlen(staging->temporary); at < length; at++)
            staging->temporary[at] = '_';
        staging->temporary[length] = 0;
    }
    return drop_leftovers(&call, owner);
}

/* ---- filling ---- */

enum mcomp_status table_staging_open(struct table_staging *staging, const struct table_format *format, uint64_t bytes,
                                     struct mcomp_error *error)
{
    const enum mcomp_status status = prepare_names(staging, error);
    staging->owns_temporary = status == MCOMP_OK;
    return status != MCOMP_OK ? status
                              : table_create(staging->grid, staging->temporary + strlen(REGION_DICT_PREFIX), format,
                                             bytes, &staging->table, staging->timeout_ms, error);
}

enum mcomp_status table_staging_adopt(struct table_staging *staging, const char *source, struct mcomp_error *error)
{
    struct err err;
    const enum mcomp_status status = prepare_names(staging, error);
    if (status != MCOMP_OK)
        return status;
    if (table_encode_name(source, staging->temporary, &err) != MCOMP_OK)
        return set_error(error, &err);
    return mcomp_table_open(staging->grid, source, &staging->table, staging->timeout_ms, error);
}

static enum mcomp_status run_check(const struct table_staging *staging, const struct region_directory *directory,
                                   struct mcomp_error *error)
{
    struct err err;
    return !staging->check || staging->check(staging->arg, staging, directory, &err) == MCOMP_OK
               ? MCOMP_OK
               : set_error(error, &err);
}

enum mcomp_status table_staging_write(struct table_staging *staging, enum table_operation operation,
                                      const struct table_id *ids, size_t count, const float *rows,
                                      struct mcomp_error *error)
{
    enum mcomp_status status = run_check(staging, NULL, error);
    if (status == MCOMP_OK)
        status = table_write(staging->table, operation, ids, count, rows, staging->timeout_ms, error);
    return status != MCOMP_NOT_FOUND ? status
                                     : error_set(error, MCOMP_ABORTED, 0, MCOMP_NO_NODE,
                                                 "the temporary table was dropped, perhaps by another restore or load");
}

/* ---- switching ---- */

enum mcomp_status table_staging_check_target(const struct table_staging *staging, const struct table_format *format,
                                             struct mcomp_error *error)
{
    struct mcomp_table *table = NULL;
    const enum mcomp_status status = mcomp_table_open(staging->grid, staging->name, &table, staging->timeout_ms, error);
    const bool differs = status == MCOMP_OK && !table_formats_match(format, &table->format);
    mcomp_table_close(table);
    if (differs)
        return error_set(error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE,
                         "table %s has other options, or another seed, than the restored one would have: drop it, and "
                         "repeat the restore",
                         staging->name);
    if (status == MCOMP_FAILED_PRECONDITION)
        return error_set(error, status, 0, MCOMP_NO_NODE,
                         "%s was overwritten, or is no table now: drop it, and repeat the restore", staging->name);
    return status == MCOMP_NOT_FOUND || status == MCOMP_DATA_LOSS ? MCOMP_OK : status;
}

/** Implements region_replacement.approve. */
static enum mcomp_status approve_switch(void *arg, const struct region_directory *directory, struct mcomp_error *error)
{
    const struct table_staging *staging = arg;
    const enum mcomp_status status = run_check(staging, directory, error);
    return status == MCOMP_OK ? table_staging_check_target(staging, &staging->table->format, error) : status;
}

enum mcomp_status table_staging_commit(struct table_staging *staging, bool may_replace, struct mcomp_error *error)
{
    const struct region_call call = make_call(staging, error);
    struct region_replacement replacement = {.name = staging->target,
                                             .replacement = staging->temporary,
                                             .retired = staging->retired,
                                             .mode = may_replace ? REGION_DROP_OLD : REGION_REFUSE_OLD,
                                             .approve = may_replace ? approve_switch : NULL,
                                             .arg = staging};
    struct mcomp_table *table = NULL;
    const enum mcomp_status status = region_replace(&call, &replacement);
    staging->is_in_doubt = replacement.is_in_doubt;
    if (status != MCOMP_OK)
        return status;
    staging->owns_temporary = false;
    /* Opening a table with a hashed name stores the full name in it. Any later open would do that too. */
    if (name_has_label(staging->target))
        (void)!mcomp_table_open(staging->grid, staging->name, &table, staging->timeout_ms, NULL);
    mcomp_table_close(table);
    return MCOMP_OK;
}

void table_staging_close(struct table_staging *staging)
{
    struct mcomp_error ignored;
    const struct region_call call = make_call(staging, &ignored);
    mcomp_table_close(staging->table);
    if (staging->owns_temporary)
        (void)drop_table(&call, staging->temporary);
    staging->table = NULL;
    staging->owns_temporary = false;
}
