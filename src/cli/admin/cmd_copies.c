/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp copies: shows the roles of each node's two server processes, resolves a difference between their copies, or
 * turns replication off. See docs/run/two-copies.md. */
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "base/units.h"
#include "cli/admin/compare_copies.h"
#include "cli/admin/processes.h"
#include "cli/commands.h"
#include "cli/inspect/copies.h"
#include "cli/inspect/journal_state.h"
#include "cli/output/output.h"
#include "client/handle.h"
#include "mcomp_look.h"

#define END_TIMEOUT_MS 30000u
#define REFRESH_TIMEOUT_MS 3000u /* Limit for finding added nodes, which fails if no process serves. */
#define STEP_TIMEOUT_MS 2000u
#define STEP_PAUSE_MS 100
#define WAIT_REASON_BYTES 256u
#define POLL_INTERVAL_MS 500

enum { KEEP_HOME, KEEP_SECOND, KEEP_NOT_GIVEN };

struct copies_settings {
    const char *number; /* NULL to only show the state. */
    uint64_t wait_ns;   /* 0 if not given. */
    uint64_t node;      /* MCOMP_NO_NODE if not given. */
    unsigned keep;
};

static const struct copies_settings defaults = {.node = MCOMP_NO_NODE, .keep = KEEP_NOT_GIVEN};

static const struct arg_spec options[] = {
    {.name = "wait",
     .letter = 'w',
     .kind = ARG_DURATION,
     .value = "TIME",
     .offset = offsetof(struct copies_settings, wait_ns),
     .help = "wait until each node has two copies, at most this\nlong: 30min, 2h; exit 1 if one has not"},
    {.name = "keep",
     .kind = ARG_CHOICE,
     .value = "home|second",
     .offset = offsetof(struct copies_settings, keep),
     .help = "keep this process's copy of --node, and overwrite\nthe other one where they differ"},
    {.name = "node",
     .kind = ARG_COUNT,
     .value = "N",
     .max = GRID_NODES_MAX - 1,
     .offset = offsetof(struct copies_settings, node),
     .help = "the node for --keep"},
};

static const struct arg_spec operands[] = {
    {.name = "1",
     .kind = ARG_TEXT,
     .optional = true,
     .words = "1",
     .offset = offsetof(struct copies_settings, number),
     .help = "turn the second copies off; default: only show them"},
};

/* ---- showing the state ---- */

/* Processes are numbered 2 * node + side, so that i ^ 1 is the partner of i. */
static struct process_state *get_process(const struct process_survey *survey, uint32_t i)
{
    return &survey->state[i / 2][i % 2];
}

/** Queries the processes, and corrects the role of each backup that its primary has dropped. */
static void query_processes(struct process_survey *survey, uint32_t nodes, uint32_t timeout_ms)
{
    process_survey_query_pairs(survey, nodes, timeout_ms);
    for (uint32_t i = 0; i < 2 * nodes; i++) {
        struct mcomp_copy_state *copy = &get_process(survey, i)->copy;
        if (process_is_dropped(get_process(survey, i), get_process(survey, i ^ 1u))) {
            copy->role = MCOMP_COPY_ROLE_WAITING;
            snprintf(copy->text, sizeof copy->text, "it is not in sync: the node's other process serves without it");
        }
    }
}

/** Returns true if the process is the primary, has no backup, and lost its memory. */
static bool is_lost(const struct process_state *process)
{
    return process->copy.role == MCOMP_COPY_ROLE_PRIMARY && !process_has_backup(process) &&
           process->status.restore_state == MCOMP_RESTORE_STATE_LOST;
}

static const char *role_name(const struct process_state *process)
{
    return process->has_responded ? copies_role_name(process->copy.role) : "unreachable";
}

/** Returns the bytes that process `i` has received while resyncing, as reported by its primary, or 0 if unknown or not
 *  resyncing. */
static uint64_t resynced_bytes(const struct process_survey *survey, uint32_t i)
{
    return get_process(survey, i)->copy.role == MCOMP_COPY_ROLE_FILLING ? get_process(survey, i ^ 1u)->copy.filled : 0;
}

