/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp array show and table show: print a summary, or some elements. */
#include <stdlib.h>
#include <string.h>

#include "base/name.h"
#include "base/units.h"
#include "cli/array/print.h"
#include "cli/array/summary.h"
#include "cli/commands.h"
#include "cli/name_argument.h"
#include "cli/output/output.h"
#include "cli/snapshot/snapshot_argument.h"
#include "core/regions/format.h"

#define LABEL "%-12s"

struct show_settings {
    const char *selection, *snapshot;
};

static const struct arg_spec options[] = {
    {.name = "snapshot",
     .letter = 's',
     .kind = ARG_FILE,
     .value = "FILE",
     .offset = offsetof(struct show_settings, snapshot),
     .help = SNAPSHOT_ARGUMENT_HELP},
};

static const struct arg_spec operands[] = {
    {.name = "NAME[INDEX]",
     .kind = ARG_TEXT,
     .offset = offsetof(struct show_settings, selection),
     .help = "name of the array, with an optional index as in NumPy"},
};

static const struct arg_spec table_operands[] = {
    {.name = "NAME[INDEX]",
     .kind = ARG_TEXT,
     .offset = offsetof(struct show_settings, selection),
     .help = "name of the table, with an optional id and columns"},
};

/** What to show. */
struct show_request {
    const char *region; /* its stored name */
    const char *index;  /* "" for the summary */
    bool is_table;
    bool is_chained; /* the index follows a bracket, as in NAME[1][2] */
};

/* ---- the summary ---- */

/** Prints an id as an index has it. */
static void print_id(const struct array *array, const json_t *id)
{
    char *quoted = array->table->format.id_type == TABLE_TEXT ? json_dumps(id, JSON_ENCODE_ANY) : NULL;
    const char *text = quoted ? quoted : json_string_value(id);
    if (text)
        (void)output_put_escaped(stdout, text, strlen(text), OUTPUT_LINES);
    free(quoted);
}

/** Prints the items from `first` on. */
static void print_numbers(const json_t *list, size_t first)
{
    for (size_t i = first; i < json_array_size(list); i++)
        printf("%s%" JSON_INTEGER_FORMAT, i ? ", " : "", json_integer_value(json_array_get(list, i)));
}

static void print_text(const char *label, const json_t *text, const char *remark)
{
    if (!json_is_string(text))
        return;
    printf(LABEL, label);
    (void)output_put_escaped(stdout, json_string_value(text), json_string_length(text), OUTPUT_LINES);
    puts(remark);
}

static void print_shape(const json_t *shape)
{
    printf(LABEL "(", "shape");
    print_numbers(shape, 0);
    puts(json_array_size(shape) == 1 ? ",)" : ")");
}

/** Prints a count and the first index, if the field has them. Returns the count. */
static json_int_t print_tally(const struct array *array, const char *label, const json_t *tally)
{
    const json_int_t count = json_integer_value(json_object_get(tally, "count"));
    if (!tally)
        return 0;
    printf(LABEL "%" JSON_INTEGER_FORMAT "%s", label, count, count ? ", the first at [" : "");
    if (count && array->table)
        print_id(array, json_array_get(json_object_get(tally, "first"), 0));
    print_numbers(json_object_get(tally, "first"), array->table != NULL);
    puts(count ? "]" : "");
    return count;
}

static void print_field(const struct array *array, const json_t *json, const struct element_type *type)
{
    const bool is_time = type->kind == 'm' || type->kind == 'M';
    json_int_t special = print_tally(array, is_time ? "NaTs" : "NaNs", json_object_get(json, "nans"));
    special += print_tally(array, "infinities", json_object_get(json, "infinities"));
    (void)print_tally(array, "zeros", json_object_get(json, "zeros"));
    (void)print_tally(array, "zero rows", json_object_get(json, "zero_rows"));
    const char *remark = special ? " (of the finite values)" : "";
    if (type->kind == 'c')
        remark = special ? " (of the finite absolute values)" : " (of the absolute values)";
    print_text("minimum", json_object_get(json, "minimum"), remark);
    print_text("maximum", json_object_get(json, "maximum"), remark);
    print_text("mean", json_object_get(json, "mean"), remark);
}

static void print_summary(const struct array *array, const json_t *json)
{
    char size[OUTPUT_BYTES_BYTES];
    print_text("name", json_object_get(json, "name"), "");
    print_text("type", json_object_get(json, "type"), "");
    print_text("ids", json_object_get(json, "ids"), "");
    print_shape(json_object_get(json, "shape"));
    printf(LABEL "%s\n" LABEL, "size",
           output_bytes((uint64_t)json_integer_value(json_object_get(json, "length")), size), "nodes");
    print_numbers(json_object_get(json, "nodes"), 0);
    putchar('\n');
    for (size_t i = 0; i < array->fields; i++) {
        const json_t *field = json_array_get(json_object_get(json, "fields"), i);
        if (array->record_text) {
            putchar('\n');
            print_text("field", json_object_get(field, "field"), "");
            print_text("type", json_object_get(field, "type"), "");
            print_shape(json_object_get(field, "shape"));
        }
        print_field(array, field, &array->field[i].type);
    }
}

