/* SPDX-License-Identifier: Apache-2.0 */
#include "server/restore_jobs/restore_job.h"

#include <stdio.h>
#include <stdlib.h>

#include "client/in_server.h"
#include "client/regions/policy.h"
#include "config/patterns.h"
#include "restore/restore.h"
#include "restore/tables/table_copy.h"
#include "server/recovery/survey.h"
#include "server/restore_jobs/restore_source.h"

#define SWEEP_TIMEOUT_MS 5000u

struct job {
    const struct restore_context *context;
    const struct restore_spec *spec;
    const struct rights *rights;
    struct restore_outcome *outcome;
    struct mcomp *grid;
    struct restore_source source;
    struct stored_table table;
    bool exceeds_quota; /* The last check of a temporary table has failed for that reason. */
};

static enum mcomp_status set_error(struct err *err, const struct mcomp_error *error)
{
    return err_set(err, error->status, "%s", error->text);
}

static enum mcomp_status connect_to_grid(const struct restore_context *context, uint32_t timeout_ms,
                                         struct mcomp **grid, struct mcomp_error *error)
{
    const enum mcomp_status status = survey_connect_with_timeout(grid, timeout_ms, context->config, context->node,
                                                                 context->is_second, context->listen_at, error);
    if (status == MCOMP_OK)
        grid_set_cancel_flag(*grid, &context->is_cancelled);
    return status;
}

/** Checks the rights that the caller has now. Sets *current, which the caller frees in any case. */
static enum mcomp_status renew_rights(const struct job *job, struct rights **current, struct err *err)
{
    *current = NULL;
    if (job->context->is_cancelled)
        return err_set(err, MCOMP_CANCELLED, "interrupted");
    if (job->rights && rights_renew(current, job->rights, err) != MCOMP_OK)
        return err->code;
    return restore_spec_authorize(job->spec, *current, err);
}

/* ---- tables ---- */

/** Implements table_staging.check. A user's quotas also bound the temporary table while it is being filled. */
static enum mcomp_status check_staging(void *arg, const struct table_staging *staging,
                                       const struct region_directory *directory, struct err *err)
{
    struct job *job = arg;
    struct region_directory loaded = {0};
    struct mcomp_error error;
    struct rights *rights;
    const struct region_call call = {.grid = staging->grid, .timeout_ms = staging->timeout_ms, .error = &error};
    enum mcomp_status status = renew_rights(job, &rights, err);
    if (status == MCOMP_OK && !directory && rights && rights->user) {
        status = region_load_directory(&call, &loaded) == MCOMP_OK ? MCOMP_OK : set_error(err, &error);
        directory = &loaded;
    }
    if (status == MCOMP_OK && directory)
        status = restore_spec_check_switch(rights, directory, staging->temporary, staging->target, err);
    job->exceeds_quota = status == MCOMP_RESOURCE_EXHAUSTED;
    region_directory_free(&loaded);
    rights_free(rights);
    return status;
}

static struct table_staging make_staging(struct job *job, const struct restore_table *table)
{
    return (struct table_staging){.grid = job->grid,
                                  .timeout_ms = job->spec->timeout_ms,
                                  .name = table->target.given,
                                  .owner = TEMPORARY_OF_NODE,
                                  .check = check_staging,
                                  .arg = job};
}

/** Opens a source as job->table, and checks that its copy, which has *format, may replace the target. */
static enum mcomp_status open_table(struct job *job, const struct restore_table *table, struct table_format *format,
                                    struct err *err)
{
    const struct table_staging staging = make_staging(job, table);
    struct mcomp_error error;
    if (stored_table_open(&job->table, job->source.reader, table->source.region, err) != MCOMP_OK)
        return err->code;
    if (job->table.is_suspect)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "table %s was suspect in this snapshot, and may hold another user's data: choose another",
                       table->source.given);
    *format = table_copy_format(&job->table, job->spec->weight_type);
    return table_staging_check_target(&staging, format, &error) == MCOMP_OK ? MCOMP_OK : set_error(err, &error);
}

static enum mcomp_status switch_table(struct job *job, const struct restore_table *table, struct err *err)
{
    struct restore_outcome *outcome = job->outcome;
    struct table_staging staging = make_staging(job, table);
    struct table_format format;
    struct mcomp_error error;
    enum mcomp_status status;
    if (job->spec->renames) {
        status = table_staging_adopt(&staging, table->source.given, &error);
        if (status == MCOMP_OK)
            status = table_staging_commit(&staging, !job->spec->only_new, &error);
        table_staging_close(&staging);
    } else if (open_table(job, table, &format, err) != MCOMP_OK) {
        return err->code;
    } else {
        status = table_copy_run(&job->table, &format, &staging, &outcome->rows[outcome->table_count], &error);
    }
    outcome->has_changed |= status == MCOMP_OK || staging.is_in_doubt;
    outcome->table_count += status == MCOMP_OK;
    if (status == MCOMP_OK)
        return status;
    const bool lacks_space =
        status == MCOMP_RESOURCE_EXHAUSTED && !job->exceeds_quota && !patterns_is_derived_name(table->target.region);
    return err_set(err, status, "table %s %s%s: %s", table->target.given,
                   staging.is_in_doubt ? "may have been replaced" : "was not replaced",
                   lacks_space ? " (the new table needs space next to any old one, unless you drop that first)" : "",
                   error.text);
}

