/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp table list and table drop. */
#include <inttypes.h>
#include <stdlib.h>

#include "base/name.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/table/table_rows.h"
#include "client/regions/remote.h"
#include "client/table/table.h"

/* ---- list ---- */

static const struct table_column columns[] = {{"NAME", false, 0}, {"ROWS", true, 0},  {"WIDTH", true, 0},
                                              {"IDS", false, 0},  {"TYPE", false, 0}, {"OPTIMIZER", false, 0},
                                              {"USED", true, 0}};

static json_t *describe_as_json(const char *name, const struct table_format *format,
                                const struct mcomp_dict_state *state)
{
    return json_pack("{s:o, s:o, s:i, s:s, s:s, s:s, s:f, s:f, s:[f, f], s:f, s:o, s:b, s:o}", "name",
                     output_json_text(name), "rows", output_json_number(state->entries), "width", (int)format->width,
                     "ids", table_id_type_name(format), "dtype", table_weight_type_name(format), "optimizer",
                     table_optimizer_name(format), "lr", format->learning_rate, "eps", format->epsilon, "betas",
                     format->beta1, format->beta2, "scale", format->scale, "seed", output_json_number(format->seed),
                     "track_idle", format->track_idle, "used_bytes", output_json_number(state->used_bytes));
}

static bool add_line(struct table *lines, const char *name, const struct table_format *format,
                     const struct mcomp_dict_state *state)
{
    struct table_cell *cells = table_row(lines);
    if (!cells || !(cells[0].long_text = strdup(name)))
        return false;
    snprintf(cells[1].text, TABLE_CELL_BYTES, "%" PRIu64, state->entries);
    snprintf(cells[2].text, TABLE_CELL_BYTES, "%" PRIu32, format->width);
    snprintf(cells[3].text, TABLE_CELL_BYTES, "%s", table_id_type_name(format));
    snprintf(cells[4].text, TABLE_CELL_BYTES, "%s", table_weight_type_name(format));
    snprintf(cells[5].text, TABLE_CELL_BYTES, "%s", table_optimizer_name(format));
    units_format_bytes(state->used_bytes, cells[6].text);
    return true;
}

/** Adds the region to `list` or `lines` if it is the first of a table that the user may read. */
static enum cli_exit add_table(const struct cli *cli, struct mcomp *grid, const struct mcomp_region_info *region,
                               json_t *list, struct table *lines)
{
    char full_name[MCOMP_FULL_NAME_BYTES];
    struct mcomp_table *table = NULL;
    struct mcomp_dict_state state;
    struct mcomp_error error;
    if (strncmp(region->name, REGION_DICT_PREFIX, strlen(REGION_DICT_PREFIX)) != 0)
        return CLI_DONE;
    const char *name =
        mcomp_region_full_name(grid, region, full_name, cli_timeout_ms(cli)) + strlen(REGION_DICT_PREFIX);
    enum mcomp_status status = mcomp_table_open(grid, name, &table, cli_timeout_ms(cli), &error);
    if (status == MCOMP_OK)
        status = mcomp_dict_status(&table->dict, &state, cli_timeout_ms(cli), &error);
    if (status == MCOMP_OK && (list ? json_array_append_new(list, describe_as_json(name, &table->format, &state)) != 0
                                    : !add_line(lines, name, &table->format, &state)))
        status = table_report_no_memory(&error);
    mcomp_table_close(table);
    if (status == MCOMP_DATA_LOSS)
        cli_message(cli, "warning: %s is left out: %s", OUTPUT_ESCAPED(name), error.text);
    if (status == MCOMP_OK || status == MCOMP_DATA_LOSS || status == MCOMP_FAILED_PRECONDITION ||
        status == MCOMP_NOT_FOUND || status == MCOMP_PERMISSION_DENIED || status == MCOMP_INVALID_ARGUMENT)
        return CLI_DONE;
    return cli_fail(cli, &error, false);
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(((const struct mcomp_region_info *)a)->name, ((const struct mcomp_region_info *)b)->name);
}

static enum cli_exit run_list(const struct cli *cli, struct mcomp *grid, const void *settings UNUSED)
{
    struct mcomp_region_info *regions = NULL;
    struct mcomp_error error;
    size_t capacity = 0, count = 0;
    do {
        free(regions);
        regions = calloc(capacity = count + 256, sizeof *regions);
        if (!regions)
            return cli_quit(cli, CLI_FAILED, "out of memory");
        if (mcomp_region_list(grid, regions, capacity, &count, cli_timeout_ms(cli), &error) != MCOMP_OK) {
            free(regions);
            return cli_fail(cli, &error, false);
        }
    } while (count > capacity);
    qsort(regions, count, sizeof *regions, compare_names);
    struct table lines = {.columns = columns, .column_count = sizeof columns / sizeof *columns};
    json_t *list = cli->json ? json_array() : NULL;
    enum cli_exit code = CLI_DONE;
    for (size_t i = 0; i < count && code == CLI_DONE; i++)
        code = add_table(cli, grid, &regions[i], list, &lines);
    if (code == CLI_DONE && cli->json)
        code = cli_json_done(cli, output_json(json_pack("{s:O}", "tables", list)));
    else if (code == CLI_DONE)
        table_print(&lines, stdout, 0, false);
    json_decref(list);
    table_free(&lines);
    free(regions);
    return code;
}

const struct command command_table_list = {
    .name = "table list",
    .summary = "list the tables",
    .description = "Print each table that you may read, with its number of rows and its description.\n"
                   "--json adds the optimizer's settings, and the scale and seed of new rows.",
    .examples = "  mcomp table list",
    .run_on_grid = run_list,
    .sessions = 1,
};

/* ---- drop ---- */

struct drop_settings {
    const char *name;
};

static const struct arg_spec drop_operands[] = {
    {.name = "NAME", .kind = ARG_TEXT, .offset = offsetof(struct drop_settings, name), .help = "the table"},
};

static enum cli_exit run_drop(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct drop_settings *settings = opaque;
    char given[2 * MCOMP_FULL_NAME_BYTES], stored[MCOMP_REGION_NAME_BYTES];
    struct mcomp_error error;
    const struct region_call call = {.grid = grid, .timeout_ms = cli_timeout_ms(cli), .error = &error};
    snprintf(given, sizeof given, REGION_DICT_PREFIX "%s", settings->name);
    if (!name_encode(given, stored))
        return cli_quit(cli, CLI_USAGE, "that is not a name for a table: " NAME_RULE_TEXT);
    if (region_drop_remotely(&call, stored, REGION_DROP_TABLE) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    return cli->json ? cli_json_done(cli, output_json(json_pack("{s:o}", "dropped", output_json_text(settings->name))))
                     : CLI_DONE;
}

const struct command command_table_drop = {
    .name = "table drop",
    .summary = "delete a table and free its memory",
    .description = "Delete table NAME with its rows, without asking. Programs that go on using it\nget an error.",
    .examples = "  mcomp table drop users",
    .operands = ARG_TABLE(drop_operands),
    .settings_bytes = sizeof(struct drop_settings),
    .run_on_grid = run_drop,
    .sessions = 1,
};
