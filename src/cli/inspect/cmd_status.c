/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp status: all nodes, asked side by side. */
#include <inttypes.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/parallel.h"
#include "base/units.h"
#include "cli/admin/processes.h"
#include "cli/commands.h"
#include "cli/grid_nodes.h"
#include "cli/inspect/connected_users.h"
#include "cli/inspect/copies.h"
#include "cli/inspect/growth.h"
#include "cli/inspect/journal_state.h"
#include "cli/inspect/node_stats.h"
#include "cli/machine/health.h"
#include "cli/machine/view.h"
#include "cli/output/output.h"
#include "cli/snapshot/snapshot.h"
#include "client/conn/discover_snapd.h"
#include "mcomp_look.h"
#include "mcomp_recover.h"

#define STATUS_SESSIONS 256u    /* as many nodes as a grid can have: nobody waits for anybody */

struct status_settings {
    const char *node; /* NULL: all */
};

static const struct arg_spec options[] = {
    {.name = "node", .kind = ARG_TEXT, .value = "I", .words = "self", .offset = offsetof(struct status_settings, node),
     .help = "ask only this node; self: $MCOMP_NODE, else the node\n"
             "whose address is this machine's"},
};

/** A node's entry in the survey, and what only this command asks for. */
struct asked {
    const struct process_survey *survey;
    const struct process_state *state;   /* of the process that serves the node; zero if there is none */
    const struct mcomp_error *error;     /* why there is none */
    const struct mcomp_copy_state *copy; /* zero: the node has one copy of each byte, or has not told */
    uint32_t node;
    bool has_recovery;
    struct mcomp_recovery recovery;
    json_t *snapshot;                    /* owned; what its snapshot process says, with --json */
};

/** The nodes that the command shows. */
struct report {
    struct asked *asked;            /* owned */
    uint32_t count;
    bool is_whole_grid, has_health;
    struct pending_node *pending;   /* owned; the added nodes that have not joined */
    uint32_t pending_count;
    struct grid_view *view;         /* owned */
};

static void *query_details(void *arg)
{
    struct asked *asked = arg;
    const struct process_survey *survey = asked->survey;
    asked->state = process_survey_get_serving(survey, asked->node);
    asked->error = &survey->outage[asked->node];
    asked->copy = process_survey_get_copy(survey, asked->node);
    bool is_member = asked->state->has_responded && !asked->state->growth.is_joining; /* a joining server answers only status queries */
    asked->has_recovery = is_member && mcomp_node_recovery(survey->grid, asked->node, 0, &asked->recovery, cli_timeout_ms(survey->cli), NULL) == MCOMP_OK;
    if (survey->cli->json)
        asked->snapshot = snapshot_ask_node(survey->config, asked->node, snapshot_timeout_ns(survey->cli));
    return NULL;
}

/** Queries one node, or all if `node` is MCOMP_NO_NODE. */
static void query_grid(const struct cli *cli, struct report *report, uint32_t node)
{
    struct process_survey *survey = &report->view->survey;
    const bool is_all = node == MCOMP_NO_NODE;
    bool has_response = false;
    report->has_health = is_all && !cli->json;
    if (report->has_health)
        grid_view_refresh(report->view, cli_timeout_ms(cli));
    else if (is_all)
        process_survey_run(survey, cli_timeout_ms(cli));
    else
        process_survey_query_node(survey, node, cli_timeout_ms(cli));
    report->count = is_all ? config_node_count(survey->config) : 1;
    for (uint32_t i = 0; i < report->count; i++) {
        report->asked[i] = (struct asked){.survey = survey, .node = is_all ? i : node};
        has_response |= is_all && survey->outage[i].status == MCOMP_OK;
    }
    run_parallel(query_details, report->asked, sizeof *report->asked, report->count);
    if (has_response) /* otherwise it is unknown which nodes have joined */
        report->pending = growth_find_pending(survey, cli_timeout_ms(cli), &report->pending_count);
    report->is_whole_grid = is_all || (config_listed_nodes(survey->config) == 1 && report->asked->state->growth.node_count <= 1);
}

