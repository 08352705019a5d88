/* SPDX-License-Identifier: Apache-2.0 */
/** The `mcomp dev` command, which runs a complete grid on this machine. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/durable_file.h"
#include "cli/commands.h"
#include "cli/dev/journals.h"
#include "cli/dev/remedy.h"
#include "cli/dev/supervisor.h"

#define DEFAULT_NODES 3u
#define TWO_COPIES_NODES_MIN 3u
#define SIZE_NOT_GIVEN UINT64_MAX

struct dev_settings {
    uint64_t nodes, port, copies; /* 0 if not given */
    uint64_t size;
    const char *data, *listen;
    bool free_ports, no_web, trusted_users, trusted_network;
};

static const struct dev_settings dev_defaults = {.size = SIZE_NOT_GIVEN};

static const struct arg_spec dev_options[] = {
    {.name = "nodes",
     .kind = ARG_COUNT,
     .value = "N",
     .offset = offsetof(struct dev_settings, nodes),
     .min = 1,
     .max = PLAN_NODES_MAX,
     .help = "number of nodes; default 3"},
    {.name = "size",
     .kind = ARG_BYTES,
     .value = "SIZE",
     .offset = offsetof(struct dev_settings, size),
     .help = "memory of each node; default 64MiB, or less if\n/dev/shm is small"},
    {.name = "copies",
     .kind = ARG_COUNT,
     .value = "N",
     .offset = offsetof(struct dev_settings, copies),
     .min = 1,
     .max = 2,
     .words = "1|2",
     .help = "copies of each byte, 1 or 2; default 1"},
    {.name = "data",
     .kind = ARG_FOLDER,
     .value = "DIR",
     .offset = offsetof(struct dev_settings, data),
     .help = "keep the data in DIR between runs, with a journal"},
    {.name = "port",
     .kind = ARG_COUNT,
     .value = "PORT",
     .offset = offsetof(struct dev_settings, port),
     .min = 1,
     .max = UINT16_MAX,
     .help = "first of the grid's ports; default 7100, or the\nnext free range"},
    {.name = "free-ports",
     .kind = ARG_FLAG,
     .offset = offsetof(struct dev_settings, free_ports),
     .help = "use any free ports, as for tests"},
    {.name = "no-web",
     .kind = ARG_FLAG,
     .offset = offsetof(struct dev_settings, no_web),
     .help = "do not serve the web page"},
    {.name = "listen",
     .kind = ARG_TEXT,
     .value = "HOST",
     .offset = offsetof(struct dev_settings, listen),
     .help = "address to listen on; default $MCOMP_DEV_LISTEN,\nor 127.0.0.1"},
    {.name = "trusted-users",
     .kind = ARG_FLAG,
     .offset = offsetof(struct dev_settings, trusted_users),
     .help = "let every user of this machine read and change all\ndata; by default, only you and root may"},
    {.name = "trusted-network",
     .kind = ARG_FLAG,
     .offset = offsetof(struct dev_settings, trusted_network),
     .help = "allow an address other than loopback: everyone who\nreaches it may read and change all data"},
};

static enum cli_exit check_settings(const struct cli *cli, const struct dev_settings *settings)
{
    if (settings->size != SIZE_NOT_GIVEN && (settings->size == 0 || settings->size % PAGE_BYTES != 0))
        return cli_quit(cli, CLI_USAGE, "--size must be a positive multiple of %u bytes, such as 64MiB", PAGE_BYTES);
    if (settings->copies > 1 && settings->nodes && settings->nodes < TWO_COPIES_NODES_MIN)
        return cli_quit(cli, CLI_USAGE, "--copies 2 needs at least %u nodes", TWO_COPIES_NODES_MIN);
    if (settings->port && settings->free_ports)
        return cli_quit(cli, CLI_USAGE, "--port and --free-ports cannot be combined");
    if (settings->data && !settings->data[0])
        return cli_quit(cli, CLI_USAGE, "--data is empty: name a directory");
    return CLI_DONE;
}

/** Completes the plan, from the data directory or with defaults. */
static enum mcomp_status complete_plan(struct local_grid *grid, const struct dev_settings *settings, struct err *err)
{
    struct plan *plan = &grid->plan;
    plan_generate_name(plan);
    enum mcomp_status code = settings->data ? data_dir_open(&grid->data, settings->data, plan, err) : MCOMP_OK;
    if (!plan->nodes)
        plan->nodes = DEFAULT_NODES;
    if (!plan->copies)
        plan->copies = 1;
    if (code != MCOMP_OK)
        return code;
    if (plan->segment_size)
        /* memory that was kept already has its space */
        return journals_has_memory(plan->grid, 0) ? MCOMP_OK : plan_check_size(plan, err);
    plan->segment_size = PLAN_DEFAULT_SIZE;
    uint64_t wanted_shm_mib = plan_recommend_shm_mib(plan);
    code = plan_choose_size(plan, err);
    grid->wanted_shm_mib = plan->segment_size < PLAN_DEFAULT_SIZE ? wanted_shm_mib : 0;
    return code;
}

