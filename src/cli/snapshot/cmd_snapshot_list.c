/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp snapshot list: the files that the nodes have, or those of a folder. */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/snapshot/snapshot.h"
#include "snapclient/ask_all_nodes.h"
#include "snapclient/listing.h"
#include "storage/snapshot/file.h"

#define OTHERS_NS 2000000000u /* for nodes that do not lead: one that is down must not keep the list waiting */

struct list_settings {
    const char *directory, *grid;
};

static const struct arg_spec options[] = {
    {.name = "directory", .kind = ARG_FOLDER, .value = "DIR", .offset = offsetof(struct list_settings, directory),
     .help = "list the files in this folder instead"},
    {.name = "grid", .kind = ARG_TEXT, .value = "NAME", .offset = offsetof(struct list_settings, grid),
     .help = "with --directory: only files of this grid; default:\n"
             "the one in the configuration"},
};

/** One file, from either source. Texts are borrowed. */
struct listed {
    const char *name, *problem; /* problem: "" when sound */
    const char *base;           /* name of a differential's base; otherwise "" */
    uint64_t differential_bytes; /* size of a differential on disk; `bytes` is that of the merged file */
    uint64_t bytes, cut_utc_ns, grid_bytes, pause_ns;
    uint32_t round;
    bool is_abandoned;
    bool is_missing; /* only its label is left */
    char **label;
    size_t labels;
    json_t *header; /* owned; NULL: damaged, or not asked for */
    const uint32_t *node; /* of those that have it, ascending; NULL: it is from a folder */
    size_t nodes;
    uint32_t machines; /* fewer than `nodes` if some are on one machine */
};

/* ---- what is printed ---- */

enum { COLUMN_ROUND, COLUMN_TIME, COLUMN_SIZE, COLUMN_ARRAY, COLUMN_PAUSE, COLUMN_NODES, COLUMN_FILE, COLUMN_PROBLEM, COLUMNS };

static const struct table_column columns[COLUMNS] = {
    [COLUMN_ROUND] = {"ROUND", true, 0}, [COLUMN_TIME] = {"CUT", false, 0},   [COLUMN_SIZE] = {"SIZE", true, 1},       [COLUMN_ARRAY] = {"ARRAY", true, 3},
    [COLUMN_PAUSE] = {"PAUSE", true, 2}, [COLUMN_NODES] = {"NODES", false, 0}, [COLUMN_FILE] = {"FILE", false, 0}, [COLUMN_PROBLEM] = {"PROBLEM", false, 0},
};

/** "0-2, 7", or "0, 3 (1 machine)" */
static void print_nodes(char text[TABLE_CELL_BYTES], const struct listed *file)
{
    size_t used = 0;
    text[0] = 0;
    for (size_t i = 0, end; i < file->nodes && used < TABLE_CELL_BYTES; i = end) {
        const char *comma = i ? ", " : "";
        for (end = i + 1; end < file->nodes && file->node[end] == file->node[end - 1] + 1;)
            end++;
        int n = end - i > 2 ? snprintf(text + used, TABLE_CELL_BYTES - used, "%s%" PRIu32 "-%" PRIu32, comma, file->node[i], file->node[end - 1])
                            : snprintf(text + used, TABLE_CELL_BYTES - used, "%s%" PRIu32, comma, file->node[i]);
        end = end - i > 2 ? end : i + 1;
        used += (size_t)n;
    }
    if (file->machines < file->nodes && used < TABLE_CELL_BYTES)
        snprintf(text + used, TABLE_CELL_BYTES - used, " (%" PRIu32 " %s)", file->machines, file->machines == 1 ? "machine" : "machines");
}

