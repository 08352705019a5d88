/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/tables/staging.h"

#include <stdio.h>

#include "base/name.h"
#include "client/call.h"
#include "client/regions/remote.h"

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

enum mcomp_status table_staging_open(struct table_staging *staging, const struct table_format *format, uint64_t bytes,
                                     struct mcomp_error *error)
{
    const char *name = staging->temporary + strlen(REGION_DICT_PREFIX);
    const bool is_on_node = staging->owner == TEMPORARY_OF_NODE;
    struct mcomp_lock *lock = NULL;
    if (choose_names(staging, error) != MCOMP_OK)
        return error->status;
    temporary_drop_abandoned(staging->grid, is_on_node, staging->timeout_ms);
    if (!is_on_node && mcomp_lock_take_named(staging->grid, name, NULL, &lock, staging->timeout_ms, error) != MCOMP_OK)
        return error->status;
    staging->lock = lock;
    staging->owns_temporary = true;
    return table_create(staging->grid, name, format, bytes, &staging->table, staging->timeout_ms, error);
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
    return status != MCOMP_NOT_FOUND
               ? status
               : error_set(
                     error, MCOMP_ABORTED, 0, MCOMP_NO_NODE,
                     "the temporary table was dropped, as after this program had stalled or lost its connection: try again");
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

/** The state of the job with which the directory's node renames a table. */
struct rename_job {
    uint64_t id;
    bool is_done, has_changed;
    struct err outcome;
};

static bool take_job_state(const struct query *query, const Mcomp__V1__Response *response)
{
    struct rename_job *job = query->arg;
    const Mcomp__V1__RestoreResult *result = response->restore;
    *job = (struct rename_job){.id = result->job, .is_done = result->done, .has_changed = result->changed};
    if (result->done && result->status > MCOMP__V1__STATUS__STATUS_OK)
        (void)err_set(&job->outcome, (enum mcomp_status)(result->status - 1), "%s", result->message);
    return result->job && (!result->done || result->status >= MCOMP__V1__STATUS__STATUS_OK);
}

static enum mcomp_status commit_on_node(struct table_staging *staging, bool may_replace, struct mcomp_error *error)
{
    Mcomp__V1__RestoreTable table = MCOMP__V1__RESTORE_TABLE__INIT, *tables[] = {&table};
    Mcomp__V1__RestoreSpec spec = MCOMP__V1__RESTORE_SPEC__INIT;
    Mcomp__V1__Restore request = MCOMP__V1__RESTORE__INIT;
    struct rename_job job = {0};
    table.source = staging->temporary + strlen(REGION_DICT_PREFIX);
    table.target = (char *)staging->name;
    spec.n_tables = 1;
    spec.tables = tables;
    spec.renames = true;
    spec.only_new = !may_replace;
    spec.request_timeout_ms = staging->timeout_ms;
    while (!job.is_done) {
        request.prepare = job.id ? NULL : &spec;
        request.run = job.id;
        staging->is_in_doubt = job.id != 0;
        if (call_node(staging->grid, WIRE_OP_RESTORE, mcomp_nodes(staging->grid) - 1, &request, take_job_state, &job,
                      staging->timeout_ms, error) != MCOMP_OK)
            return error->status;
    }
    staging->owns_temporary = job.outcome.code != MCOMP_OK;
    staging->is_in_doubt = job.outcome.code != MCOMP_OK && job.has_changed;
    return job.outcome.code == MCOMP_OK ? MCOMP_OK : set_error(error, &job.outcome);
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
        (void)!mcomp_region_drop(staging->grid, staging->temporary + strlen(REGION_DICT_PREFIX), staging->timeout_ms,
                                 &ignored);
    staging->lock = NULL;
    staging->table = NULL;
    staging->owns_temporary = false;
}