static enum mcomp_status show_summary(const struct cli *cli, struct array *array, json_t **json, struct err *err)
{
    const enum mcomp_status status = array_summarize(array, SUMMARY_NO_PICTURE, json, err);
    if (status == MCOMP_OK && !cli->json)
        print_summary(array, *json);
    return status;
}

/* ---- elements ---- */

/** Prints the ids of the rows that selection_print() shows for a range of ids. */
static void print_row_ids(const struct array *array, const struct selection *selection)
{
    const uint64_t hidden = selection->shape[0] - selection->shown[0];
    fputs("ids [", stdout);
    for (uint64_t i = 0; i < selection->shown[0]; i++) {
        json_t *id =
            table_rows_id_json(array->table, selection->rows.start + i + (i < SELECTION_EDGE_ITEMS ? 0 : hidden));
        fputs(hidden && i == SELECTION_EDGE_ITEMS ? " ... " : i ? " " : "", stdout);
        print_id(array, id);
        json_decref(id);
    }
    puts("]");
}

static json_t *list_row_ids(const struct array *array, const struct selection *selection)
{
    json_t *ids = json_array();
    for (uint64_t i = 0; i < selection->rows.count; i++)
        json_array_append_new(ids, table_rows_id_json(array->table, selection->rows.start + i));
    return ids;
}

static enum mcomp_status show_elements(const struct cli *cli, struct array *array, const char *index, json_t **json,
                                       struct err *err)
{
    struct selection selection;
    enum mcomp_status status = selection_read(array, index, !cli->json, &selection, err);
    if (status == MCOMP_OK && !cli->json && array->table && !selection.rows.is_integer)
        print_row_ids(array, &selection);
    if (status == MCOMP_OK && cli->json) {
        json_t *shape = json_array(), *about = array_describe(array);
        for (uint32_t axis = 0; axis < selection.dimensions; axis++)
            json_array_append_new(shape, json_integer((json_int_t)selection.shape[axis]));
        *json =
            json_pack("{s:O, s:O, s:o, s:o}", "name", json_object_get(about, "name"), "type",
                      json_object_get(about, "type"), "shape", shape, "elements", selection_json(array, &selection));
        json_decref(about);
        if (array->table)
            json_object_set_new(*json, "row_ids", list_row_ids(array, &selection));
    } else if (status == MCOMP_OK && !selection_print(stdout, array, &selection)) {
        status = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    }
    free(selection.data);
    return status;
}

/* ---- the command ---- */

/** Replaces the integers in a document, except the nodes' numbers, with output_json_number(). Returns a new reference.
 */
static json_t *widen_numbers(json_t *json)
{
    const char *name;
    json_t *member;
    size_t i;
    if (json_is_integer(json))
        return output_json_number((uint64_t)json_integer_value(json));
    json_array_foreach (json, i, member)
        json_array_set_new(json, i, widen_numbers(member));
    json_object_foreach (json, name, member)
        if (strcmp(name, "nodes") != 0)
            json_object_set_new(json, name, widen_numbers(member));
    return json_incref(json);
}

static enum mcomp_status open_array(const struct cli *cli, struct array *array, struct mcomp *grid,
                                    struct snapshot_reader *reader, const char *name, struct err *err)
{
    return reader ? array_open_in_snapshot(array, reader, name, err)
                  : array_open(array, grid, name, cli_timeout_ms(cli), err);
}

/** Adds advice to the error for a name that was not found, if it is a table's or looks like a chained index. */
static void explain_missing(const struct cli *cli, struct mcomp *grid, struct snapshot_reader *reader,
                            const struct show_request *request, struct err *err)
{
    char name[sizeof REGION_DICT_PREFIX + MCOMP_REGION_NAME_BYTES];
    struct array array;
    struct err cause;
    if (request->is_chained) {
        err_append(err, "; for several axes, write [1, 2] instead of [1][2]");
    } else if (!request->is_table) {
        snprintf(name, sizeof name, REGION_DICT_PREFIX "%s", request->region);
        if (open_array(cli, &array, grid, reader, name, &cause) == MCOMP_FAILED_PRECONDITION)
            *err = cause;
        array_close(&array);
    }
}