static const char *state_name(const struct asked *asked)
{
    switch (asked->error->status) {
    case MCOMP_OK:
        if (asked->state->growth.is_joining)
            return "joining";
        return asked->state->status.restore_state == MCOMP_RESTORE_STATE_NONE   ? "up"
               : asked->state->status.restore_state == MCOMP_RESTORE_STATE_LOST ? "lost"
                                                                         : "restoring";
    case MCOMP_UNAVAILABLE:
    case MCOMP_DEADLINE_EXCEEDED:
        return "unreachable";
    case MCOMP_FAILED_PRECONDITION:
    case MCOMP_WRONG_NODE:
        return "mismatch";
    default:
        return "failed";
    }
}

/** Of the process that serves the node, or should. */
static const char *address_of(const struct asked *asked)
{
    return asked->copy->second ? copies_address(asked->survey->config, asked->node, asked->copy) : mcomp_node_address(asked->survey->grid, asked->node);
}

/* ---- the table ---- */

enum { COLUMN_NODE, COLUMN_STATE, COLUMN_ADDRESS, COLUMN_SEGMENT, COLUMN_CONNECTIONS, COLUMN_OPS, COLUMN_READ, COLUMN_WRITE, COLUMN_ADD,
       COLUMN_CAS, COLUMN_MULTI, COLUMN_TXN, COLUMN_PREPARED, COLUMN_ERRORS, COLUMN_TRIP, COLUMN_UPTIME,
       COLUMN_COPIES,  /* shown only if nodes have two copies; with one copy, it shows the journal if there is one */
       COLUMN_JOURNAL, /* shown only if nodes have both two copies and a journal */
       COLUMNS };

static const struct table_column columns[COLUMNS] = {
    [COLUMN_NODE] = {"NODE", true, 0},       [COLUMN_STATE] = {"STATE", false, 0},  [COLUMN_ADDRESS] = {"ADDRESS", false, 0},
    [COLUMN_SEGMENT] = {"SEGMENT", true, 1}, [COLUMN_CONNECTIONS] = {"CONNS", true, 1},
    [COLUMN_OPS] = {"OPS", true, 0},         [COLUMN_READ] = {"READ", true, 3},     [COLUMN_WRITE] = {"WRITE", true, 3},
    [COLUMN_ADD] = {"ADD", true, 4},         [COLUMN_CAS] = {"CAS", true, 4},       [COLUMN_MULTI] = {"MULTI", true, 4},
    [COLUMN_TXN] = {"TXN", true, 4},         [COLUMN_PREPARED] = {"PREPARED", true, 2},
    [COLUMN_ERRORS] = {"ERRORS", true, 2},   [COLUMN_TRIP] = {"ROUND TRIP", true, 0},
    [COLUMN_UPTIME] = {"UPTIME", true, 1},   [COLUMN_COPIES] = {"COPIES", false, 0}, [COLUMN_JOURNAL] = {"JOURNAL", false, 0},
};

static void fill_count(struct table_cell *row, int column, uint64_t count)
{
    char text[OUTPUT_COUNT_BYTES];
    snprintf(row[column].text, TABLE_CELL_BYTES, "%s", output_count(count, text));
}

static void fill_up(struct table_cell *row, const struct mcomp_node_status *status)
{
    char text[UNITS_TEXT_BYTES];
    uint64_t errors = node_errors(status);
    snprintf(row[COLUMN_SEGMENT].text, TABLE_CELL_BYTES, "%s", units_format_bytes(status->segment_size, text));
    fill_count(row, COLUMN_CONNECTIONS, status->connections);
    fill_count(row, COLUMN_OPS, node_operations(status));
    fill_count(row, COLUMN_READ, status->read.count);
    fill_count(row, COLUMN_WRITE, status->write.count);
    fill_count(row, COLUMN_ADD, status->fetch_add.count);
    fill_count(row, COLUMN_CAS, status->compare_and_swap.count);
    fill_count(row, COLUMN_MULTI, status->multi.count);
    fill_count(row, COLUMN_TXN, status->transaction.count);
    fill_count(row, COLUMN_PREPARED, status->prepared);
    row[COLUMN_PREPARED].colour = status->in_doubt ? COLOUR_YELLOW : NULL;
    if (status->prepared) {
        char doubt[32] = "";
        if (status->in_doubt)
            snprintf(doubt, sizeof doubt, " (%" PRIu32 " in doubt)", status->in_doubt);
        snprintf(row[COLUMN_PREPARED].text, TABLE_CELL_BYTES, "%" PRIu32 "%s, %s", status->prepared, doubt,
                 units_format_duration(status->prepared_oldest_ms * 1000000, text));
    }
    fill_count(row, COLUMN_ERRORS, errors);
    row[COLUMN_ERRORS].colour = errors ? COLOUR_YELLOW : NULL;
    snprintf(row[COLUMN_TRIP].text, TABLE_CELL_BYTES, "%s", units_format_duration(status->round_trip_ns, text));
    snprintf(row[COLUMN_UPTIME].text, TABLE_CELL_BYTES, "%s", units_format_duration(status->uptime_ms * 1000000, text));
}

