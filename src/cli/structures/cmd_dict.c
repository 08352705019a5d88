/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp dict: dictionaries and caches. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/structures/dictionary.h"
#include "cli/structures/value.h"
#include "mcomp_dict.h"

/* ---- shared helpers ---- */

/** Converts the status of a key operation to an exit code, and reports any error. */
static enum cli_exit report_key_result(const struct cli *cli, const char *name, const char *key, const struct mcomp_error *error, enum mcomp_status status)
{
    if (status == MCOMP_NOT_FOUND)
        return cli_quit(cli, CLI_FAILED, "%s has no key %s", name, key);
    return status == MCOMP_OK ? CLI_DONE : cli_fail(cli, error, false);
}

/* ---- get ---- */

struct key_settings {
    const char *name, *key;
};

#define NAME_OPERAND(settings) {.name = "NAME", .kind = ARG_TEXT, .offset = offsetof(struct settings, name), .help = "name of the dictionary"}
#define KEY_OPERAND(settings) {.name = "KEY", .kind = ARG_TEXT, .offset = offsetof(struct settings, key), .help = "the key, 1 to 1024 bytes"}

static const struct arg_spec name_operands[] = {NAME_OPERAND(key_settings)};
static const struct arg_spec key_operands[] = {NAME_OPERAND(key_settings), KEY_OPERAND(key_settings)};

static enum cli_exit run_get(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct key_settings *settings = opaque;
    struct mcomp_dict *dict = NULL;
    struct mcomp_value value = {0};
    struct mcomp_error error;
    enum cli_exit code = dictionary_open(cli, grid, settings->name, false, &dict);
    if (code == CLI_DONE) {
        code = report_key_result(cli, settings->name, settings->key, &error,
                                 mcomp_dict_get(dict, settings->key, strlen(settings->key), &value, cli_timeout_ms(cli), &error));
    }
    if (code == CLI_DONE)
        code = value_print(cli, &value);
    mcomp_value_free(&value);
    mcomp_dict_close(dict);
    return code;
}

const struct command command_dict_get = {
    .name = "dict get",
    .summary = "print a value of a dictionary",
    .description = "Print the value that dictionary NAME has under KEY. Exits with 1 if there is no\n"
                   "such key.",
    .examples = "  mcomp dict get sessions ana",
    .operands = ARG_TABLE(key_operands),
    .settings_bytes = sizeof(struct key_settings),
    .run_on_grid = run_get,
    .sessions = 1,
};

/* ---- put, add, remove ---- */

struct put_settings {
    const char *name, *key, *text;
    uint64_t expire_ns;
    unsigned type;
    bool if_absent;
};

static const struct arg_spec put_options[] = {
    {.name = "expire", .kind = ARG_DURATION, .value = "TIME", .offset = offsetof(struct put_settings, expire_ns),
     .help = "remove it after this time: 90s, 12h; default: never"},
    {.name = "if-absent", .kind = ARG_FLAG, .offset = offsetof(struct put_settings, if_absent), .help = "fail if there is such a key already"},
    {.name = "type", .kind = ARG_CHOICE, .value = "text|integer|real|json", .offset = offsetof(struct put_settings, type),
     .help = "what programs get: default text"},
};
static const struct arg_spec put_operands[] = {
    NAME_OPERAND(put_settings), KEY_OPERAND(put_settings),
    {.name = "VALUE", .kind = ARG_TEXT, .offset = offsetof(struct put_settings, text), .help = "the value, up to 1 MiB"},
};

static enum cli_exit run_put(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct put_settings *settings = opaque;
    struct mcomp_dict *dict = NULL;
    struct mcomp_value value, before = {0};
    struct mcomp_error error;
    if (!value_parse(settings->text, settings->type, &value))
        return cli_quit(cli, CLI_USAGE, "'%s' is not of the type given by --type", settings->text);
    enum cli_exit code = dictionary_open(cli, grid, settings->name, true, &dict);
    if (code == CLI_DONE) {
        code = report_key_result(cli, settings->name, settings->key, &error,
                                 mcomp_dict_put(dict, settings->key, strlen(settings->key), value, (settings->expire_ns + 999999u) / 1000000u,
                                                settings->if_absent ? MCOMP_PUT_IF_ABSENT : MCOMP_PUT_ALWAYS, &before, cli_timeout_ms(cli), &error));
    }
    if (code == CLI_DONE && cli->json)
        code = cli_json_done(cli, output_json(json_pack("{s:b}", "replaced", before.type != MCOMP_VALUE_NONE)));
    mcomp_value_free(&before);
    mcomp_dict_close(dict);
    return code;
}