/** Returns a description of the process's problem, or "" if it is healthy. */
static const char *problem_text(const struct process_state *process, const struct process_state *partner)
{
    if (!process->has_responded)
        return process->error.text;
    if (is_lost(process))
        return "it lost its memory and refuses requests: run 'mcomp recover'";
    if (is_lost(partner) && process->copy.role == MCOMP_COPY_ROLE_WAITING &&
        process->journal.state == MCOMP_JOURNAL_STATE_WHOLE)
        return "it keeps its older copy until the node is recovered";
    /* A process that gets no records cannot tell that its primary is running, and would advise replacing it. */
    if (partner->has_responded && process->copy.role == MCOMP_COPY_ROLE_WAITING &&
        (process->role_reason == REASON_PRIMARY_DOWN || process->role_reason == REASON_STALE_COPY))
        return "it is not in sync, and is waiting for the node's other process to connect";
    if (process->copy.role != MCOMP_COPY_ROLE_BACKUP)
        return process->copy.text;
    bool is_unused = process->journal.state == MCOMP_JOURNAL_STATE_FIRST && partner->has_responded &&
                     partner->journal.state == MCOMP_JOURNAL_STATE_NONE;
    return is_unused ? "its journal is not used until the node's other process has one too" : "";
}

enum { COLUMN_NODE, COLUMN_PROCESS, COLUMN_ROLE, COLUMN_ADDRESS, COLUMN_JOURNAL, COLUMN_SYNC, COLUMNS };
static const struct table_column columns[COLUMNS] = {{.title = "NODE", .right = true},
                                                     {.title = "PROCESS"},
                                                     {.title = "ROLE"},
                                                     {.title = "ADDRESS"},
                                                     {.title = "JOURNAL"},
                                                     {.title = "SYNC", .right = true}};

static bool has_any_journal(const struct process_survey *survey)
{
    for (uint32_t i = 0; i < 2 * survey->nodes; i++)
        if (get_process(survey, i)->journal.state != MCOMP_JOURNAL_STATE_NONE)
            return true;
    return false;
}

static void fill_journal(struct table_cell *row, const struct process_state *process)
{
    const struct mcomp_journal *journal = &process->journal;
    char time[UNITS_TEXT_BYTES];
    snprintf(row[COLUMN_JOURNAL].text, TABLE_CELL_BYTES, "%s", journal_state_text(journal, false));
    row[COLUMN_JOURNAL].colour = journal->state == MCOMP_JOURNAL_STATE_WHOLE ? COLOUR_GREEN : COLOUR_YELLOW;
    snprintf(row[COLUMN_SYNC].text, TABLE_CELL_BYTES, "%s",
             journal->syncs ? units_format_duration(process->disks.sync_ns / journal->syncs, time) : "-");
}

static bool fill_table(struct table *table, const struct process_survey *survey)
{
    for (uint32_t i = 0; i < 2 * survey->nodes; i++) {
        const struct process_state *process = get_process(survey, i);
        struct table_cell *row = table_row(table);
        if (!row)
            return false;
        bool healthy = process->copy.role == MCOMP_COPY_ROLE_PRIMARY || process->copy.role == MCOMP_COPY_ROLE_BACKUP;
        snprintf(row[COLUMN_NODE].text, TABLE_CELL_BYTES, "%" PRIu32, i / 2);
        snprintf(row[COLUMN_PROCESS].text, TABLE_CELL_BYTES, "%s", i % 2 ? "second" : "home");
        if (resynced_bytes(survey, i) > 0)
            snprintf(row[COLUMN_ROLE].text, TABLE_CELL_BYTES, "%s, %" PRIu32 "%%", role_name(process),
                     copies_resync_percent(&get_process(survey, i ^ 1u)->copy, survey->config->segment_size));
        else
            snprintf(row[COLUMN_ROLE].text, TABLE_CELL_BYTES, "%s", role_name(process));
        row[COLUMN_ROLE].colour = healthy ? COLOUR_GREEN : process->has_responded ? COLOUR_YELLOW : COLOUR_RED;
        snprintf(row[COLUMN_ADDRESS].text, TABLE_CELL_BYTES, "%s", mcomp_node_address(survey->handle[i % 2], i / 2));
        if (table->column_count == COLUMNS)
            fill_journal(row, process);
    }
    return true;
}