static void fill_copies(struct table_cell *cell, const struct asked *asked)
{
    char text[COPIES_TEXT_BYTES];
    snprintf(cell->text, TABLE_CELL_BYTES, "%s", copies_format_count(asked->copy, asked->state->status.segment_size, text));
    cell->colour = asked->copy->copies > 1 ? COLOUR_GREEN : COLOUR_YELLOW;
}

static void fill_journal(struct table_cell *cell, const struct asked *asked)
{
    bool is_whole = asked->state->journal.state == MCOMP_JOURNAL_STATE_WHOLE;
    /* The node has a journal that our configuration does not mention. Nodes do not report its mode, so the cell can only show that it is on. */
    bool is_on = asked->survey->config->journal.mode == CONFIG_JOURNAL_OFF && is_whole && !asked->copy->role;
    if (is_whole && asked->copy->copies == 2 && asked->state->disks.count < 2) { /* the backup has no complete journal */
        snprintf(cell->text, TABLE_CELL_BYTES, "-");
        cell->colour = COLOUR_YELLOW;
        return;
    }
    snprintf(cell->text, TABLE_CELL_BYTES, "%s",
             is_on ? "on" : journal_state_text(&asked->state->journal, asked->survey->config->journal.mode == CONFIG_JOURNAL_1S));
    cell->colour = is_whole && !asked->state->journal.text[0] ? COLOUR_GREEN : COLOUR_YELLOW;
}

/** Zeros that are none: the node does not tell this user what others do. */
static void hide_counts(struct table_cell *row)
{
    for (int column = COLUMN_CONNECTIONS; column <= COLUMN_ERRORS; column++)
        snprintf(row[column].text, TABLE_CELL_BYTES, "-");
}

static void print_people(const struct cli *cli, const struct asked *asked, uint32_t count)
{
    const struct mcomp_security **nodes = calloc(count, sizeof *nodes);
    for (uint32_t i = 0; nodes && i < count; i++)
        nodes[i] = &asked[i].state->security;
    if (nodes)
        connected_users_print(cli, &(struct connected_users){nodes, count});
    free(nodes);
}

static void print_summary(const struct mcomp *grid, const struct asked *asked, uint32_t count)
{
    uint64_t up = 0, connections = 0, total = 0;
    bool partial = false;
    char size[UNITS_TEXT_BYTES], ops[OUTPUT_COUNT_BYTES];
    for (uint32_t i = 0; i < count; i++) {
        if (!asked[i].state->has_responded)
            continue;
        up += asked[i].state->status.restore_state == MCOMP_RESTORE_STATE_NONE;
        connections += asked[i].state->status.connections;
        total += node_operations(&asked[i].state->status);
        partial |= asked[i].state->security.partial;
    }
    printf("grid %s: %" PRIu64 " of %" PRIu32 " nodes up, %s", mcomp_name(grid), up, count, units_format_bytes(count * mcomp_segment_size(grid), size));
    if (!partial)
        printf(", %" PRIu64 " connection%s, %s operation%s", connections, connections == 1 ? "" : "s", output_count(total, ops), total == 1 ? "" : "s");
    putchar('\n');
}

/** Nodes whose home processes do not serve them. */
static void print_seconds(const struct asked *asked, uint32_t count)
{
    const char *before = "served by the second process: node ";
    for (uint32_t i = 0; i < count; i++) {
        if (!asked[i].copy->second)
            continue;
        printf("%s%" PRIu32, before, asked[i].node);
        before = ", ";
    }
    if (before[0] == ',')
        putchar('\n');
}

