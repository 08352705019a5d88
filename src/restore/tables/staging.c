/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/tables/staging.h"

#include <stdio.h>

#include "base/name.h"
#include "client/call.h"
#include "client/regions/remote.h"
#include "restore/tables/node_job.h"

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

/* ---- filling ---- */

static enum mcomp_status choose_names(struct table_staging *staging, struct mcomp_error *error)
{
    struct err err;
    if (table_encode_name(staging->name, staging->target, &err) != MCOMP_OK)
        return set_error(error, &err);
    temporary_choose_names(staging->owner, staging->name, staging->target, staging->temporary, staging->retired);
    return MCOMP_OK;
}

enum mcomp_status table_staging_reserve(struct table_staging *staging, struct mcomp_error *error)
{
    const bool is_on_node = staging->owner == TEMPORARY_OF_NODE;
    struct mcomp_lock *lock = NULL;
    if (choose_names(staging, error) != MCOMP_OK)
        return error->status;
    temporary_drop_abandoned(staging->grid, is_on_node, staging->timeout_ms);
    if (!is_on_node && mcomp_lock_take_named(staging->grid, table_staging_get_name(staging), NULL, &lock,
                                             staging->timeout_ms, error) != MCOMP_OK)
        return error->status;
    staging->lock = lock;
    staging->owns_temporary = true;
    return MCOMP_OK;
}

enum mcomp_status table_staging_open(struct table_staging *staging, const struct table_format *format, uint64_t bytes,
                                     struct mcomp_error *error)
{
    if (table_staging_reserve(staging, error) != MCOMP_OK)
        return error->status;
    const enum mcomp_status status = table_create(staging->grid, table_staging_get_name(staging), format, bytes,
                                                  &staging->table, staging->timeout_ms, error);
    /* table_staging_close() drops an incomplete table, so the user need not. */
    char *advice = status == MCOMP_RESOURCE_EXHAUSTED ? strstr(error->text, DICT_INCOMPLETE_TEXT) : NULL;
    if (advice)
        *advice = '\0';
    return status;
}

enum mcomp_status table_staging_adopt(struct table_staging *staging, const char *source, struct mcomp_error *error)
{
    struct err err;
    const enum mcomp_status status = choose_names(staging, error);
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
    if (status != MCOMP_NOT_FOUND)
        return status;
    return error_set(error, MCOMP_ABORTED, 0, MCOMP_NO_NODE,
                     "the temporary table was dropped, as happens after a stall or a lost connection: try again");
}

/* ---- switching ---- */

/** Names the options in which a target differs from the table that was to replace it. */
static void report_other_options(const char *name, const struct table_format *target,
                                 const struct table_format *restored, struct mcomp_error *error)
{
    const bool has_other_type = target->weight_type != restored->weight_type;
    const bool has_other_optimizer = target->optimizer != restored->optimizer || target->epsilon != restored->epsilon ||
                                     target->beta1 != restored->beta1 || target->beta2 != restored->beta2;
    const bool has_other_seed = target->optimizer && target->seed != restored->seed;
    const bool is_other_table =
        target->width != restored->width || target->id_type != restored->id_type || has_other_seed;
    char list[80];
    snprintf(list, sizeof list, "%s%s%s%s%s%s%s", target->width != restored->width ? ", width" : "",
             target->id_type != restored->id_type ? ", ids" : "", has_other_type ? ", dtype" : "",
             has_other_optimizer ? ", optimizer" : "", has_other_seed ? ", seed" : "",
             target->optimizer && target->scale != restored->scale ? ", scale" : "",
             target->track_idle != restored->track_idle ? ", track_idle" : "");
    const char *remedy = is_other_table || !(has_other_type || has_other_optimizer) ? ""
                         : !target->optimizer                                       ? "give the target's dtype, "
                         : !restored->optimizer ? "leave out dtype to keep the optimizer, "
                                                : "";
    (void)error_set(error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE,
                    "table %s has other options than the restored one would have (%s): %srestore under another name, "
                    "or drop it first",
                    name, list + strlen(", "), remedy);
}

enum mcomp_status table_staging_check_target(const struct table_staging *staging, const struct table_format *format,
                                             struct mcomp_error *error)
{
    struct mcomp_table *table = NULL;
    const enum mcomp_status status = mcomp_table_open(staging->grid, staging->name, &table, staging->timeout_ms, error);
    const bool differs = status == MCOMP_OK && !table_format_can_replace(&table->format, format);
    if (differs)
        report_other_options(staging->name, &table->format, format, error);
    mcomp_table_close(table);
    if (differs)
        return error->status;
    if (status == MCOMP_FAILED_PRECONDITION)
        return error_set(
            error, status, 0, MCOMP_NO_NODE,
            "%s is no table now, but a dictionary or other data: restore under another name, or drop it first",
            staging->name);
    return status == MCOMP_NOT_FOUND || status == MCOMP_DATA_LOSS ? MCOMP_OK : status;
}

/** Implements region_replacement.approve. */
static enum mcomp_status approve_creation(void *staging, const struct region_directory *directory,
                                          struct mcomp_error *error)
{
    return run_check(staging, directory, error);
}

/** Implements region_replacement.approve. */
static enum mcomp_status approve_switch(void *arg, const struct region_directory *directory, struct mcomp_error *error)
{
    const struct table_staging *staging = arg;
    const enum mcomp_status status = run_check(staging, directory, error);
    return status == MCOMP_OK ? table_staging_check_target(staging, &staging->table->format, error) : status;
}

static enum mcomp_status commit_on_node(struct table_staging *staging, bool may_replace, struct mcomp_error *error)
{
    Mcomp__V1__RestoreTable table = MCOMP__V1__RESTORE_TABLE__INIT, *tables[] = {&table};
    Mcomp__V1__RestoreSpec spec = MCOMP__V1__RESTORE_SPEC__INIT;
    struct node_job_result result = {0};
    table.source = (char *)table_staging_get_name(staging);
    table.target = (char *)staging->name;
    spec.n_tables = 1;
    spec.tables = tables;
    spec.renames = true;
    spec.only_new = !may_replace;
    spec.request_timeout_ms = staging->timeout_ms;
    const enum mcomp_status status = node_job_run(staging->grid, &spec, &result, error);
    staging->owns_temporary = status != MCOMP_OK;
    staging->is_in_doubt = status != MCOMP_OK && result.has_changed;
    return status;
}

enum mcomp_status table_staging_commit(struct table_staging *staging, bool may_replace, struct mcomp_error *error)
{
    if (staging->owner == TEMPORARY_OF_NAMED_USER)
        return commit_on_node(staging, may_replace, error);
    const struct region_call call = make_call(staging, error);
    struct region_replacement replacement = {.name = staging->target,
                                             .replacement = staging->temporary,
                                             .retired = staging->retired,
                                             .mode = may_replace ? REGION_DROP_OLD : REGION_REFUSE_OLD,
                                             .approve = may_replace ? approve_switch : approve_creation,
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
        (void)!region_drop_remotely(&call, staging->temporary, REGION_DROP_TABLE);
    mcomp_lock_release(staging->lock);
    if (staging->lock)
        (void)!mcomp_region_drop(staging->grid, table_staging_get_name(staging), staging->timeout_ms, &ignored);
    staging->lock = NULL;
    staging->table = NULL;
    staging->owns_temporary = false;
}