static bool fill_row(struct table *table, const struct listed *file)
{
    char text[SNAPSHOT_TIME_BYTES];
    struct table_cell *row = table_row(table);
    if (!row)
        return false;
    bool sound = !file->problem[0];
    if (file->round)
        snprintf(row[COLUMN_ROUND].text, TABLE_CELL_BYTES, "%08" PRIx32, file->round);
    if (file->cut_utc_ns)
        snprintf(row[COLUMN_TIME].text, TABLE_CELL_BYTES, "%s", snapshot_format_time(file->cut_utc_ns, text));
    if (!file->is_missing)
        snprintf(row[COLUMN_SIZE].text, TABLE_CELL_BYTES, "%s%s", file->base[0] ? "+" : "",
                 units_format_bytes(file->base[0] ? file->differential_bytes : file->bytes, text));
    if (sound) {
        snprintf(row[COLUMN_ARRAY].text, TABLE_CELL_BYTES, "%s", units_format_bytes(file->grid_bytes, text));
        snprintf(row[COLUMN_PAUSE].text, TABLE_CELL_BYTES, "%s", units_format_duration(file->pause_ns, text));
    }
    struct table_cell *cell = &row[COLUMN_NODES]; /* from here on columns may be left out */
    if (file->node)
        print_nodes((cell++)->text, file);
    snprintf((cell++)->text, TABLE_CELL_BYTES, "%s", file->name);
    if (!sound) {
        snprintf(cell->text, TABLE_CELL_BYTES, file->is_missing ? "missing" : "damaged");
        cell->colour = COLOUR_RED;
    } else if (file->is_abandoned) {
        snprintf(cell->text, TABLE_CELL_BYTES, "abandoned");
    }
    return true;
}

/** The table, and below it what is wrong with files, in full. */
static enum cli_exit print_table(const struct cli *cli, const struct listed *files, size_t count)
{
    bool filled = true, all_sound = true, has_differentials = false, has_abandoned = false, with_nodes = count > 0 && files[0].node;
    struct table_column shown[COLUMNS];
    memcpy(shown, columns, sizeof shown);
    if (!with_nodes)
        memmove(&shown[COLUMN_NODES], &columns[COLUMN_FILE], (COLUMNS - COLUMN_FILE) * sizeof *shown);
    for (size_t i = 0; i < count; i++)
        all_sound &= !files[i].problem[0] && !files[i].is_abandoned;
    struct table table = {.columns = shown, .column_count = (size_t)COLUMNS - all_sound - !with_nodes};
    for (size_t i = 0; i < count && filled; i++)
        filled = fill_row(&table, &files[i]);
    if (!cli_print_table(cli, &table, filled))
        return CLI_FAILED;
    for (size_t i = 0; i < count; i++) {
        bool is_repeated = false; /* differentials share the problem of their base */
        for (size_t older = i + 1; files[i].problem[0] && files[i].base[0] && older < count && !is_repeated; older++)
            is_repeated = strcmp(files[i].problem, files[older].problem) == 0;
        if (files[i].problem[0] && !is_repeated)
            printf("%s: %s\n", OUTPUT_ESCAPED(files[i].name), OUTPUT_ESCAPED(files[i].problem));
        /* Copies with a damaged header have rows of their own. */
        bool is_listed = i > 0 && files[i - 1].labels > 0 && strcmp(files[i - 1].name, files[i].name) == 0;
        for (size_t j = 0; !is_listed && j < files[i].labels; j++)
            printf("label %s is %s\n", OUTPUT_ESCAPED(files[i].label[j]), OUTPUT_ESCAPED(files[i].name));
        has_differentials |= files[i].base[0] != 0;
        has_abandoned |= files[i].is_abandoned;
    }
    if (has_abandoned)
        puts("abandoned: a restore or reset has since replaced this data, so recoveries skip the file");
    if (has_differentials)
        puts("+: stored as the changes since a full file; 'mcomp snapshot fetch' gives a complete file");
    return CLI_DONE;
}