/** Name the nodes of which that is true. */
static void print_nodes(struct mcomp *grid, const struct asked *asked, uint32_t count, const char *before, int (*is)(struct mcomp *grid, uint32_t node))
{
    for (uint32_t i = 0; i < count; i++) {
        if (!is(grid, asked[i].node))
            continue;
        printf("%s%" PRIu32, before, asked[i].node);
        before = ", ";
    }
    if (before[0] == ',')
        putchar('\n');
}

static void print_growth(const struct report *report)
{
    char text[GROWTH_TEXT_BYTES];
    for (uint32_t i = 0; i < report->pending_count; i++)
        printf("node %" PRIu32 " has not joined: %s\n", report->pending[i].node, report->pending[i].reason);
    for (uint32_t i = 0; i < report->count; i++)
        if (growth_format_migration(&report->asked[i].state->growth, report->asked[i].node, text))
            puts(text);
}

static bool print_table(const struct cli *cli, struct mcomp *grid, const struct report *report)
{
    const struct asked *asked = report->asked;
    const uint32_t count = report->count;
    bool copies = asked[0].survey->config->copies > 1, journal = asked[0].survey->config->journal.mode != CONFIG_JOURNAL_OFF;
    for (uint32_t i = 0; i < count; i++)
        journal |= asked[i].state->journal.state != MCOMP_JOURNAL_STATE_NONE;
    struct table_column shown[COLUMNS];
    memcpy(shown, columns, sizeof shown);
    const int journal_column = copies ? COLUMN_JOURNAL : COLUMN_COPIES;
    shown[journal_column] = columns[COLUMN_JOURNAL];
    struct table table = {.columns = shown, .column_count = (size_t)COLUMN_COPIES + copies + journal};
    for (uint32_t i = 0; i < count; i++) {
        struct table_cell *row = table_row(&table);
        if (!row)
            return cli_print_table(cli, &table, false);
        bool up = asked[i].state->has_responded;
        snprintf(row[COLUMN_NODE].text, TABLE_CELL_BYTES, "%" PRIu32, asked[i].node);
        bool serves = up && !asked[i].state->growth.is_joining && asked[i].state->status.restore_state == MCOMP_RESTORE_STATE_NONE;
        snprintf(row[COLUMN_STATE].text, TABLE_CELL_BYTES, "%s", state_name(&asked[i]));
        row[COLUMN_STATE].colour = serves ? COLOUR_GREEN : up ? COLOUR_YELLOW : COLOUR_RED;
        snprintf(row[COLUMN_ADDRESS].text, TABLE_CELL_BYTES, "%s", address_of(&asked[i]));
        if (up)
            fill_up(row, &asked[i].state->status);
        if (up && copies)
            fill_copies(&row[COLUMN_COPIES], &asked[i]);
        if (up && journal)
            fill_journal(&row[journal_column], &asked[i]);
        if (asked[i].state->security.partial)
            hide_counts(row);
    }
    (void)cli_print_table(cli, &table, true);
    if (report->is_whole_grid)
        print_summary(grid, asked, count);
    print_growth(report);
    if (report->is_whole_grid) {
        print_nodes(grid, asked, count, "on this machine, read directly from memory: node ", mcomp_node_is_local);
        print_nodes(grid, asked, count, "connected through a Unix socket: node ", mcomp_node_uses_unix);
        print_seconds(asked, count);
    }
    print_people(cli, asked, count);
    if (report->has_health)
        puts(OUTPUT_ESCAPED(report->view->sentence));
    return true;
}

/* ---- JSON ---- */

static json_t *count_json(const struct mcomp_operation_count *count)
{
    return json_pack("{s:o, s:o, s:o}", "count", output_json_number(count->count), "errors", output_json_number(count->errors), "bytes",
                     output_json_number(count->bytes));
}

static void set_number(json_t *object, const char *key, uint64_t value)
{
    json_object_set_new(object, key, output_json_number(value));
}

static void set_count(json_t *object, const char *key, uint32_t value)
{
    json_object_set_new(object, key, json_integer(value));
}

static const char *restore_name(enum mcomp_restore_state state)
{
    switch (state) {
    case MCOMP_RESTORE_STATE_NONE:
        return "none";
    case MCOMP_RESTORE_STATE_BEGUN:
        return "begun";
    case MCOMP_RESTORE_STATE_PART:
        return "part";
    case MCOMP_RESTORE_STATE_COMPLETE:
        return "complete";
    case MCOMP_RESTORE_STATE_LOST:
        return "lost";
    }
    return "unknown";
}