/** Shows an array or table in `reader`, or else in `grid`. Sets *json for --json. */
static enum mcomp_status show(const struct cli *cli, struct mcomp *grid, struct snapshot_reader *reader,
                              const struct show_request *request, json_t **json, struct err *err)
{
    const char *name = request->region, *index = request->index;
    struct array array;
    enum mcomp_status status = request->is_table
                                   ? array_open_table(&array, grid, reader, name, cli_timeout_ms(cli), err)
                                   : open_array(cli, &array, grid, reader, name, err);
    if (status == MCOMP_NOT_FOUND)
        explain_missing(cli, grid, reader, request, err);
    if (status == MCOMP_OK)
        status = index[0] ? show_elements(cli, &array, index, json, err) : show_summary(cli, &array, json, err);
    array_close(&array);
    return status;
}

static enum cli_exit open_and_show(const struct cli *cli, const char *snapshot, const struct show_request *request)
{
    const struct snapshot_part part = {.location.region = request->region, .length = ARG_ALL, .whole_structure = true};
    struct snapshot_argument argument = {.fd = -1};
    struct snapshot_reader *reader = NULL;
    struct mcomp *grid = NULL;
    json_t *json = NULL;
    struct err err;
    /* Direct reads would map each page that is read into this process. */
    enum cli_exit code = snapshot ? snapshot_argument_open_reader(cli, snapshot, &part, &argument, &reader)
                         : cli_open_remote(cli, &grid) == MCOMP_OK ? CLI_DONE
                                                                   : CLI_FAILED;
    if (code != CLI_DONE)
        return code;
    if (snapshot && !cli->json && strcmp(snapshot, argument.name) != 0)
        cli_message(cli, "using snapshot %s", argument.name);
    if (show(cli, grid, reader, request, &json, &err) != MCOMP_OK) {
        code = snapshot ? snapshot_argument_fail(cli, &argument, &err) : cli_fail_err(cli, &err);
    } else if (cli->json) {
        if (snapshot)
            json_object_set_new(json, "snapshot", output_json_text(argument.name));
        code = cli_json_done(cli, output_json(widen_numbers(json)));
    }
    json_decref(json);
    snapshot_reader_close(reader);
    snapshot_argument_close(&argument);
    mcomp_close(grid);
    return code;
}

/** Returns the bracket that starts an index, or NULL. An id in quotes may contain more brackets. */
static char *find_index(char *text, bool is_table)
{
    char *bracket = strchr(text, '[');
    while (bracket && !(is_table && (bracket[1] == '"' || bracket[1] == '\'')) && strchr(bracket + 1, '['))
        bracket = strchr(bracket + 1, '[');
    /* A list, as in NAME[[1, 2]], belongs to the index, which is then refused. */
    if (bracket && bracket > text && bracket[-1] == '[' && strstr(bracket, "]]"))
        bracket--;
    return bracket;
}

static enum cli_exit run(const struct cli *cli, const struct show_settings *settings, bool is_table)
{
    char *name, stored[MCOMP_REGION_NAME_BYTES];
    if (asprintf(&name, "%s%s", is_table ? REGION_DICT_PREFIX : "", settings->selection) < 0)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    char *bracket = find_index(name, is_table), *end = name + strlen(name);
    const bool has_index = bracket && end[-1] == ']';
    if (has_index)
        *bracket = end[-1] = '\0';
    const bool is_chained = has_index && bracket > name && bracket[-1] == ']';
    const struct show_request request = {name_argument_encode(name), has_index ? bracket + 1 : "", is_table,
                                         is_chained};
    const enum cli_exit code = is_table && !name_encode(name, stored)
                                   ? cli_quit(cli, CLI_USAGE, "that is not a name for a table: " NAME_RULE_TEXT)
                                   : open_and_show(cli, settings->snapshot, &request);
    free(name);
    return code;
}

static enum cli_exit run_for_array(const struct cli *cli, const void *settings)
{
    return run(cli, settings, false);
}

static enum cli_exit run_for_table(const struct cli *cli, const void *settings)
{
    return run(cli, settings, true);
}

const struct command command_array_show = {
    .name = "array show",
    .summary = "print an array's summary or elements",
    .description = "Print the type, shape and nodes of array NAME, its minimum, maximum and mean,\n"
                   "and how many NaNs, infinities and zeros it has, with the first of each. With an\n"
                   "INDEX of integers and slices, print those elements as NumPy does.",
    .examples = "  mcomp array show weights\n"
                "  mcomp array show 'weights[10:15, :4]'\n"
                "  mcomp --json array show weights | jq '.fields[0].nans'",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct show_settings),
    .run = run_for_array,
    .without_grid = true,
};

const struct command command_table_show = {
    .name = "table show",
    .summary = "print a table's summary or weights",
    .description = "Print the summary of the stored rows of table NAME, as 'mcomp array show' does.\n"
                   "With an INDEX, print the weights of an id, or of a range of integer ids.",
    .examples = "  mcomp table show users\n"
                "  mcomp table show 'users[7]'\n"
                "  mcomp table show 'users[10:15, :4]'",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(table_operands),
    .settings_bytes = sizeof(struct show_settings),
    .run = run_for_table,
    .without_grid = true,
};
