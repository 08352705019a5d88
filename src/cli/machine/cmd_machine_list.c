/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp machine list: shows the machines and the grid's health. */
#include "cli/commands.h"
#include "cli/machine/health.h"
#include "cli/machine/view.h"
#include "cli/output/output.h"
#include "cli/snapshot/snapshot.h"
#include "client/conn/discover_snapd.h"

static enum cli_exit print_view(const struct cli *cli, const struct grid_view *view)
{
    struct table table = {0};
    if (cli->json)
        return cli_json_done(cli, output_json(grid_view_json(view)));
    if (!cli_print_table(cli, &table, grid_view_fill_table(view, &table)))
        return CLI_FAILED;
    puts(OUTPUT_ESCAPED(view->sentence));
    for (const struct cause *cause = view->causes.item; cause < view->causes.item + view->causes.count; cause++)
        printf("  %s: %s\n", OUTPUT_ESCAPED(cause->text), OUTPUT_ESCAPED(cause->remedy));
    return CLI_DONE;
}

/** Reports the first node that does not respond. Returns the exit code that `mcomp status` would. */
static enum cli_exit report_outage(const struct cli *cli, const struct grid_view *view)
{
    for (uint32_t node = 0; node < view->survey.nodes; node++) {
        const struct mcomp_error *error = &view->survey.outage[node];
        if (error->status == MCOMP_UNAVAILABLE || error->status == MCOMP_DEADLINE_EXCEEDED)
            return cli_quit(cli, CLI_UNREACHABLE, "%s", error->text);
    }
    for (uint32_t node = 0; node < view->survey.nodes; node++)
        if (view->survey.outage[node].status != MCOMP_OK)
            return cli_quit(cli, CLI_FAILED, "%s", view->survey.outage[node].text);
    return view->health == HEALTH_DOWN ? cli_quit(cli, CLI_FAILED, "not all nodes serve their data") : CLI_DONE;
}

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *settings UNUSED)
{
    struct config config;
    if (snapshot_configure(cli, &config) != MCOMP_OK)
        return CLI_FAILED;
    if (cli->connect)
        (void)!discover_snapd_addresses(grid, &config, NULL);
    struct grid_view *view = grid_view_open(cli, grid, &config);
    enum cli_exit code;
    if (view) {
        grid_view_refresh(view, cli_timeout_ms(cli));
        code = print_view(cli, view);
        code = code == CLI_DONE ? report_outage(cli, view) : code;
    } else {
        code = cli_quit(cli, CLI_FAILED, "out of memory");
    }
    grid_view_close(view);
    config_free(&config);
    return code;
}

const struct command command_machine_list = {
    .name = "machine list",
    .timeout_ms = 2000,
    .summary = "show the machines and the grid's health",
    .description = "Print each machine's state, the nodes that it serves and copies, their used\n"
                   "and free memory, its free disk space and its version. Then say whether the\n"
                   "grid is healthy, and whether it can lose a machine.\n"
                   "Exits 0 while all nodes serve their data, even if a machine is down.",
    .examples = "  mcomp machine list\n"
                "  mcomp machine list --json | jq .health.can_lose_machine",
    .run_on_grid = run,
    .sessions = GRID_NODES_MAX,
};