static void add_transactions(json_t *object, const struct mcomp_node_status *status)
{
    json_object_set_new(object, "transaction", count_json(&status->transaction));
    set_count(object, "sessions", status->sessions);
    set_count(object, "sessions_max", status->sessions_max);
    set_count(object, "prepared", status->prepared);
    set_count(object, "in_doubt", status->in_doubt);
    set_number(object, "prepared_oldest_ms", status->prepared_oldest_ms);
    set_number(object, "transactions_committed", status->transactions_committed);
    set_number(object, "transactions_aborted_busy", status->transactions_aborted_busy);
    set_number(object, "transactions_aborted_compare", status->transactions_aborted_compare);
    set_number(object, "transactions_aborted_frozen", status->transactions_aborted_frozen);
    set_number(object, "transactions_aborted_other", status->transactions_aborted_other);
    set_number(object, "transactions_resolved", status->transactions_resolved);
    set_number(object, "sessions_collected", status->sessions_collected);
}

static void add_status(json_t *object, const struct mcomp_node_status *status)
{
    json_object_set_new(object, "server", output_json_text(status->server));
    set_number(object, "round_trip_ns", status->round_trip_ns);
    set_number(object, "segment_size", status->segment_size);
    json_object_set_new(object, "segment_id", output_json_value(status->segment_id));
    set_number(object, "process_id", status->process_id);
    set_number(object, "uptime_ms", status->uptime_ms);
    set_number(object, "attach_count", status->attach_count);
    set_number(object, "writes_finished_at_start", status->writes_finished_at_start);
    set_count(object, "connections", status->connections);
    set_number(object, "connections_accepted", status->connections_accepted);
    set_number(object, "connections_refused", status->connections_refused);
    set_number(object, "connections_broken", status->connections_broken);
    set_number(object, "operations", node_operations(status));
    json_object_set_new(object, "read", count_json(&status->read));
    json_object_set_new(object, "write", count_json(&status->write));
    json_object_set_new(object, "fetch_add", count_json(&status->fetch_add));
    json_object_set_new(object, "compare_and_swap", count_json(&status->compare_and_swap));
    json_object_set_new(object, "multi", count_json(&status->multi));
    json_object_set_new(object, "other", count_json(&status->other));
    set_number(object, "jobs_handed_to_workers", status->jobs_handed_to_workers);
    set_count(object, "jobs_waiting", status->jobs_waiting);
    set_number(object, "bytes_in", status->bytes_in);
    set_number(object, "bytes_out", status->bytes_out);
    set_number(object, "buffered_in", status->buffered_in);
    set_number(object, "buffered_out", status->buffered_out);
    set_number(object, "oplog_lines", status->oplog_lines);
    set_number(object, "oplog_dropped", status->oplog_dropped);
    json_object_set_new(object, "restore_state", json_string(restore_name(status->restore_state)));
    json_object_set_new(object, "restore_id", output_json_value(status->restore_id));
    json_object_set_new(object, "restore_file", output_json_value(status->restore_file));
    set_count(object, "restore_round", status->restore_round);
    add_transactions(object, status);
}

static void add_recovery(json_t *object, const struct mcomp_recovery *recovery)
{
    set_number(object, "lost_ns", recovery->lost_ns);
    json_object_set_new(object, "recovery", output_json_text(recovery->doing));
    json_object_set_new(object, "state_problem", output_json_text(recovery->state_problem));
    json_object_set_new(object, "restore_in_progress", json_boolean(recovery->restoring));
}

