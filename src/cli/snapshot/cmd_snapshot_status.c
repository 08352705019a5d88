/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp snapshot status: who leads, how far the running round is, and how the last one went. */
#include <inttypes.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>

#include "base/units.h"
#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/snapshot/snapshot.h"

#define BAR_CELLS 30u

struct status_settings {
    const char *node; /* NULL: the one that leads */
};

static const struct arg_spec options[] = {
    {.name = "node", .kind = ARG_TEXT, .value = "I", .words = "self", .offset = offsetof(struct status_settings, node),
     .help = "ask the process of this node instead of the leader;\n"
             "self: $MCOMP_NODE, else the node whose address is\n"
             "this machine's"},
};

typedef Mcomp__Snapshot__V1__RoundStatus RoundStatus;

/* ---- for people ---- */

enum { COLUMN_NODE, COLUMN_SHARE, COLUMN_BYTES, COLUMN_BAR, COLUMNS };

static const struct table_column columns[COLUMNS] = {
    [COLUMN_NODE] = {"NODE", true, 0}, [COLUMN_SHARE] = {"DONE", true, 0}, [COLUMN_BYTES] = {"BYTES", true, 0}, [COLUMN_BAR] = {"", false, 1},
};

static void fill_node(struct table_cell *row, size_t node, uint64_t bytes, uint64_t segment_size, bool with_bar)
{
    char text[UNITS_TEXT_BYTES], bar[BAR_CELLS + 1];
    double share = bytes < segment_size ? (double)bytes / (double)segment_size : 1;
    snprintf(row[COLUMN_NODE].text, TABLE_CELL_BYTES, "%zu", node);
    snprintf(row[COLUMN_SHARE].text, TABLE_CELL_BYTES, "%.0f %%", share * 100);
    snprintf(row[COLUMN_BYTES].text, TABLE_CELL_BYTES, "%s", units_format_bytes(bytes, text));
    if (!with_bar)
        return;
    size_t full = (size_t)(share * BAR_CELLS);
    memset(bar, '#', full);
    memset(bar + full, '.', BAR_CELLS - full);
    bar[BAR_CELLS] = 0;
    snprintf(row[COLUMN_BAR].text, TABLE_CELL_BYTES, "%s", bar);
    row[COLUMN_BAR].colour = COLOUR_GREEN;
}

static bool print_running(const struct cli *cli, const struct config *config, const RoundStatus *status)
{
    struct snapshot_estimate estimate = snapshot_estimate_of(status, config_total_bytes(config));
    struct table table = {.columns = columns, .column_count = COLUMNS};
    char a[UNITS_TEXT_BYTES], b[UNITS_TEXT_BYTES];
    for (size_t i = 0; i < status->n_node_bytes; i++) {
        struct table_cell *row = table_row(&table);
        if (!row)
            return cli_print_table(cli, &table, false);
        fill_node(row, i, status->node_bytes[i], config->segment_size, cli->out_terminal);
    }
    printf("round %08" PRIx32 ": phase %s, running for %s\n", status->round, snapshot_phase_name(status->phase), units_format_duration(status->elapsed_ns, a));
    (void)cli_print_table(cli, &table, true);
    printf("%s of %s", units_format_bytes(estimate.done, a), units_format_bytes(estimate.total, b));
    printf(", %s written, %s/s", units_format_bytes(status->bytes_written, a), units_format_bytes(estimate.rate, b));
    if (estimate.left_ns > 0)
        printf(", %s left", units_format_duration(estimate.left_ns, a));
    putchar('\n');
    return true;
}