static json_t *processes_json(const struct process_survey *survey)
{
    json_t *array = json_array();
    for (uint32_t i = 0; i < 2 * survey->nodes; i++) {
        const struct process_state *process = get_process(survey, i);
        json_t *object =
            json_pack("{s:i, s:s, s:s, s:s}", "node", (int)(i / 2), "process", i % 2 ? "second" : "home", "role",
                      role_name(process), "address", mcomp_node_address(survey->handle[i % 2], i / 2));
        if (resynced_bytes(survey, i) > 0)
            json_object_set_new(object, "filled", output_json_number(resynced_bytes(survey, i)));
        if (process->has_responded)
            json_object_set_new(object, "text", output_json_text(process->copy.text));
        else
            json_object_set_new(object, "error", cli_error_json(&process->error));
        const struct copy_comparison *difference = process_survey_get_difference(survey, i / 2);
        if (difference)
            json_object_set_new(object, "differing_bytes", output_json_number(difference->differing_bytes));
        journal_state_add_json(object, &process->journal);
        if (process->journal.state != MCOMP_JOURNAL_STATE_NONE)
            json_object_set_new(object, "journal_sync_ns", output_json_number(process->disks.sync_ns));
        json_array_append_new(array, object);
    }
    return array;
}

static void print_problems(const struct cli *cli, const struct process_survey *survey, uint32_t i)
{
    const struct process_state *process = get_process(survey, i), *partner = get_process(survey, i ^ 1u);
    const char *problem = problem_text(process, partner), *side = i % 2 ? "second" : "home";
    if (problem[0])
        cli_message(cli, "node %" PRIu32 ", %s process: %s", i / 2, side, problem);
    if (i % 2 && process_survey_get_difference(survey, i / 2))
        cli_message(cli,
                    "node %" PRIu32 ": its copies were found to differ: run 'mcomp doctor' before you restart a server",
                    i / 2);
    if (process->role_reason == REASON_NEEDS_SALVAGE && partner->copy.role == MCOMP_COPY_ROLE_PRIMARY &&
        !is_lost(partner))
        cli_message(cli,
                    "node %" PRIu32 " is served by its other process, so do not salvage: stop this one, run "
                    "'mcompd --node %" PRIu32 "%s --reset', and start it",
                    i / 2, i / 2, i % 2 ? " --second" : "");
    if (process->journal.state == MCOMP_JOURNAL_STATE_FAILS)
        cli_message(cli, "node %" PRIu32 ", %s process: its journal fails: %s", i / 2, side, process->journal.text);
}

static enum cli_exit print_processes(const struct cli *cli, const struct process_survey *survey)
{
    enum cli_exit code = CLI_DONE;
    if (cli->json) {
        code = cli_json_done(cli, output_json(processes_json(survey)));
    } else {
        struct table table = {.columns = columns, .column_count = has_any_journal(survey) ? COLUMNS : COLUMN_JOURNAL};
        if (!cli_print_table(cli, &table, fill_table(&table, survey)))
            return CLI_FAILED;
        fflush(stdout);
    }
    for (uint32_t i = 0; i < 2 * survey->nodes; i++) {
        print_problems(cli, survey, i);
        if (!get_process(survey, i)->has_responded && code == CLI_DONE)
            code = CLI_UNREACHABLE;
    }
    return code;
}

/** Checks that the grid can afford to lose a machine, which takes both copies and all votes. */
static enum mcomp_status check_redundancy(const struct process_survey *survey, struct err *err)
{
    for (uint32_t node = 0; node < survey->nodes; node++) {
        const struct process_state *pair = survey->state[node];
        const bool second = pair[0].copy.role != MCOMP_COPY_ROLE_PRIMARY;
        if (pair[second].copy.role != MCOMP_COPY_ROLE_PRIMARY || pair[!second].copy.role != MCOMP_COPY_ROLE_BACKUP)
            return err_set(err, MCOMP_UNAVAILABLE, "some nodes still do not have two copies");
    }
    enum mcomp_status code = MCOMP_OK;
    for (uint32_t node = 0; code == MCOMP_OK && node < survey->nodes; node++)
        code = process_check_vote(&survey->state[node][0], node, err);
    return code;
}

/** Returns true if every process refuses this client for good, as for its certificate. */
static bool is_refused_by_all(const struct process_survey *survey)
{
    for (uint32_t i = 0; i < 2 * survey->nodes; i++) {
        enum mcomp_status status = get_process(survey, i)->error.status;
        if (status == MCOMP_OK || status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED ||
            status == MCOMP_RESOURCE_EXHAUSTED)
            return false;
    }
    return true;
}