static bool print_json(const struct cli *cli, struct mcomp *grid, const struct report *report)
{
    const struct asked *asked = report->asked;
    json_t *array = json_array();
    for (uint32_t i = 0; i < report->count; i++) {
        json_t *object = json_pack("{s:i, s:s, s:s}", "node", (int)asked[i].node, "address", address_of(&asked[i]), "state",
                                   state_name(&asked[i]));
        if (!object)
            break;
        if (asked[i].state->has_responded)
            add_status(object, &asked[i].state->status);
        else
            json_object_set_new(object, "error", cli_error_json(asked[i].error));
        json_object_set_new(object, "local", json_boolean(mcomp_node_is_local(grid, asked[i].node)));
        json_object_set_new(object, "unix_socket", json_boolean(mcomp_node_uses_unix(grid, asked[i].node)));
        copies_add_json(object, asked[i].copy);
        journal_state_add_json(object, &asked[i].state->journal);
        journal_state_add_disks_json(object, &asked[i].state->disks);
        growth_add_json(object, &asked[i].state->growth);
        process_survey_add_json(&report->view->survey, asked[i].node, object);
        if (asked[i].has_recovery)
            add_recovery(object, &asked[i].recovery);
        if (asked[i].state->has_responded)
            connected_users_add_json(object, &asked[i].state->security);
        if (asked[i].snapshot)
            json_object_set(object, "snapshot", asked[i].snapshot);
        json_array_append_new(array, object);
    }
    for (const struct pending_node *pending = report->pending; pending && pending < report->pending + report->pending_count; pending++)
        json_array_append_new(array, json_pack("{s:i, s:s, s:s, s:o}", "node", (int)pending->node, "address", pending->address, "state", "joining", "join_text",
                                               output_json_text(pending->reason)));
    return cli_json_done(cli, output_json(array)) == CLI_DONE;
}

/* ---- the command ---- */

/** Prints why a node refuses requests. Its recovery report is newer than its status, so the two may disagree. */
static void print_refusal(const struct cli *cli, const struct asked *asked)
{
    char when[CLOCK_TEXT_BYTES];
    const struct mcomp_recovery *recovery = &asked->recovery;
    const enum mcomp_restore_state state = asked->has_recovery ? recovery->restore_state : asked->state->status.restore_state;
    const bool has_no_restore = asked->has_recovery && !recovery->restoring;
    if (state == MCOMP_RESTORE_STATE_NONE)
        cli_message(cli, "node %" PRIu32 " refused requests when this command started, and serves them now", asked->node);
    else if (has_no_restore && recovery->lost_ns)
        cli_message(cli, "node %" PRIu32 " lost its memory (found at %s) and refuses requests; %s", asked->node, clock_format_utc(recovery->lost_ns, when),
                    recovery->doing[0] ? recovery->doing : "see 'mcomp recover'");
    else if (state == MCOMP_RESTORE_STATE_LOST)
        cli_message(cli, "node %" PRIu32 " lost its memory and refuses requests; see 'mcomp recover'", asked->node);
    else if (has_no_restore)
        cli_message(cli, "node %" PRIu32 " refuses requests because the restore of a snapshot was interrupted: run 'mcomp snapshot restore' again, with the "
                    "same file%s", asked->node, state == MCOMP_RESTORE_STATE_COMPLETE ? ", which finishes it" : "");
    else
        cli_message(cli, "node %" PRIu32 " refuses requests until the restore of a snapshot completes%s", asked->node,
                    state == MCOMP_RESTORE_STATE_COMPLETE ? "; its own part is complete" : "");
}

static void tell_trouble(const struct cli *cli, const struct asked *asked)
{
    if (asked->state->growth.is_joining)
        cli_message(cli, "node %" PRIu32 " has not joined: %s", asked->node, asked->state->growth.join_text);
    else if (asked->state->has_responded)
        print_refusal(cli, asked);
    else
        cli_message(cli, "%s", asked->error->text);
}

static const char *journal_trouble(const struct mcomp_journal *journal)
{
    return journal->state == MCOMP_JOURNAL_STATE_FAILS   ? "takes no changes"
           : journal->state == MCOMP_JOURNAL_STATE_WHOLE ? "is late, and clients wait for it"
                                                         : "does not protect it yet";
}