static enum cli_exit print_json(const struct cli *cli, struct listed *files, size_t count)
{
    json_t *array = json_array();
    for (size_t i = 0; i < count; i++) {
        json_t *header = files[i].header ? files[i].header : json_null();
        files[i].header = NULL;
        json_t *file = json_pack("{s:o, s:o, s:o, s:b, s:o, s:o}", "file", output_json_text(files[i].name), "bytes",
                                               output_json_number(files[i].bytes), "round", files[i].round ? json_integer(files[i].round) : json_null(),
                                               "sound", !files[i].problem[0], "problem", output_json_text(files[i].problem), "header", header);
        if (files[i].base[0]) {
            json_object_set_new(file, "base", output_json_text(files[i].base));
            json_object_set_new(file, "differential_bytes", output_json_number(files[i].differential_bytes));
        }
        if (files[i].is_abandoned)
            json_object_set_new(file, "abandoned", json_true());
        if (files[i].is_missing)
            json_object_set_new(file, "missing", json_true());
        if (files[i].labels > 0)
            json_object_set_new(file, "labels", json_array());
        for (size_t j = 0; j < files[i].labels; j++)
            json_array_append_new(json_object_get(file, "labels"), output_json_text(files[i].label[j]));
        json_t *nodes = files[i].node ? json_array() : NULL;
        for (size_t j = 0; nodes && j < files[i].nodes; j++)
            json_array_append_new(nodes, json_integer(files[i].node[j]));
        if (nodes) {
            json_object_set_new(file, "nodes", nodes);
            json_object_set_new(file, "machines", json_integer(files[i].machines));
        }
        json_array_append_new(array, file);
    }
    return cli_json_done(cli, output_json(array));
}

static enum cli_exit print_files(const struct cli *cli, struct listed *files, size_t count)
{
    enum cli_exit code = cli->json ? print_json(cli, files, count) : print_table(cli, files, count);
    for (size_t i = 0; i < count; i++)
        json_decref(files[i].header);
    return code;
}

/* ---- from a folder ---- */

static json_t *entry_json(const struct snapshot_entry *entry, const char *grid)
{
    return json_pack("{s:o, s:i, s:o, s:o, s:o, s:o, s:o}", "grid", output_json_text(grid), "nodes", (int)entry->nodes, "segment_size",
                     output_json_number(entry->segment_size), "cut_utc_ns", output_json_number(entry->cut_utc_ns), "longest_pause_ns",
                     output_json_number(entry->longest_pause_ns), "duration_ns", output_json_number(entry->duration_ns), "pages_stored",
                     output_json_number(entry->pages_stored));
}