const struct command command_dict_put = {
    .name = "dict put",
    .summary = "store a value in a dictionary",
    .description = "Store VALUE under KEY in dictionary NAME, in place of what is there. If there is\n"
                   "no such dictionary, it is created.",
    .examples = "  mcomp dict put sessions ana '{\"cart\": [3, 7]}' --type json --expire 1h",
    .options = ARG_TABLE(put_options),
    .operands = ARG_TABLE(put_operands),
    .settings_bytes = sizeof(struct put_settings),
    .run_on_grid = run_put,
    .sessions = 1,
};

static const struct arg_spec add_operands[] = {
    NAME_OPERAND(put_settings), KEY_OPERAND(put_settings),
    {.name = "NUMBER", .kind = ARG_TEXT, .optional = true, .offset = offsetof(struct put_settings, text), .help = "what to add, 5 or -0.5; default 1"},
};
static const struct put_settings add_defaults = {.text = "1"};

static enum cli_exit run_add(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct put_settings *settings = opaque;
    struct mcomp_dict *dict = NULL;
    struct mcomp_value delta = mcomp_integer(0), sum = {0};
    struct mcomp_error error;
    if (!value_parse_integer(settings->text, &delta.integer)) {
        const char *digits = settings->text + (*settings->text == '-' || *settings->text == '+');
        if (*digits && !digits[strspn(digits, "0123456789")])
            return cli_quit(cli, CLI_USAGE, "'%s' does not fit into 64 bits: to add it as a real, write %s.0", settings->text, settings->text);
        delta = mcomp_real(0);
        if (!value_parse_real(settings->text, &delta.real))
            return cli_quit(cli, CLI_USAGE, "'%s' is not a number: use 5 or -0.5", settings->text);
    }
    enum cli_exit code = dictionary_open(cli, grid, settings->name, true, &dict);
    if (code == CLI_DONE) {
        code = report_key_result(cli, settings->name, settings->key, &error,
                                 mcomp_dict_add(dict, settings->key, strlen(settings->key), delta, 0, &sum, cli_timeout_ms(cli), &error));
    }
    if (code == CLI_DONE)
        code = value_print(cli, &sum);
    mcomp_value_free(&sum);
    mcomp_dict_close(dict);
    return code;
}

const struct command command_dict_add = {
    .name = "dict add",
    .summary = "add to a number in a dictionary, print the sum",
    .description = "Add NUMBER to the value that dictionary NAME has under KEY, at one instant, and\n"
                   "print the sum. A key that is not there counts as 0.",
    .examples = "  mcomp dict add sessions visits\n"
                "  mcomp dict add sessions credit -- -5",
    .operands = ARG_TABLE(add_operands),
    .defaults = &add_defaults,
    .settings_bytes = sizeof add_defaults,
    .run_on_grid = run_add,
    .sessions = 1,
};

static enum cli_exit run_remove(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct key_settings *settings = opaque;
    struct mcomp_dict *dict = NULL;
    struct mcomp_error error;
    enum cli_exit code = dictionary_open(cli, grid, settings->name, false, &dict);
    if (code == CLI_DONE) {
        code = report_key_result(cli, settings->name, settings->key, &error,
                                 mcomp_dict_remove(dict, settings->key, strlen(settings->key), NULL, cli_timeout_ms(cli), &error));
    }
    if (code == CLI_DONE && cli->json)
        code = cli_json_done(cli, output_json(json_pack("{s:o}", "removed", output_json_text(settings->key))));
    mcomp_dict_close(dict);
    return code;
}

const struct command command_dict_remove = {
    .name = "dict remove",
    .summary = "remove a key from a dictionary",
    .description = "Remove KEY and its value from dictionary NAME. Exits with 1 if there is no such\n"
                   "key.",
    .examples = "  mcomp dict remove sessions ana",
    .operands = ARG_TABLE(key_operands),
    .settings_bytes = sizeof(struct key_settings),
    .run_on_grid = run_remove,
    .sessions = 1,
};

