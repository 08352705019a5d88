/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/table/restore_table.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/name.h"
#include "cli/interrupt.h"
#include "cli/output/output.h"
#include "cli/snapshot/snapshot.h"
#include "restore/tables/node_job.h"
#include "restore/tables/table_copy.h"

enum mcomp_status restore_table_check_interrupt(void *interrupt, const struct table_staging *staging UNUSED,
                                                const struct region_directory *directory UNUSED, struct err *err)
{
    return interrupt_take(interrupt) ? err_set(err, MCOMP_CANCELLED, "interrupted") : MCOMP_OK;
}

static enum cli_exit report_failure(const struct cli *cli, const struct table_staging *staging,
                                    const struct mcomp_error *error)
{
    /* Dropping the present table is no safe advice: the restored one may not fit even then. */
    cli_message(cli, "table %s %s%s", OUTPUT_ESCAPED(staging->name),
                staging->is_in_doubt ? "may have been restored" : "was not changed",
                error->status == MCOMP_RESOURCE_EXHAUSTED
                    ? ". The grid needs space for the restored table, next to any present one: free some, add a "
                      "node, or restore the whole snapshot, which needs none"
                    : "");
    return cli_fail(cli, error, false);
}

static enum cli_exit report_success(const struct cli *cli, const char *file, uint64_t cut_utc_ns, const char *name,
                                    uint64_t rows)
{
    char when[SNAPSHOT_TIME_BYTES];
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:o, s:o, s:o, s:o}", "file", output_json_text(file),
                                                        "cut_utc_ns", output_json_number(cut_utc_ns), "table",
                                                        output_json_text(name), "rows", output_json_number(rows))));
    printf("table %s is as of %s: %" PRIu64 " row%s\n", OUTPUT_ESCAPED(name), snapshot_format_time(cut_utc_ns, when),
           rows, rows == 1 ? "" : "s");
    return CLI_DONE;
}

static enum cli_exit replace_table(const struct cli *cli, const struct restore_part *request, const char *name,
                                   const struct stored_table *source)
{
    const uint64_t cut_utc_ns = snapshot_reader_header(request->reader)->cut_utc_ns;
    struct interrupt interrupt;
    struct table_staging staging = {.grid = request->grid,
                                    .timeout_ms = cli_timeout_ms(cli),
                                    .name = name,
                                    .check = restore_table_check_interrupt,
                                    .arg = &interrupt};
    char when[SNAPSHOT_TIME_BYTES];
    struct mcomp_error error;
    struct err err;
    uint64_t rows;
    if (table_staging_check_target(&staging, &source->format, &error) != MCOMP_OK)
        return report_failure(cli, &staging, &error);
    snapshot_format_time(cut_utc_ns, when);
    if (!request->yes) {
        fprintf(stderr, "This replaces all rows of table %s with those of %s.\nAre you sure? [y/N] ",
                OUTPUT_ESCAPED(name), when);
        if (!cli_is_agreed())
            return cli_quit(cli, CLI_FAILED, "nothing was changed");
    }
    if (interrupt_open(&interrupt, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    const enum mcomp_status status = table_copy_run(source, &source->format, &staging, &rows, &error);
    interrupt_close(&interrupt);
    if (status != MCOMP_OK)
        return report_failure(cli, &staging, &error);
    return report_success(cli, request->name, cut_utc_ns, name, rows);
}

enum cli_exit restore_table(const struct cli *cli, const struct restore_part *request, const char *region)
{
    struct stored_table *source = malloc(sizeof *source);
    struct err err;
    if (!source)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    const enum cli_exit code =
        stored_table_open(source, request->reader, region, &err) == MCOMP_OK
            ? replace_table(cli, request, NAME_SHOWN(region) + strlen(REGION_DICT_PREFIX), source)
            : cli_fail_err(cli, &err);
    free(source);
    return code;
}

/* ---- for users who may not fetch snapshots ---- */

static enum cli_exit report_job_failure(const struct cli *cli, const struct mcomp_error *error)
{
    if (error->status == MCOMP_PERMISSION_DENIED || error->status == MCOMP_NOT_FOUND ||
        error->status == MCOMP_FAILED_PRECONDITION)
        cli_message(cli, "a user without read = \"all\" can use only its own tables, and only from its own labels");
    return cli_fail(cli, error, false);
}

enum cli_exit restore_table_temporarily(const struct cli *cli, struct table_staging *staging, const char *label)
{
    Mcomp__V1__RestoreTable table = MCOMP__V1__RESTORE_TABLE__INIT, *tables[] = {&table};
    Mcomp__V1__RestoreSpec spec = MCOMP__V1__RESTORE_SPEC__INIT;
    struct node_job_result result = {0};
    struct mcomp_error error;
    if (table_staging_reserve(staging, &error) != MCOMP_OK)
        return report_job_failure(cli, &error);
    table.source = (char *)staging->name;
    table.target = (char *)table_staging_get_name(staging);
    spec.snapshot = (char *)label;
    spec.n_tables = 1;
    spec.tables = tables;
    spec.request_timeout_ms = staging->timeout_ms;
    if (node_job_run(staging->grid, &spec, &result, &error) != MCOMP_OK) {
        if (error.status == MCOMP_RESOURCE_EXHAUSTED)
            cli_message(cli, "a user without read = \"all\" needs space and quota for a temporary copy of the table");
        return report_job_failure(cli, &error);
    }
    if (!cli->json)
        cli_message(cli, "using snapshot %s", result.file);
    return CLI_DONE;
}

enum cli_exit restore_tables_on_node(const struct cli *cli, struct mcomp *grid, const char *label,
                                     const char *const *regions, size_t count, bool yes)
{
    char names[RESTORE_NAMES_MAX][MCOMP_FULL_NAME_BYTES];
    Mcomp__V1__RestoreTable tables[RESTORE_NAMES_MAX], *list[RESTORE_NAMES_MAX];
    Mcomp__V1__RestoreSpec spec = MCOMP__V1__RESTORE_SPEC__INIT;
    uint64_t rows[RESTORE_NAMES_MAX] = {};
    struct node_job_result result = {.rows = rows};
    struct mcomp_error error;
    for (size_t i = 0; i < count; i++) {
        mcomp__v1__restore_table__init(list[i] = &tables[i]);
        tables[i].source = (char *)name_show(regions[i], names[i]) + strlen(REGION_DICT_PREFIX);
    }
    spec.snapshot = (char *)label;
    spec.n_tables = count;
    spec.tables = list;
    spec.request_timeout_ms = cli_timeout_ms(cli);
    if (!yes) {
        fprintf(stderr, "This replaces all rows of these tables with those of the label %s.\nAre you sure? [y/N] ",
                label);
        if (!cli_is_agreed())
            return cli_quit(cli, CLI_FAILED, "nothing was changed");
    }
    if (node_job_run(grid, &spec, &result, &error) != MCOMP_OK)
        return report_job_failure(cli, &error);
    enum cli_exit code = CLI_DONE;
    for (size_t i = 0; i < count && code == CLI_DONE; i++)
        code = report_success(cli, result.file, result.cut_utc_ns, tables[i].source, rows[i]);
    return code;
}