static enum cli_exit list_folder(const struct cli *cli, const char *directory, const char *grid)
{
    struct snapshot_entry *entries = NULL;
    size_t count = 0;
    struct err err;
    if (access(directory, X_OK) != 0) {
        /* To the writer of snapshots a missing folder is an empty one; who names a folder wants to know. */
        (void)err_sys(&err, errno, "%s", directory);
        return cli_fail_err(cli, &err);
    }
    if (snapshot_list(directory, grid, &entries, &count, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    struct listed *files = calloc(count + 1, sizeof *files);
    enum cli_exit code = CLI_FAILED;
    for (size_t i = 0; files && i < count; i++) {
        const struct snapshot_entry *entry = &entries[i];
        files[i] = (struct listed){.name = entry->name, .problem = entry->problem, .cut_utc_ns = entry->cut_utc_ns,
                                   .grid_bytes = entry->segment_size * entry->nodes, .pause_ns = entry->longest_pause_ns, .round = entry->round,
                                   .base = entry->base, .bytes = entry->sound ? entry->merged_bytes : entry->bytes, .differential_bytes = entry->bytes};
        if (snapshot_entry_is_intact(entry) && cli->json)
            files[i].header = entry_json(entry, grid);
    }
    if (files)
        code = print_files(cli, files, count);
    else
        cli_message(cli, "out of memory");
    free(files);
    free(entries);
    return code;
}

/* ---- from the nodes ---- */

static struct listed describe(const ListedFile *file, bool json)
{
    const Mcomp__Snapshot__V1__Header *header = file->header;
    struct listed listed = {.name = file->name, .problem = file->problem, .base = file->base_name, .bytes = file->bytes,
                            .differential_bytes = file->differential_bytes};
    if (!header) {
        listed.problem = file->problem[0] ? file->problem : "damaged";
        return listed;
    }
    listed.cut_utc_ns = header->cut_utc_ns;
    listed.grid_bytes = header->segment_size * header->nodes;
    listed.pause_ns = header->longest_pause_ns;
    listed.round = header->round;
    listed.header = json ? snapshot_header_json(header) : NULL;
    return listed;
}

/** Returns the time, not before `start_ns`, since which no node's journal lacks a moment. Returns 0 if that is unknown. */
static uint64_t find_unbroken_start(const struct node_query *asked, uint32_t nodes, uint64_t start_ns)
{
    for (uint32_t i = 0; nodes > 1 && i < nodes; i++) {
        const Mcomp__Snapshot__V1__ListResult *list = asked[i].response ? asked[i].response->list : NULL;
        if (!list || !list->unbroken_since_ns)
            return 0;
        start_ns = list->unbroken_since_ns > start_ns ? list->unbroken_since_ns : start_ns;
    }
    return start_ns;
}

/** From when on each moment can be shown. */
static void print_past(struct node_query *asked, const struct config *config)
{
    char since[CLOCK_TEXT_BYTES];
    uint64_t since_ns = query_history_start(asked, config, OTHERS_NS);
    if (since_ns == 0)
        return;
    uint64_t unbroken_ns = find_unbroken_start(asked, config_node_count(config), since_ns);
    if (unbroken_ns)
        printf("each moment since %s is there, too: write @TIME in place of a file, as in @16:44:10 or @-5min\n",
               clock_format_utc(unbroken_ns + 999999999u, since));
    if (unbroken_ns != since_ns)
        printf("@TIME reaches back to %s, but may lack the moments in which a process was down or too busy\n",
               clock_format_utc(since_ns + 999999999u, since));
}

static void print_verified(const struct node_query *asked, uint32_t nodes)
{
    char when[CLOCK_TEXT_BYTES];
    for (uint32_t i = 0; i < nodes; i++) {
        const Mcomp__Snapshot__V1__Verification *verified = asked[i].response ? asked[i].response->list->verified : NULL;
        if (verified)
            printf("node %" PRIu32 " last verified %s at %s\n", i, OUTPUT_ESCAPED(verified->file), clock_format_utc(verified->utc_ns, when));
    }
}

/** One line for each file, with all nodes that have it. */
static enum cli_exit print_answers(const struct cli *cli, struct node_query *asked, const struct config *config)
{
    uint32_t nodes = config_node_count(config);
    size_t total = 0, count = 0, lost_count = 0;
    struct file_copy *found = listing_merge_processes(asked, config, &total);
    struct lost_label *lost = listing_find_lost_labels(asked, 2 * nodes, &lost_count);
    struct listed *files = calloc(total + lost_count + 1, sizeof *files);
    uint32_t *node = calloc(total + 1, sizeof *node);
    enum cli_exit code = CLI_FAILED;
    if (found && lost && files && node) {
        for (size_t i = 0; i < total; i++) {
            const ListedFile *file = found[i].file;
            node[i] = found[i].node;
            if (i == 0 || strcmp(found[i - 1].file->name, file->name) != 0 || !file->header) {
                files[count] = describe(file, cli->json);
                files[count++].node = &node[i];
            }
            if (file->n_label > files[count - 1].labels) {
                files[count - 1].label = file->label;
                files[count - 1].labels = file->n_label;
            }
            files[count - 1].nodes++;
            files[count - 1].is_abandoned |= file->abandoned;
        }
        for (size_t i = 0; i < count; i++)
            files[i].machines = listing_count_machines(config, files[i].node, files[i].nodes);
        for (size_t i = 0; i < lost_count; i++)
            if (!lost[i].is_damaged)
                files[count++] = (struct listed){.name = lost[i].file, .problem = LISTING_LOST_TEXT, .base = "", .is_missing = true, .node = node,
                                                 .label = &lost[i].label, .labels = 1};
        code = print_files(cli, files, count);
    } else {
        cli_message(cli, "out of memory");
    }
    free(node);
    free(files);
    free(found);
    free(lost);
    if (code == CLI_DONE && !cli->json) {
        print_verified(asked, nodes);
        print_past(asked, config);
    }
    for (uint32_t i = 0; i < 2 * nodes; i++)
        if (asked[i].response && asked[i].response->list->label_problem[0])
            cli_message(cli, "warning: node %" PRIu32 " cannot read its labels: %s", i % nodes, asked[i].response->list->label_problem);
    for (uint32_t i = 0; i < nodes && !cli->json; i++)
        if (!asked[i].response)
            cli_message(cli, "files that only node %" PRIu32 " has are missing: %s", i, asked[i].err.text);
    return code;
}

static enum cli_exit ask_grid(const struct cli *cli, const struct config *config)
{
    uint64_t timeout_ns = snapshot_timeout_ns(cli);
    Mcomp__Snapshot__V1__List list = MCOMP__SNAPSHOT__V1__LIST__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST, &list);
    struct exchange exchange = {0};
    exchange_response *response = NULL;
    struct err err;
    enum mcomp_status status = exchange_open_leader(&exchange, config, NULL, timeout_ns, &response, &err);
    if (status != MCOMP_OK)
        return cli_fail_err(cli, &err);
    mcomp__snapshot__v1__response__free_unpacked(response, NULL);
    uint32_t nodes = config_node_count(config);
    struct node_query *asked = calloc((size_t)2 * nodes, sizeof *asked);
    if (!asked) {
        exchange_close(&exchange);
        return cli_quit(cli, CLI_FAILED, "out of memory");
    }
    struct node_query *leader = &asked[exchange.node];
    leader->exchange = exchange;
    status = exchange_ask(&leader->exchange, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST, exchange_deadline(timeout_ns), &leader->response, &err);
    if (status == MCOMP_OK) {
        uint64_t others_ns = timeout_ns > 0 && timeout_ns < OTHERS_NS ? timeout_ns : OTHERS_NS;
        query_all_nodes(asked, config, NULL, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST, others_ns);
        query_other_processes(asked, asked + nodes, config, NULL, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST, others_ns);
    }
    enum cli_exit code = status == MCOMP_OK ? print_answers(cli, asked, config) : cli_fail_err(cli, &err);
    node_query_close(asked, 2 * nodes);
    free(asked);
    return code;
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct list_settings *settings = opaque;
    struct config config;
    if (settings->grid && !settings->directory)
        return cli_quit(cli, CLI_USAGE, "--grid needs --directory: the nodes always list the files of their own grid");
    if (settings->grid)
        return list_folder(cli, settings->directory, settings->grid);
    enum cli_exit code = snapshot_configure_snapd(cli, &config);
    if (code != CLI_DONE)
        return code;
    code = settings->directory ? list_folder(cli, settings->directory, config.grid) : ask_grid(cli, &config);
    config_free(&config);
    return code;
}

const struct command command_snapshot_list = {
    .name = "snapshot list",
    .without_grid = true,
    .summary = "list the snapshot files",
    .description = "List the snapshot files of all nodes, or those in a folder, newest first: round,\n"
                   "time, size of the file and of the grid, the longest pause of writers, and which\n"
                   "nodes have the file. A size with + is that of a differential. Labels and the\n"
                   "problems of damaged files follow. The nodes verify their newest and labeled\n"
                   "files regularly; of the others, only the beginning and end are checked: see\n"
                   "'snapshot verify'. A labeled file that no node has is listed last, as missing.\n"
                   "Exits 4 if no leading snapshot process can be reached.",
    .examples = "  mcomp snapshot list\n"
                "  mcomp snapshot list --directory backup --grid demo\n"
                "  mcomp --json snapshot list | jq -r '.[0].file'",
    .options = ARG_TABLE(options),
    .settings_bytes = sizeof(struct list_settings),
    .run = run,
};