/** Sleeps until the next poll. Returns false instead if `wait_ns` have passed since `start_ns`. */
static bool pause_for_poll(uint64_t start_ns, uint64_t wait_ns)
{
    if (clock_mono_ns() - start_ns >= wait_ns)
        return false;
    (void)poll(NULL, 0, POLL_INTERVAL_MS);
    return true;
}

static enum cli_exit poll_and_show(const struct cli *cli, struct process_survey *survey, uint32_t nodes,
                                   uint64_t wait_ns)
{
    uint64_t start_ns = clock_mono_ns();
    struct err err;
    bool is_done;
    do {
        query_processes(survey, nodes, cli_timeout_ms(cli));
        if (wait_ns && is_refused_by_all(survey))
            return cli_fail(cli, &get_process(survey, 0)->error, false);
        is_done = wait_ns == 0 || check_redundancy(survey, &err) == MCOMP_OK;
    } while (!is_done && pause_for_poll(start_ns, wait_ns));
    enum cli_exit code = print_processes(cli, survey);
    for (uint32_t i = 0; wait_ns && is_done && i < 2 * nodes; i++)
        if (get_process(survey, i)->disk_problem[0])
            cli_message(cli, "warning: node %" PRIu32 " has a bad disk (%s). See 'mcomp doctor'", i / 2,
                        get_process(survey, i)->disk_problem);
    /* Scripts restart the next machine if --wait succeeds, and its resync could overwrite the right copy. */
    for (uint32_t node = 0; wait_ns && is_done && node < nodes; node++)
        if (process_survey_get_difference(survey, node))
            return cli_quit(cli, CLI_FAILED, "choose a copy of node %" PRIu32 " with --keep first", node);
    return is_done ? code : cli_quit(cli, CLI_FAILED, "%s", err.text);
}

/** Checks that all nodes respond, and agree with the configuration that they have one copy. */
static enum mcomp_status check_unreplicated(struct mcomp *grid, uint32_t timeout_ms, struct mcomp_error *error)
{
    enum mcomp_status status = mcomp_refresh_nodes(grid, timeout_ms, error);
    for (uint32_t node = 0; status == MCOMP_OK && node < mcomp_total_nodes(grid); node++) {
        struct mcomp_copy_state state;
        status = mcomp_node_copy(grid, node, &state, timeout_ms, error);
        if (status == MCOMP_OK && state.role != MCOMP_COPY_ROLE_NONE)
            status = error_set(error, MCOMP_FAILED_PRECONDITION, 0, node,
                               "node %" PRIu32
                               " runs with copies = 2, but this command has no address of its second process: "
                               "name the grid's mcomp.cfg with --config",
                               node);
    }
    return status;
}

/** Reports that the grid is not replicated, which is not an error. */
static enum cli_exit show_unreplicated(const struct cli *cli, struct mcomp *grid, uint64_t wait_ns)
{
    uint64_t start_ns = clock_mono_ns();
    struct mcomp_error error;
    while (check_unreplicated(grid, cli_timeout_ms(cli), &error) != MCOMP_OK)
        if (!pause_for_poll(start_ns, wait_ns) ||
            (error.status != MCOMP_UNAVAILABLE && error.status != MCOMP_DEADLINE_EXCEEDED))
            return cli_fail(cli, &error, false);
    if (cli->json)
        return cli_json_done(cli, output_json(json_array()));
    puts("the grid keeps one copy of each byte: mcomp.cfg does not say copies = 2");
    if (wait_ns)
        cli_message(cli, "warning: grid \"%s\" at %s has no second copies to wait for", mcomp_name(grid),
                    mcomp_node_address(grid, 0));
    return CLI_DONE;
}

static enum cli_exit show_replicated(const struct cli *cli, struct mcomp *grid, uint64_t wait_ns)
{
    struct process_survey survey;
    struct mcomp_error error;
    const uint32_t timeout_ms = MIN(cli_timeout_ms(cli), REFRESH_TIMEOUT_MS);
    /* Nodes that have yet to join count while waiting, and if it is unknown which have joined. */
    const bool includes_pending = mcomp_refresh_nodes(grid, timeout_ms, NULL) != MCOMP_OK || wait_ns > 0;
    const uint32_t nodes = includes_pending ? config_listed_nodes(&grid->config) : mcomp_total_nodes(grid);
    enum cli_exit code;
    if (!process_survey_open(&survey, cli, grid, &grid->config))
        code = cli_quit(cli, CLI_FAILED, "out of memory");
    else if (process_survey_open_handles(&survey, &error) != MCOMP_OK)
        code = cli_fail(cli, &error, false);
    else
        code = poll_and_show(cli, &survey, nodes, wait_ns);
    process_survey_free(&survey);
    return code;
}

