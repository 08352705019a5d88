/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/table/restore_table.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/name.h"
#include "cli/interrupt.h"
#include "cli/output/output.h"
#include "cli/snapshot/snapshot.h"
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
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:o, s:o, s:o, s:o}", "file", output_json_text(request->name),
                                                        "cut_utc_ns", output_json_number(cut_utc_ns), "table",
                                                        output_json_text(name), "rows", output_json_number(rows))));
    printf("table %s is as of %s: %" PRIu64 " rows\n", OUTPUT_ESCAPED(name), when, rows);
    return CLI_DONE;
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