static enum mcomp_status restore_tables(struct job *job, struct err *err)
{
    const struct restore_spec *spec = job->spec;
    struct table_format format;
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < spec->table_count && !spec->renames && status == MCOMP_OK; i++)
        status = open_table(job, &spec->tables[i], &format, err);
    for (uint32_t i = 0; i < spec->table_count && status == MCOMP_OK; i++)
        status = switch_table(job, &spec->tables[i], err);
    if (status != MCOMP_OK && job->outcome->table_count > 0)
        (void)err_wrap(err, status, "only the first %u of the %u tables are restored", job->outcome->table_count,
                       spec->table_count);
    return status;
}

/* ---- the whole grid ---- */

static bool is_cancelled(void *arg)
{
    return ((const struct job *)arg)->context->is_cancelled;
}

static bool may_change(void *arg, struct err *err)
{
    struct rights *rights;
    const bool is_allowed = renew_rights(arg, &rights, err) == MCOMP_OK;
    rights_free(rights);
    return is_allowed;
}

static enum mcomp_status restore_grid(struct job *job, struct err *err)
{
    struct restore_outcome *outcome = job->outcome;
    struct restore_plan plan = {.grid = job->grid,
                                .reader = job->source.reader,
                                .needs_all_regions = true,
                                .may_change = may_change,
                                .timeout_ms = job->spec->timeout_ms,
                                .stop_fd = job->context->cancel_fd,
                                .stopped = is_cancelled,
                                .arg = job};
    struct restore_result result;
    enum restore_mode mode;
    uint64_t id;
    if (mcomp_refresh_nodes(job->grid, plan.timeout_ms, &result.error) != MCOMP_OK)
        return set_error(err, &result.error);
    plan.nodes = mcomp_total_nodes(job->grid);
    if (restore_probe(&plan, &mode, &id, &result.error) != MCOMP_OK ||
        (mode != RESTORE_FINISH && stored_tables_track_idle(plan.reader) &&
         region_check_idle_tracking(job->grid, job->context->config, &result.error) != MCOMP_OK))
        return set_error(err, &result.error);
    restore_run(&plan, mode, id, &result);
    outcome->has_changed = result.effect != RESTORE_UNTOUCHED;
    outcome->finished_earlier_run = mode == RESTORE_FINISH;
    outcome->stored_bytes = result.stored_bytes;
    outcome->zeroed_bytes = result.zeroed_bytes;
    if (result.effect == RESTORE_DONE) {
        snprintf(err->text, sizeof err->text, "%s", result.regions_problem);
        return MCOMP_OK;
    }
    (void)set_error(err, &result.error);
    if (outcome->has_changed)
        err_append(err, "; nodes refuse requests until a restore completes: restore it again");
    return err->code;
}

/* ---- the interface ---- */

static enum mcomp_status run_job(struct job *job, struct err *err)
{
    const struct restore_spec *spec = job->spec;
    struct mcomp_error error;
    if (!may_change(job, err) ||
        (!spec->renames && restore_source_open(&job->source, job->context, spec, err) != MCOMP_OK))
        return err->code;
    if (job->source.reader) {
        memcpy(job->outcome->file, job->source.file.name, sizeof job->outcome->file);
        job->outcome->cut_utc_ns = snapshot_reader_header(job->source.reader)->cut_utc_ns;
    }
    if (connect_to_grid(job->context, spec->timeout_ms, &job->grid, &error) != MCOMP_OK)
        return set_error(err, &error);
    if (spec->table_count == 0)
        return restore_grid(job, err);
    const enum mcomp_status status = restore_tables(job, err);
    if (status == MCOMP_OK)
        err->text[0] = 0;
    return status;
}

void restore_job_run(const struct restore_context *context, const struct restore_spec *spec,
                     const struct rights *rights, struct restore_outcome *outcome)
{
    struct job job = {.context = context, .spec = spec, .rights = rights, .outcome = outcome, .source.file.fd = -1};
    struct err *err = &outcome->err;
    err->code = run_job(&job, err);
    mcomp_close(job.grid);
    restore_source_close(&job.source);
    /* After CANCELLED, the client prepares the job again. */
    if (err->code != MCOMP_OK && context->is_cancelled)
        (void)err_wrap(err, outcome->has_changed ? MCOMP_UNAVAILABLE : MCOMP_CANCELLED,
                       "node %u stopped during the restore", context->node);
    if (err->code != MCOMP_OK && !outcome->has_changed)
        err_append(err, "; nothing was changed");
}

void restore_job_sweep(const struct restore_context *context)
{
    struct mcomp_error ignored;
    struct mcomp *grid = NULL;
    if (connect_to_grid(context, SWEEP_TIMEOUT_MS, &grid, &ignored) == MCOMP_OK)
        temporary_drop_abandoned(grid, true, SWEEP_TIMEOUT_MS);
    mcomp_close(grid);
}