/** Creates the workspace and the configuration file. On failure, neither remains. */
static enum mcomp_status create_files(struct local_grid *grid, struct err *err)
{
    supervisor_block_signals();
    enum mcomp_status code = workspace_create(&grid->workspace, grid->plan.grid, grid->data.path, err);
    if (code != MCOMP_OK)
        return code;
    const char *directory = grid->plan.journal ? grid->data.path : grid->workspace.directory;
    snprintf(grid->config_path, sizeof grid->config_path, "%s/" PLAN_CONFIG_FILE, directory);
    code = data_dir_begin_first_start(&grid->data, err);
    if (code == MCOMP_OK)
        code = plan_write_config(&grid->plan, directory, err);
    if (code != MCOMP_OK)
        (void)workspace_remove(&grid->workspace, grid->cli);
    return code;
}

/** Reports the nodes of a data directory that have lost all their files, and would start empty. Returns true if there
 *  are any. */
static bool report_missing_nodes(const struct local_grid *grid)
{
    char state_path[PATH_MAX + 16];
    uint32_t missing[PLAN_NODES_MAX], count = 0;
    struct err err;
    if (!grid->plan.journal || data_dir_is_unfinished(grid->data.path))
        return false;
    for (uint32_t node = 0; node < grid->plan.nodes; node++)
        if (data_dir_lacks_node(&grid->data, grid->plan.grid, node) && !journals_has_memory(grid->plan.grid, node))
            missing[count++] = node;
    if (!count)
        return false;
    snprintf(state_path, sizeof state_path, "%s/" PLAN_STATE_DIRECTORY, grid->data.path);
    (void)!durable_file_create_directory(state_path); /* mcompd --reset records itself only in an existing directory */
    err_set(&err, MCOMP_DATA_LOSS,
            "the journal and the state file of node %" PRIu32 "%s are missing from %s: put them back", missing[0],
            count > 1 ? " and others" : "", grid->data.path);
    (void)cli_fail_err(grid->cli, &err);
    cli_message(grid->cli,
                "to give up that data and continue with zeros in its place, or to restore a snapshot afterwards, run:");
    for (uint32_t i = 0; i < count; i++)
        remedy_print_server_command(grid, missing[i], "--reset");
    remedy_print_start_command(grid->data.path);
    return true;
}

static const char *choose_listen_host(const struct dev_settings *settings)
{
    const char *variable = getenv("MCOMP_DEV_LISTEN");
    return settings->listen ? settings->listen : variable && variable[0] ? variable : "127.0.0.1";
}

static enum cli_exit run_dev(const struct cli *cli, const void *opaque)
{
    const struct dev_settings *settings = opaque;
    const struct ports_request ports = {.host = choose_listen_host(settings),
                                        .first = (uint32_t)settings->port,
                                        .kernel_picks = settings->free_ports,
                                        .may_be_public = settings->trusted_network};
    struct local_grid grid = {
        .cli = cli,
        .plan = {.nodes = (uint32_t)settings->nodes,
                 .copies = (uint32_t)settings->copies,
                 .segment_size = settings->size == SIZE_NOT_GIVEN ? 0 : settings->size,
                 .journal = settings->data != NULL,
                 .web = !settings->no_web},
        .data = {.lock_fd = -1},
        .is_private = !settings->trusted_users && !settings->trusted_network,
    };
    struct err err;
    enum cli_exit code = check_settings(cli, settings);
    if (code != CLI_DONE)
        return code;
    workspace_remove_abandoned(cli);
    web_generate_token(grid.web_token);
    if (process_find_programs(&grid.programs, &err) != MCOMP_OK || complete_plan(&grid, settings, &err) != MCOMP_OK ||
        ports_open(&grid.ports, &ports, &grid.plan, &err) != MCOMP_OK || create_files(&grid, &err) != MCOMP_OK)
        (void)cli_fail_err(cli, &err);
    else if (report_missing_nodes(&grid))
        (void)workspace_remove(&grid.workspace, cli);
    else
        return supervisor_run(&grid);
    ports_close(&grid.ports);
    data_dir_close(&grid.data);
    return CLI_FAILED;
}

const struct command command_dev = {
    .name = "dev",
    .summary = "run a complete local grid until Ctrl-C",
    .description = "Run a grid on this machine, with servers, snapshot processes and the web page,\n"
                   "and print how to reach it. It needs no configuration file. When the command\n"
                   "stops, or the reader of its output exits, the grid and its data are deleted,\n"
                   "except for the directory of --data. With --json, print one line when the grid\n"
                   "is ready.",
    .examples = "  mcomp dev\n"
                "  mcomp dev --data ./grid-data\n"
                "  mcomp dev --free-ports --no-web --json",
    .options = ARG_TABLE(dev_options),
    .defaults = &dev_defaults,
    .settings_bytes = sizeof(struct dev_settings),
    .run = run_dev,
    .without_grid = true,
};
