/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp stats: what the servers have done, and how long it took them. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/units.h"
#include "cli/commands.h"
#include "cli/inspect/node_stats.h"
#include "cli/output/output.h"

#define SESSIONS 256u

struct stats_settings {
    bool each;
};

static const struct arg_spec options[] = {
    {.name = "each", .kind = ARG_FLAG, .offset = offsetof(struct stats_settings, each), .help = "show each node separately"},
};

enum {
    COLUMN_NODE, COLUMN_OPERATION, COLUMN_COUNT, COLUMN_ERRORS, COLUMN_BYTES, COLUMN_MEAN, COLUMN_P50, COLUMN_P90, COLUMN_P99, COLUMN_P999, COLUMN_MAX,
    COLUMNS
};

static const struct table_column columns[COLUMNS] = {
    [COLUMN_NODE] = {"NODE", true, 0},   [COLUMN_OPERATION] = {"OPERATION", false, 0}, [COLUMN_COUNT] = {"COUNT", true, 0},
    [COLUMN_ERRORS] = {"ERRORS", true, 0}, [COLUMN_BYTES] = {"BYTES", true, 2},          [COLUMN_MEAN] = {"MEAN", true, 3},
    [COLUMN_P50] = {"P50", true, 0},     [COLUMN_P90] = {"P90", true, 4},              [COLUMN_P99] = {"P99", true, 0},
    [COLUMN_P999] = {"P99.9", true, 1},  [COLUMN_MAX] = {"MAX", true, 5},
};

static uint64_t mean_ns(const struct mcomp_operation_stats *stats)
{
    uint64_t measured = 0; /* The count also includes the requests of monitoring tools. */
    for (uint32_t i = 0; i < stats->latency.buckets; i++)
        measured += stats->latency.count[i];
    return measured ? stats->latency.sum_ns / measured : 0;
}

/** node NULL: all together. */
static bool add_row(struct table *table, const char *node, const struct mcomp_operation_stats *stats)
{
    static const double percents[] = {50, 90, 99, 99.9, 100};
    struct table_cell *row = table_row(table);
    if (!row)
        return false;
    snprintf(row[COLUMN_NODE].text, TABLE_CELL_BYTES, "%s", node);
    snprintf(row[COLUMN_OPERATION].text, TABLE_CELL_BYTES, "%s", stats->operation);
    output_count(stats->count.count, row[COLUMN_COUNT].text);
    output_count(stats->count.errors, row[COLUMN_ERRORS].text);
    if (stats->count.errors)
        row[COLUMN_ERRORS].colour = COLOUR_YELLOW;
    units_format_bytes(stats->count.bytes, row[COLUMN_BYTES].text);
    units_format_duration(mean_ns(stats), row[COLUMN_MEAN].text);
    for (size_t i = 0; i < sizeof percents / sizeof *percents; i++)
        units_format_duration(mcomp_latency_percentile(&stats->latency, percents[i]), row[COLUMN_P50 + i].text);
    for (size_t i = COLUMN_MEAN; stats->latency.buckets == 0 && i < COLUMNS; i++)
        snprintf(row[i].text, TABLE_CELL_BYTES, "-");
    return true;
}

static bool print_table(const struct cli *cli, const struct node_stats *nodes, uint32_t count, bool each)
{
    struct table table = {.columns = columns, .column_count = COLUMNS};
    bool ok = true;
    for (uint32_t i = 0; ok && i < count; i++) {
        char node[16] = "all";
        if (each)
            snprintf(node, sizeof node, "%" PRIu32, nodes[i].node);
        for (size_t at = 0; ok && at < nodes[i].count; at++)
            ok = add_row(&table, node, &nodes[i].list[at]);
    }
    if (ok)
        table_print(&table, stdout, cli->out_terminal ? output_width(STDOUT_FILENO) : 0, cli->out_colour);
    table_free(&table);
    return ok;
}

static json_t *operation_json(const struct mcomp_operation_stats *stats)
{
    json_t *buckets = json_array();
    for (uint32_t i = 0; buckets && i < stats->latency.buckets; i++)
        json_array_append_new(buckets, json_pack("[o, o]", output_json_number(stats->latency.below_ns[i]), output_json_number(stats->latency.count[i])));
    return json_pack("{s:s, s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:o}", "operation", stats->operation, "count", output_json_number(stats->count.count), "errors",
                     output_json_number(stats->count.errors), "bytes", output_json_number(stats->count.bytes), "mean_ns", output_json_number(mean_ns(stats)),
                     "p50_ns", output_json_number(mcomp_latency_percentile(&stats->latency, 50)), "p99_ns",
                     output_json_number(mcomp_latency_percentile(&stats->latency, 99)), "p99.9_ns",
                     output_json_number(mcomp_latency_percentile(&stats->latency, 99.9)), "latency_below_ns", buckets);
}

static bool print_json(const struct node_stats *nodes, uint32_t count, bool each)
{
    json_t *document = json_array();
    for (uint32_t i = 0; document && i < count; i++) {
        json_t *operations = json_array();
        for (size_t at = 0; operations && at < nodes[i].count; at++)
            json_array_append_new(operations, operation_json(&nodes[i].list[at]));
        json_t *node = each ? json_integer(nodes[i].node) : json_null();
        json_array_append_new(document, json_pack("{s:o, s:o}", "node", node, "operations", operations));
    }
    return output_json(document);
}

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    bool each = ((const struct stats_settings *)opaque)->each;
    uint32_t count;
    struct node_stats *nodes = node_stats_ask(grid, cli_timeout_ms(cli), &count);
    struct node_stats all;
    if (!nodes)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    enum cli_exit code = CLI_DONE;
    for (uint32_t i = 0; i < count; i++) {
        if (nodes[i].status == MCOMP_OK)
            continue;
        cli_message(cli, "%s", nodes[i].error.text);
        code = nodes[i].status == MCOMP_PERMISSION_DENIED && code != CLI_UNREACHABLE ? CLI_FAILED : CLI_UNREACHABLE;
    }
    if (!each && !node_stats_sum(nodes, count, &all)) {
        cli_message(cli, "out of memory");
        node_stats_free(nodes, count);
        return CLI_FAILED;
    }
    const struct node_stats *shown = each ? nodes : &all;
    bool printed = cli->json ? print_json(shown, each ? count : 1, each) : print_table(cli, shown, each ? count : 1, each);
    if (!each)
        free(all.list);
    node_stats_free(nodes, count);
    return printed ? code : cli_json_done(cli, false);
}

const struct command command_stats = {
    .name = "stats",
    .timeout_ms = 2000,
    .summary = "show request counts and latencies of the servers",
    .description = "For each operation, show how many requests were answered since the servers\n"
                   "started, how many of them failed, the bytes transferred, and the time from\n"
                   "receipt to answer in the server: mean, percentiles and maximum. Latencies of all\n"
                   "nodes are combined before percentiles are calculated.\n"
                   "Exits 4 if a node did not answer; the others are still shown.",
    .examples = "  mcomp stats\n"
                "  mcomp stats --each\n"
                "  mcomp --json stats | jq '.[0].operations[] | {operation, p99_ns}'",
    .options = ARG_TABLE(options),
    .settings_bytes = sizeof(struct stats_settings),
    .run_on_grid = run,
    .sessions = SESSIONS,
};