static enum cli_exit show_copies(const struct cli *cli, uint64_t wait_ns)
{
    struct mcomp *grid;
    if (cli_open(cli, 1, &grid) != MCOMP_OK)
        return CLI_FAILED;
    bool has_second_processes = grid->address_cache != NULL;
    enum cli_exit code =
        has_second_processes ? show_replicated(cli, grid, wait_ns) : show_unreplicated(cli, grid, wait_ns);
    mcomp_close(grid);
    return code;
}

/* ---- turning replication off ---- */

struct teardown_state {
    int done;
    bool fatal;               /* The error is permanent, so do not retry. */
    enum mcomp_status status; /* Status of the last request. */
    char wait_reason[WAIT_REASON_BYTES], last_printed[WAIT_REASON_BYTES];
    struct mcomp_error error;
};

static bool is_fatal(enum mcomp_status status)
{
    return status == MCOMP_FAILED_PRECONDITION || status == MCOMP_UNIMPLEMENTED || status == MCOMP_PERMISSION_DENIED ||
           status == MCOMP_UNAUTHENTICATED;
}

/** Sends one EndCopies request to each unfinished node. Returns the number of nodes still in progress. */
static uint32_t advance_teardown(const struct cli *cli, struct mcomp *grid, struct teardown_state *teardowns,
                                 uint32_t count)
{
    uint32_t left = 0;
    for (uint32_t i = 0; i < count; i++) {
        struct teardown_state *teardown = &teardowns[i];
        if (teardown->done || teardown->fatal)
            continue;
        teardown->status =
            mcomp_node_end_copies(grid, i, &teardown->done, teardown->wait_reason, STEP_TIMEOUT_MS, &teardown->error);
        teardown->fatal = is_fatal(teardown->status);
        const char *now = teardown->status == MCOMP_OK ? teardown->wait_reason : teardown->error.text;
        if (teardown->status == MCOMP_OK && teardown->done && !cli->json)
            printf("node %" PRIu32 " has one copy, at %s\n", i, mcomp_node_address(grid, i));
        else if (cli->err_terminal && !teardown->fatal &&
                 strncmp(teardown->last_printed, now, WAIT_REASON_BYTES - 1) != 0)
            fprintf(stderr, "node %" PRIu32 ": %s\n", i, now);
        snprintf(teardown->last_printed, WAIT_REASON_BYTES, "%.*s", (int)WAIT_REASON_BYTES - 1, now);
        left += !teardown->done && !teardown->fatal;
    }
    fflush(stdout);
    return left;
}

static json_t *teardowns_json(const struct teardown_state *teardowns, uint32_t count)
{
    json_t *array = json_array();
    for (uint32_t i = 0; i < count; i++) {
        json_t *object = json_pack("{s:i, s:b}", "node", (int)i, "done", teardowns[i].done);
        if (teardowns[i].status != MCOMP_OK)
            json_object_set_new(object, "error", cli_error_json(&teardowns[i].error));
        else if (!teardowns[i].done)
            json_object_set_new(object, "waits", output_json_text(teardowns[i].wait_reason));
        json_array_append_new(array, object);
    }
    return array;
}

static enum cli_exit report_teardown(const struct cli *cli, const struct teardown_state *teardowns, uint32_t count)
{
    enum cli_exit code = CLI_DONE;
    for (uint32_t i = 0; i < count; i++) {
        const struct teardown_state *teardown = &teardowns[i];
        if (teardown->done)
            continue;
        code = CLI_FAILED;
        if (teardown->status == MCOMP_OK)
            cli_message(cli, "node %" PRIu32 " still has two processes: %s", i, teardown->wait_reason);
        else
            cli_message(cli, "%s", teardown->error.text);
    }
    if (cli->json)
        return cli_json_done(cli, output_json(teardowns_json(teardowns, count))) == CLI_DONE ? code : CLI_FAILED;
    if (code != CLI_DONE)
        return cli_quit(
            cli, code,
            "some nodes still have two copies. No data is lost: remove the cause, then run 'mcomp copies 1' again");
    printf(
        "\nNow stop the second processes, set copies = 1 in mcomp.cfg on all machines, and restart the home processes one by one.\n"
        "A server that is restarted with copies = 2 begins to fill its second copy again.\n");
    return CLI_DONE;
}