static enum cli_exit print_status(const struct cli *cli, const struct config *config, const RoundStatus *status)
{
    char a[UNITS_TEXT_BYTES], b[UNITS_TEXT_BYTES], when[SNAPSHOT_TIME_BYTES];
    bool idle = status->phase == MCOMP__SNAPSHOT__V1__ROUND_STATUS__PHASE__PHASE_IDLE;
    printf("grid %s: node %" PRIu32 " leads%s; %" PRIu64 " round%s completed, %" PRIu64 " failed since it started\n", config->grid, status->leader,
           idle ? ", no snapshot in progress" : "", status->rounds_done, status->rounds_done == 1 ? "" : "s", status->rounds_failed);
    if (!idle && !print_running(cli, config, status))
        return CLI_FAILED;
    if (status->last) {
        const Mcomp__Snapshot__V1__Header *last = status->last;
        printf("last round %08" PRIx32 ": %s, cut %s\n", last->round, OUTPUT_ESCAPED(status->last_file), snapshot_format_time(last->cut_utc_ns, when));
        printf("  %s, writers of a node paused for at most %s", units_format_duration(last->duration_ns, a),
               units_format_duration(last->longest_pause_ns, b));
        printf(", %s/s\n  %" PRIu64 " page%s stored, %" PRIu64 " preserved for the cut\n", units_format_bytes(snapshot_rate(last), a), last->pages_stored,
               last->pages_stored == 1 ? "" : "s",
               last->pages_preserved);
    }
    if (status->paced_ns)
        printf("%s round slowed a node's writers for %s; to avoid that, raise preserve_limit\n", idle ? "the last" : "this",
               units_format_duration(status->paced_ns, a));
    if (status->files_without_copy)
        printf("%" PRIu32 " %s on too few nodes%s%s\n", status->files_without_copy, status->files_without_copy == 1 ? "snapshot is" : "snapshots are",
               status->copy_problem[0] ? ": " : "", OUTPUT_ESCAPED(status->copy_problem));
    if (status->directory_problem[0])
        printf("node %" PRIu32 " cannot write to its folder: %s\n  'mcomp snapshot list' shows whether another node has a newer snapshot\n", status->node,
               OUTPUT_ESCAPED(status->directory_problem));
    if (status->last_error[0])
        printf("%slast error: %s%s\n", cli->out_colour ? COLOUR_RED : "", OUTPUT_ESCAPED(status->last_error), cli->out_colour ? COLOUR_OFF : "");
    return CLI_DONE;
}

/** Ask the node that --node names, or the leader. On CLI_DONE the caller frees *response. What is wrong is told. */
static enum cli_exit ask(const struct cli *cli, const struct config *config, const char *node_text, struct exchange *exchange,
                         exchange_response **response)
{
    struct err err;
    uint32_t node;
    uint64_t timeout_ns = snapshot_timeout_ns(cli);
    enum mcomp_status status;
    if (!node_text) {
        status = exchange_open_leader(exchange, config, NULL, timeout_ns, response, &err);
    } else {
        enum cli_exit code = snapshot_pick_node(cli, config, node_text, &node);
        if (code != CLI_DONE)
            return code;
        uint64_t deadline_ns = exchange_deadline(timeout_ns);
        status = exchange_open(exchange, config, NULL, node, deadline_ns, &err);
        if (status == MCOMP_OK)
            status = exchange_ask_round(exchange, false, deadline_ns, response, &err);
    }
    return status == MCOMP_OK ? CLI_DONE : cli_fail_err(cli, &err);
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct status_settings *settings = opaque;
    struct config config;
    struct exchange exchange = {0};
    exchange_response *response = NULL;
    enum cli_exit code = snapshot_configure_snapd(cli, &config);
    if (code != CLI_DONE)
        return code;
    code = ask(cli, &config, settings->node, &exchange, &response);
    if (code == CLI_DONE && cli->json)
        code = cli_json_done(cli, output_json(snapshot_status_json(&config, response->round_status)));
    else if (code == CLI_DONE)
        code = print_status(cli, &config, response->round_status);
    mcomp__snapshot__v1__response__free_unpacked(response, NULL);
    exchange_close(&exchange);
    config_free(&config);
    return code;
}

const struct command command_snapshot_status = {
    .name = "snapshot status",
    .timeout_ms = 2000,
    .without_grid = true,
    .summary = "show the snapshot in progress and the last one",
    .description = "Ask the leading snapshot process for the phase of the current round, the\n"
                   "progress of each node, data rate and time left, the file and figures of the last\n"
                   "round, and the last error. Exits 4 if no leading snapshot process can be\n"
                   "reached.\n"
                   "With --node, report on that node's own process, and exit 4 if it cannot be\n"
                   "reached, for use as a health check.",
    .examples = "  mcomp snapshot status\n"
                "  mcomp snapshot status --node self\n"
                "  mcomp --json snapshot status | jq .last.longest_pause_ns",
    .options = ARG_TABLE(options),
    .settings_bytes = sizeof(struct status_settings),
    .run = run,
};