/* ---- list, status ---- */

/** State of a scan over all entries. */
struct scan {
    const struct cli *cli;
    uint64_t count;
    bool print, failed;
};

static int scan_entry(void *arg, const struct mcomp_dict_entry *entry)
{
    struct scan *scan = arg;
    size_t bytes;
    scan->count++;
    if (!scan->print)
        return 0;
    char *value = value_text(&entry->value, &bytes);
    if (value && scan->cli->json) {
        json_t *line = json_pack("{s:o, s:s, s:o, s:o}", "key", output_json_bytes(entry->key, entry->key_bytes), "type", value_type_name(&entry->value),
                                 "value", output_json_bytes(value, bytes), "left_ms", output_json_number(entry->left_ms));
        scan->failed = !output_json_line(line, stdout);
    } else if (value) {
        value_put_escaped(entry->key, entry->key_bytes);
        putchar('\t');
        value_put_escaped(value, bytes);
        putchar('\n');
    }
    scan->failed |= !value;
    free(value);
    return scan->failed;
}

/** Scans all entries. Reads only the keys unless the entries are to be printed. */
static enum cli_exit scan_all(const struct cli *cli, struct mcomp *grid, const char *name, struct scan *scan)
{
    struct mcomp_dict *dict = NULL;
    struct mcomp_error error;
    enum cli_exit code = dictionary_open(cli, grid, name, false, &dict);
    scan->cli = cli;
    if (code == CLI_DONE && mcomp_dict_scan(dict, !scan->print, scan_entry, scan, cli_timeout_ms(cli), &error) != MCOMP_OK)
        code = cli_fail(cli, &error, false);
    if (scan->failed)
        code = cli_quit(cli, CLI_FAILED, "out of memory, or the output is closed");
    mcomp_dict_close(dict);
    return code;
}

static enum cli_exit run_list(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    struct scan scan = {.print = true};
    return scan_all(cli, grid, ((const struct key_settings *)opaque)->name, &scan);
}

const struct command command_dict_list = {
    .name = "dict list",
    .summary = "print all keys and values of a dictionary",
    .description = "Print each entry of dictionary NAME on a line: the key, a tab, and the value,\n"
                   "with control characters as \\x0a. The order means nothing. With --json, each\n"
                   "line is a document.",
    .examples = "  mcomp dict list sessions\n"
                "  mcomp --json dict list sessions | jq -r .key",
    .operands = ARG_TABLE(name_operands),
    .settings_bytes = sizeof(struct key_settings),
    .run_on_grid = run_list,
    .sessions = 1,
};

static enum cli_exit run_check(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    struct scan scan = {0};
    enum cli_exit code = scan_all(cli, grid, ((const struct key_settings *)opaque)->name, &scan);
    if (code == CLI_DONE && cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:o}", "entries", output_json_number(scan.count))));
    if (code == CLI_DONE)
        printf("%" PRIu64 " entries, no damage\n", scan.count);
    return code;
}

const struct command command_dict_check = {
    .name = "dict check",
    .summary = "check a dictionary for damage",
    .description = "Have the node verify all entries of dictionary NAME. Exits with 1 if a program\n"
                   "wrote over them.",
    .examples = "  mcomp dict check sessions",
    .operands = ARG_TABLE(name_operands),
    .settings_bytes = sizeof(struct key_settings),
    .run_on_grid = run_check,
    .sessions = 1,
};

static enum cli_exit run_status(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    struct mcomp_dict *dict = NULL;
    enum cli_exit code = dictionary_open(cli, grid, ((const struct key_settings *)opaque)->name, false, &dict);
    code = code == CLI_DONE ? dictionary_print_state(cli, dict) : code;
    mcomp_dict_close(dict);
    return code;
}

const struct command command_dict_status = {
    .name = "dict status",
    .summary = "show how full a dictionary is",
    .description = "Show how many entries dictionary NAME has, and how much of its space they use.\n"
                   "Expired entries are not counted.",
    .examples = "  mcomp dict status sessions",
    .operands = ARG_TABLE(name_operands),
    .settings_bytes = sizeof(struct key_settings),
    .run_on_grid = run_status,
    .sessions = 1,
};