static enum cli_exit disable_replication(const struct cli *cli)
{
    struct mcomp *grid;
    if (cli_open(cli, 0, &grid) != MCOMP_OK)
        return CLI_FAILED;
    struct mcomp_error error;
    uint32_t timeout_ms = cli_other_timeout_ms(cli, END_TIMEOUT_MS);
    /* an added node must not be left with two copies */
    if (mcomp_refresh_nodes(grid, timeout_ms, &error) != MCOMP_OK) {
        mcomp_close(grid);
        return cli_fail(cli, &error, false);
    }
    uint32_t count = mcomp_total_nodes(grid);
    struct teardown_state *teardowns = calloc(count, sizeof *teardowns);
    uint64_t end_ns = timeout_ms ? clock_mono_ns() + NS_PER_MS * timeout_ms : UINT64_MAX;
    while (teardowns && advance_teardown(cli, grid, teardowns, count) > 0 && clock_mono_ns() < end_ns)
        (void)poll(NULL, 0, STEP_PAUSE_MS);
    enum cli_exit code =
        teardowns ? report_teardown(cli, teardowns, count) : cli_quit(cli, CLI_FAILED, "out of memory");
    free(teardowns);
    mcomp_close(grid);
    return code;
}

/* ---- the command ---- */

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct copies_settings *settings = opaque;
    struct cli waiting = *cli; /* A connection string needs a running server, so --wait covers that, too. */
    uint64_t wait_ms = settings->wait_ns / NS_PER_MS;
    const bool keeps = settings->keep != KEEP_NOT_GIVEN;
    if (keeps != (settings->node != MCOMP_NO_NODE))
        return cli_quit(cli, CLI_USAGE, "--keep and --node belong together: give both");
    if (keeps && (settings->number || settings->wait_ns))
        return cli_quit(cli, CLI_USAGE, "--keep: leave out %s", settings->number ? settings->number : "--wait");
    if (wait_ms > cli->usual_timeout_ms && !settings->number)
        waiting.usual_timeout_ms = (uint32_t)MIN(wait_ms, INT32_MAX);
    enum cli_exit code = cli_connect(&waiting);
    if (code != CLI_DONE)
        return code;
    if (keeps)
        return compare_copies_keep(cli, (uint32_t)settings->node, settings->keep == KEEP_SECOND);
    if (!settings->number)
        return show_copies(cli, settings->wait_ns);
    if (settings->wait_ns)
        return cli_quit(cli, CLI_USAGE, "--wait: leave out %s, which changes the number of copies", settings->number);
    if (strcmp(settings->number, "1") == 0)
        return disable_replication(cli);
    if (strcmp(settings->number, "2") == 0)
        return cli_quit(
            cli, CLI_USAGE,
            "second copies are turned on in mcomp.cfg: set copies = 2, give each node a second_address, and restart the servers");
    return cli_quit(
        cli, CLI_USAGE,
        "a node has one or two copies: 'mcomp copies 1' turns the second copies off; copies = 2 in mcomp.cfg turns them on");
}

const struct command command_copies = {
    .name = "copies",
    .without_grid = true,
    .timeout_ms = 3000,
    .timeout_note = "30s with 1 or --keep",
    .summary = "show both copies of each node, or go back to one",
    .description = "In a grid with copies = 2, show both server processes of each node and their\n"
                   "roles: primary (serves the node), backup (has every byte, and takes over when\n"
                   "the primary fails), filling (is receiving data), waiting, or unreachable. Exits\n"
                   "4 if one is unreachable.\n"
                   "With --keep, resolve a difference that 'mcomp doctor' has reported.\n"
                   "With 1, go back to one copy of each byte, while clients continue to work: each\n"
                   "node moves to its home process. Do this before you remove copies = 2 from\n"
                   "mcomp.cfg, because servers without this setting refuse memory that has a second\n"
                   "copy. It takes up to 30 s, or the time given by --timeout.",
    .examples = "  mcomp copies\n"
                "  mcomp copies --wait 1h        # before you restart the next machine\n"
                "  mcomp copies --node 2 --keep second\n"
                "  mcomp copies 1",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .defaults = &defaults,
    .settings_bytes = sizeof(struct copies_settings),
    .run = run,
};