/** Say what is wrong with each node that is not up. Unreachable outweighs all else. */
static enum cli_exit judge(const struct cli *cli, const struct asked *asked, uint32_t count)
{
    enum cli_exit code = CLI_DONE;
    for (uint32_t i = 0; i < count; i++) {
        if (asked[i].has_recovery && asked[i].recovery.state_problem[0])
            cli_message(cli, "node %" PRIu32 " would not notice a loss of its memory after a reboot: %s", asked[i].node, asked[i].recovery.state_problem);
        if (strcmp(state_name(&asked[i]), "up") == 0) {
            if (asked[i].copy->copies == 1)
                cli_message(cli, "node %" PRIu32 " has only one copy of its data: %s", asked[i].node, asked[i].copy->text);
            if (asked[i].copy->copies == 2 && asked[i].state->disks.text[0] && !asked[i].state->journal.text[0])
                cli_message(cli, "node %" PRIu32 " has its data on one disk only: %s", asked[i].node, asked[i].state->disks.text);
            if (asked[i].state->journal.text[0])
                cli_message(cli, "the journal of node %" PRIu32 " %s: %s", asked[i].node, journal_trouble(&asked[i].state->journal),
                            asked[i].state->journal.text);
            continue;
        }
        tell_trouble(cli, &asked[i]);
        if (strcmp(state_name(&asked[i]), "unreachable") == 0)
            code = CLI_UNREACHABLE;
        else if (code == CLI_DONE)
            code = CLI_FAILED;
    }
    return code;
}

/** Shows one node, or all if `node` is MCOMP_NO_NODE. */
static enum cli_exit show_status(const struct cli *cli, struct report *report, uint32_t node)
{
    const struct process_survey *survey = &report->view->survey;
    struct findings findings = {.config = survey->config};
    query_grid(cli, report, node);
    enum cli_exit code = judge(cli, report->asked, report->count);
    process_survey_check_council(survey, &findings); /* With --node, the survey has no nodes for these checks. */
    (void)process_survey_check_certificates(survey, &findings);
    findings_warn(&findings, cli);
    bool printed = cli->json ? print_json(cli, survey->grid, report) : print_table(cli, survey->grid, report);
    for (uint32_t i = 0; i < report->count; i++)
        json_decref(report->asked[i].snapshot);
    return code == CLI_DONE && !printed ? CLI_FAILED : code;
}

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct status_settings *settings = opaque;
    struct config config;
    uint32_t node = MCOMP_NO_NODE;
    if (snapshot_configure(cli, &config) != MCOMP_OK)
        return CLI_FAILED;
    if (cli->connect && (cli->json || !settings->node))
        (void)!discover_snapd_addresses(grid, &config, NULL);
    /* "self" stands for all nodes of a local grid, so that the health check of the container image also works for `mcomp dev`. */
    bool is_single = settings->node && !(cli->is_default_grid && strcmp(settings->node, "self") == 0);
    enum cli_exit code = is_single ? grid_nodes_pick(cli, grid, &config, settings->node, &node) : CLI_DONE;
    struct report report = {.asked = calloc(GRID_NODES_MAX, sizeof *report.asked), .view = grid_view_open(cli, grid, &config)};
    if (code == CLI_DONE)
        code = report.asked && report.view ? show_status(cli, &report, node) : cli_quit(cli, CLI_FAILED, "out of memory");
    free(report.asked);
    free(report.pending);
    grid_view_close(report.view);
    config_free(&config);
    return code;
}

const struct command command_status = {
    .name = "status",
    .timeout_ms = 2000,
    .summary = "show the state of all nodes",
    .description = "Ask all nodes for their state and print a table: state, address, segment size,\n"
                   "connections, operations since the server started (in total and by kind), round\n"
                   "trip and uptime. A narrow terminal shows fewer columns. Also show which nodes\n"
                   "are on this machine, where programs can read their memory directly, and, on a\n"
                   "grid with a section security, which users are connected.\n"
                   "States: up; restoring (a restore of a snapshot is in progress or was\n"
                   "interrupted); lost (its memory is gone: see 'mcomp recover'); unreachable;\n"
                   "mismatch (its configuration differs from this one); joining; failed.\n"
                   "Lines below the table show migrations, and why an added node has not joined.\n"
                   "The last says whether the grid is healthy, and whether it can lose a machine.\n"
                   "With --json, also show what each node's snapshot process reports. With --node,\n"
                   "report on that node alone, for use as a health check.\n"
                   "Exits 4 if a node is unreachable, 1 if one is not up for another reason; the\n"
                   "others are still shown.",
    .examples = "  mcomp status\n"
                "  mcomp status --timeout 500ms\n"
                "  mcomp status --node self\n"
                "  mcomp status --json | jq '.[] | select(.state != \"up\")'",
    .options = ARG_TABLE(options),
    .settings_bytes = sizeof(struct status_settings),
    .run_on_grid = run,
    .sessions = STATUS_SESSIONS,
};
