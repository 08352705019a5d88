/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp array show: prints an array's summary, or some of its elements. */
#include <stdlib.h>
#include <string.h>

#include "base/units.h"
#include "cli/array/print.h"
#include "cli/array/summary.h"
#include "cli/commands.h"
#include "cli/name_argument.h"
#include "cli/output/output.h"
#include "cli/snapshot/snapshot_argument.h"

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

/* ---- the summary ---- */

static void print_numbers(const json_t *list)
{
    for (size_t i = 0; i < json_array_size(list); i++)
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
    print_numbers(shape);
    puts(json_array_size(shape) == 1 ? ",)" : ")");
}

/** Prints a count and the first index, if the field has them. Returns the count. */
static json_int_t print_tally(const char *label, const json_t *tally)
{
    const json_int_t count = json_integer_value(json_object_get(tally, "count"));
    if (!tally)
        return 0;
    printf(LABEL "%" JSON_INTEGER_FORMAT "%s", label, count, count ? ", the first at [" : "");
    print_numbers(json_object_get(tally, "first"));
    puts(count ? "]" : "");
    return count;
}

static void print_field(const json_t *json, const struct element_type *type)
{
    const bool is_time = type->kind == 'm' || type->kind == 'M';
    json_int_t special = print_tally(is_time ? "NaTs" : "NaNs", json_object_get(json, "nans"));
    special += print_tally("infinities", json_object_get(json, "infinities"));
    (void)print_tally("zeros", json_object_get(json, "zeros"));
    (void)print_tally("zero rows", json_object_get(json, "zero_rows"));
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
    print_shape(json_object_get(json, "shape"));
    printf(LABEL "%s\n" LABEL, "size", output_bytes(array->info.bytes, size), "nodes");
    print_numbers(json_object_get(json, "nodes"));
    putchar('\n');
    for (size_t i = 0; i < array->fields; i++) {
        const json_t *field = json_array_get(json_object_get(json, "fields"), i);
        if (array->record_text) {
            putchar('\n');
            print_text("field", json_object_get(field, "field"), "");
            print_text("type", json_object_get(field, "type"), "");
            print_shape(json_object_get(field, "shape"));
        }
        print_field(field, &array->field[i].type);
    }
}

static enum mcomp_status show_summary(const struct cli *cli, const struct array *array, json_t **json, struct err *err)
{
    const enum mcomp_status status = array_summarize(array, SUMMARY_NO_PICTURE, json, err);
    if (status == MCOMP_OK && !cli->json)
        print_summary(array, *json);
    return status;
}

/* ---- elements ---- */

static enum mcomp_status show_elements(const struct cli *cli, const struct array *array, const char *index,
                                       json_t **json, struct err *err)
{
    struct selection selection;
    enum mcomp_status status = selection_read(array, index, !cli->json, &selection, err);
    if (status == MCOMP_OK && cli->json) {
        json_t *shape = json_array(), *about = array_describe(array);
        for (uint32_t axis = 0; axis < selection.dimensions; axis++)
            json_array_append_new(shape, json_integer((json_int_t)selection.shape[axis]));
        *json =
            json_pack("{s:O, s:O, s:o, s:o}", "name", json_object_get(about, "name"), "type",
                      json_object_get(about, "type"), "shape", shape, "elements", selection_json(array, &selection));
        json_decref(about);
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

/** Shows an array in `reader`, or else in `grid`. Sets *json for --json. */
static enum mcomp_status show(const struct cli *cli, struct mcomp *grid, struct snapshot_reader *reader,
                              const char *name, const char *index, json_t **json, struct err *err)
{
    struct array array;
    enum mcomp_status status = reader ? array_open_in_snapshot(&array, reader, name, err)
                                      : array_open(&array, grid, name, cli_timeout_ms(cli), err);
    if (status == MCOMP_OK)
        status = index[0] ? show_elements(cli, &array, index, json, err) : show_summary(cli, &array, json, err);
    array_close(&array);
    return status;
}

static enum cli_exit open_and_show(const struct cli *cli, const char *snapshot, const char *name, const char *index)
{
    const struct snapshot_part part = {.location.region = name, .length = ARG_ALL, .whole_structure = true};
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
    if (show(cli, grid, reader, name, index, &json, &err) != MCOMP_OK)
        code = snapshot ? snapshot_argument_fail(cli, &argument, &err) : cli_fail_err(cli, &err);
    else if (cli->json)
        code = cli_json_done(cli, output_json(widen_numbers(json)));
    json_decref(json);
    snapshot_reader_close(reader);
    snapshot_argument_close(&argument);
    mcomp_close(grid);
    return code;
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct show_settings *settings = opaque;
    char *name = strdup(settings->selection);
    if (!name)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    char *bracket = strrchr(name, '['), *end = name + strlen(name);
    const bool has_index = bracket && end[-1] == ']';
    if (has_index)
        *bracket = end[-1] = '\0';
    const enum cli_exit code =
        open_and_show(cli, settings->snapshot, name_argument_encode(name), has_index ? bracket + 1 : "");
    free(name);
    return code;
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
    .run = run,
    .without_grid = true,
};
