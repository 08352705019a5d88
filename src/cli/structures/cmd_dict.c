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

struct key_settings {
    const char *name, *prefix, *version;
    struct arg_list keys;
    bool as_list, keys_only;
};

#define IF_VERSION_OPTION(settings)                \
    {.name = "if-version",                         \
     .kind = ARG_TEXT,                             \
     .value = "N",                                 \
     .offset = offsetof(struct settings, version), \
     .help = "exit with 3 unless the key has this version, as\n'mcomp dict entry' prints it; 0 = it must be absent"}

static const struct arg_spec name_operands[] = {DICTIONARY_NAME_OPERAND(key_settings)};
static const struct arg_spec keys_operands[] = {
    DICTIONARY_NAME_OPERAND(key_settings),
    {.name = "KEY...",
     .kind = ARG_LIST,
     .offset = offsetof(struct key_settings, keys),
     .help = "the keys, each 1 to 1024 bytes"},
};

static struct mcomp_key key_from_text(const char *text)
{
    return (struct mcomp_key){text, strlen(text)};
}

static void convert_keys(const struct arg_list *texts, struct mcomp_key keys[ARG_OPERANDS_MAX])
{
    for (size_t i = 0; i < texts->count; i++)
        keys[i] = key_from_text(texts->items[i]);
}

/** Parses the value of --if-version, and reports any error. */
static bool parse_version(const struct cli *cli, const char *text, uint64_t *version)
{
    struct err err;
    if (args_value(&(struct arg_spec){.kind = ARG_COUNT, .max = UINT64_MAX}, text, version, &err) == MCOMP_OK)
        return true;
    cli_message(cli, "--if-version: %s", err.text);
    return false;
}

/** Like dictionary_report_result(), for a change with --if-version. */
static enum cli_exit report_version_result(const struct cli *cli, const char *name, const char *key,
                                           const struct mcomp_error *error, enum mcomp_status status)
{
    enum cli_exit code = dictionary_report_result(cli, name, key, error, status);
    return status == MCOMP_ABORTED ? CLI_COMPARE_FAILED : code;
}

/** Prints an entry on a line, or only its key if the value has type NONE. `left_ms` is for --json, and may be NULL.
 *  Returns false on failure. */
static bool print_line(const struct cli *cli, struct mcomp_key key, const struct mcomp_value *value,
                       const uint64_t *left_ms)
{
    const bool has_value = value->type != MCOMP_VALUE_NONE;
    size_t bytes = 0;
    char *text = has_value ? value_text(value, &bytes) : NULL;
    bool printed = text || !has_value;
    if (printed && cli->json) {
        printed = output_json_line(json_pack("{s:o, s:s*, s:o*, s:o*}", "key", output_json_bytes(key.data, key.bytes),
                                             "type", has_value ? value_type_name(value) : NULL, "value",
                                             has_value ? output_json_bytes(text, bytes) : NULL, "left_ms",
                                             left_ms ? output_json_number(*left_ms) : NULL),
                                   stdout);
    } else if (printed) {
        value_put_escaped(key.data, key.bytes);
        if (has_value) {
            putchar('\t');
            value_put_escaped(text, bytes);
        }
        putchar('\n');
    }
    free(text);
    return printed;
}

/* ---- get ---- */

static enum cli_exit get_one(const struct cli *cli, struct mcomp_dict *dict, const char *name, const char *key)
{
    struct mcomp_value value = {0};
    struct mcomp_error error = {0};
    enum cli_exit code = dictionary_report_result(
        cli, name, key, &error, mcomp_dict_get(dict, key, strlen(key), &value, cli_timeout_ms(cli), &error));
    if (code == CLI_DONE)
        code = value_print(cli, &value);
    mcomp_value_free(&value);
    return code;
}

static enum cli_exit get_many(const struct cli *cli, struct mcomp_dict *dict, const struct key_settings *settings)
{
    struct mcomp_key keys[ARG_OPERANDS_MAX];
    struct mcomp_value values[ARG_OPERANDS_MAX] = {0};
    struct mcomp_error error;
    convert_keys(&settings->keys, keys);
    enum mcomp_status status =
        mcomp_dict_get_many(dict, keys, values, settings->keys.count, cli_timeout_ms(cli), &error);
    enum cli_exit code = status == MCOMP_OK ? CLI_DONE : cli_fail(cli, &error, false);
    bool printing = status == MCOMP_OK;
    for (size_t i = 0; i < settings->keys.count; i++) {
        if (printing && values[i].type == MCOMP_VALUE_NONE)
            code = dictionary_report_result(cli, settings->name, settings->keys.items[i], &error, MCOMP_NOT_FOUND);
        else if (printing && !(printing = print_line(cli, keys[i], &values[i], NULL)))
            code = cli_quit(cli, CLI_FAILED, "out of memory, or the output is closed");
        mcomp_value_free(&values[i]);
    }
    return code;
}

static enum cli_exit run_get(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct key_settings *settings = opaque;
    struct mcomp_dict *dict = NULL;
    enum cli_exit code = dictionary_open(cli, grid, settings->name, false, &dict);
    if (code == CLI_DONE)
        code = settings->keys.count > 1 || settings->as_list
                   ? get_many(cli, dict, settings)
                   : get_one(cli, dict, settings->name, settings->keys.items[0]);
    mcomp_dict_close(dict);
    return code;
}

static const struct arg_spec get_options[] = {
    {.name = "list",
     .kind = ARG_FLAG,
     .offset = offsetof(struct key_settings, as_list),
     .help = "print as for several keys, even if there is only one"},
};

const struct command command_dict_get = {
    .name = "dict get",
    .summary = "print values of a dictionary",
    .description = "Print the value that dictionary NAME has under KEY. With several keys, print a\n"
                   "line for each, as 'mcomp dict list' does. Exits with 1 if a key is missing.",
    .examples = "  mcomp dict get sessions ana",
    .options = ARG_TABLE(get_options),
    .operands = ARG_TABLE(keys_operands),
    .settings_bytes = sizeof(struct key_settings),
    .run_on_grid = run_get,
    .sessions = 1,
};

/* ---- put, add ---- */

struct put_settings {
    const char *file;
    const char *name, *key, *text, *version;
    struct arg_list more; /* Further keys and values, alternating. */
    uint64_t expire_ns;
    unsigned type;
    bool if_absent, if_present, keep_expiry;
};

#define EXPIRE_OPTION(text)                              \
    {.name = "expire",                                   \
     .kind = ARG_DURATION,                               \
     .value = "TIME",                                    \
     .offset = offsetof(struct put_settings, expire_ns), \
     .help = (text)}
#define IF_PRESENT_OPTION                                 \
    {.name = "if-present",                                \
     .kind = ARG_FLAG,                                    \
     .offset = offsetof(struct put_settings, if_present), \
     .help = "fail if there is no such key"}

static const struct arg_spec put_options[] = {
    EXPIRE_OPTION("remove it after this time: 90s, 12h; default: never"),
    {.name = "keep-expiry",
     .kind = ARG_FLAG,
     .offset = offsetof(struct put_settings, keep_expiry),
     .help = "an existing key keeps its expiry, and --expire applies\nonly to a new one"},
    {.name = "if-absent",
     .kind = ARG_FLAG,
     .offset = offsetof(struct put_settings, if_absent),
     .help = "fail if there is such a key already"},
    IF_PRESENT_OPTION,
    IF_VERSION_OPTION(put_settings),
    {.name = "type",
     .kind = ARG_CHOICE,
     .value = VALUE_CHOICES,
     .offset = offsetof(struct put_settings, type),
     .help = "what programs get: default text"},
    VALUE_FILE_OPTION(put_settings),
};
static const struct arg_spec put_operands[] = {
    DICTIONARY_NAME_OPERAND(put_settings),
    DICTIONARY_KEY_OPERAND(put_settings),
    {.name = "VALUE",
     .kind = ARG_TEXT,
     .offset = offsetof(struct put_settings, text),
     .optional = true,
     .help = "the value, unless --file is given"},
    {.name = "KEY VALUE...",
     .kind = ARG_LIST,
     .optional = true,
     .offset = offsetof(struct put_settings, more),
     .help = "further entries"},
};

/** The parsed arguments of "dict put". */
struct put_request {
    struct mcomp_key keys[ARG_OPERANDS_MAX / 2];
    struct mcomp_value values[ARG_OPERANDS_MAX / 2];
    size_t count;
    struct mcomp_put_options options;
    char *buffer; /* The contents of --file. */
};

static enum cli_exit parse_put(const struct cli *cli, const struct put_settings *settings, struct put_request *request)
{
    const int conditions = settings->if_absent + settings->if_present + (settings->version != NULL);
    request->count = 1 + settings->more.count / 2;
    request->options = (struct mcomp_put_options){.expire_ms = args_ceil_ms(settings->expire_ns),
                                                  .keep_expiry = settings->keep_expiry,
                                                  .check_version = settings->version != NULL,
                                                  .condition = settings->if_absent    ? MCOMP_PUT_IF_ABSENT
                                                               : settings->if_present ? MCOMP_PUT_IF_PRESENT
                                                                                      : MCOMP_PUT_ALWAYS};
    if (settings->more.count % 2)
        return cli_quit(cli, CLI_USAGE, "the key '%s' has no VALUE: put quotes around a value with spaces",
                        settings->more.items[settings->more.count - 1]);
    if (conditions > 1)
        return cli_quit(cli, CLI_USAGE, "give only one of --if-absent, --if-present and --if-version");
    if (request->count > 1 && (conditions || settings->keep_expiry))
        return cli_quit(cli, CLI_USAGE, "conditions and --keep-expiry work with only one key");
    if (settings->version && !parse_version(cli, settings->version, &request->options.version))
        return CLI_USAGE;
    for (size_t i = 0; i < request->count; i++) {
        const char *text = i ? settings->more.items[2 * i - 1] : settings->text;
        request->keys[i] = key_from_text(i ? settings->more.items[2 * i - 2] : settings->key);
        enum cli_exit code =
            value_from_arguments(cli, text, settings->file, settings->type, &request->buffer, &request->values[i]);
        if (code != CLI_DONE)
            return code;
    }
    return CLI_DONE;
}

static enum cli_exit put_one(const struct cli *cli, struct mcomp_dict *dict, const struct put_settings *settings,
                             const struct put_request *request)
{
    struct mcomp_value before = {0};
    struct mcomp_error error;
    enum mcomp_status status = mcomp_dict_put_with(dict, settings->key, strlen(settings->key), request->values[0],
                                                   &request->options, &before, cli_timeout_ms(cli), &error);
    enum cli_exit code = (settings->version ? report_version_result : dictionary_report_result)(
        cli, settings->name, settings->key, &error, status);
    if (code == CLI_DONE && cli->json)
        code = cli_json_done(cli, output_json(json_pack("{s:b, s:o}", "replaced", before.type != MCOMP_VALUE_NONE,
                                                        "count", output_json_number(1))));
    mcomp_value_free(&before);
    return code;
}

static enum cli_exit put_many(const struct cli *cli, struct mcomp_dict *dict, const struct put_request *request)
{
    struct mcomp_error error;
    if (mcomp_dict_put_many(dict, request->keys, request->values, request->count, request->options.expire_ms,
                            cli_timeout_ms(cli), &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    return cli->json ? cli_json_done(cli, output_json(json_pack("{s:o}", "count", output_json_number(request->count))))
                     : CLI_DONE;
}

static enum cli_exit run_put(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct put_settings *settings = opaque;
    struct mcomp_dict *dict = NULL;
    struct put_request request = {0};
    enum cli_exit code = parse_put(cli, settings, &request);
    if (code == CLI_DONE)
        code = dictionary_open(cli, grid, settings->name, !settings->if_present && !request.options.version, &dict);
    if (code == CLI_DONE)
        code = request.count > 1 ? put_many(cli, dict, &request) : put_one(cli, dict, settings, &request);
    free(request.buffer);
    mcomp_dict_close(dict);
    return code;
}

const struct command command_dict_put = {
    .name = "dict put",
    .summary = "store values in a dictionary",
    .description = "Store VALUE under KEY in dictionary NAME, in place of what is there. If there is\n"
                   "no such dictionary, it is created. Several entries are not stored atomically.",
    .examples = "  mcomp dict put sessions ana '{\"cart\": [3, 7]}' --type json --expire 1h\n"
                "  mcomp dict put sessions ana '{\"cart\": []}' --type json --keep-expiry\n"
                "  mcomp dict put sessions bo 1 cy 2 --type integer",
    .options = ARG_TABLE(put_options),
    .operands = ARG_TABLE(put_operands),
    .settings_bytes = sizeof(struct put_settings),
    .run_on_grid = run_put,
    .sessions = 1,
};

static const struct arg_spec add_options[] = {EXPIRE_OPTION("if the key is new, remove it after this time: 90s"),
                                              IF_PRESENT_OPTION};
static const struct arg_spec add_operands[] = {
    DICTIONARY_NAME_OPERAND(put_settings),
    DICTIONARY_KEY_OPERAND(put_settings),
    {.name = "NUMBER",
     .kind = ARG_TEXT,
     .optional = true,
     .offset = offsetof(struct put_settings, text),
     .help = "what to add, 5 or -0.5; default 1"},
};
static const struct put_settings add_defaults = {.text = "1"};

static enum cli_exit run_add(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct put_settings *settings = opaque;
    const struct mcomp_key key = key_from_text(settings->key);
    struct mcomp_dict *dict = NULL;
    struct mcomp_value delta = mcomp_integer(0), sum = {0};
    struct mcomp_error error;
    if (settings->if_present && settings->expire_ns)
        return cli_quit(cli, CLI_USAGE,
                        "--expire applies only to a new key, so it cannot be combined with --if-present");
    if (!value_parse_integer(settings->text, &delta.integer)) {
        const char *digits = settings->text + (*settings->text == '-' || *settings->text == '+');
        if (*digits && !digits[strspn(digits, "0123456789")])
            return cli_quit(cli, CLI_USAGE, "'%s' does not fit into 64 bits: to add it as a real, write %s.0",
                            settings->text, settings->text);
        delta = mcomp_real(0);
        if (!value_parse_real(settings->text, &delta.real))
            return cli_quit(cli, CLI_USAGE, "'%s' is not a number: use 5 or -0.5", settings->text);
    }
    enum cli_exit code = dictionary_open(cli, grid, settings->name, !settings->if_present, &dict);
    if (code == CLI_DONE) {
        enum mcomp_status status =
            settings->if_present
                ? mcomp_dict_add_if_present(dict, key.data, key.bytes, delta, &sum, cli_timeout_ms(cli), &error)
                : mcomp_dict_add(dict, key.data, key.bytes, delta, args_ceil_ms(settings->expire_ns), &sum,
                                 cli_timeout_ms(cli), &error);
        code = dictionary_report_result(cli, settings->name, settings->key, &error, status);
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
    .options = ARG_TABLE(add_options),
    .operands = ARG_TABLE(add_operands),
    .defaults = &add_defaults,
    .settings_bytes = sizeof add_defaults,
    .run_on_grid = run_add,
    .sessions = 1,
};

/* ---- remove, clear ---- */

static enum cli_exit remove_one(const struct cli *cli, struct mcomp_dict *dict, const struct key_settings *settings,
                                uint64_t version)
{
    const char *key = settings->keys.items[0];
    struct mcomp_error error = {0};
    enum cli_exit code =
        settings->version
            ? report_version_result(
                  cli, settings->name, key, &error,
                  mcomp_dict_remove_if_version(dict, key, strlen(key), version, cli_timeout_ms(cli), &error))
            : dictionary_report_result(cli, settings->name, key, &error,
                                       mcomp_dict_remove(dict, key, strlen(key), NULL, cli_timeout_ms(cli), &error));
    if (code != CLI_DONE || !cli->json)
        return code;
    const bool existed = !settings->version || version != 0;
    return cli_json_done(cli, output_json(json_pack("{s:o, s:o}", "removed", output_json_text(key), "count",
                                                    output_json_number(existed))));
}

static enum cli_exit remove_many(const struct cli *cli, struct mcomp_dict *dict, const struct key_settings *settings)
{
    struct mcomp_key keys[ARG_OPERANDS_MAX];
    struct mcomp_error error;
    size_t removed;
    convert_keys(&settings->keys, keys);
    if (mcomp_dict_remove_many(dict, keys, settings->keys.count, &removed, cli_timeout_ms(cli), &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    if (cli->json && !output_json(json_pack("{s:o}", "count", output_json_number(removed))))
        return cli_json_done(cli, false);
    if (removed < settings->keys.count)
        return cli_quit(cli, CLI_FAILED, "%zu of %zu keys were removed: %s did not have the others", removed,
                        settings->keys.count, settings->name);
    return CLI_DONE;
}

static enum cli_exit run_remove(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct key_settings *settings = opaque;
    struct mcomp_dict *dict = NULL;
    uint64_t version = 0;
    if (settings->version && settings->keys.count > 1)
        return cli_quit(cli, CLI_USAGE, "--if-version works with only one key");
    if (settings->version && !parse_version(cli, settings->version, &version))
        return CLI_USAGE;
    enum cli_exit code = dictionary_open(cli, grid, settings->name, false, &dict);
    if (code == CLI_DONE)
        code = settings->keys.count > 1 ? remove_many(cli, dict, settings) : remove_one(cli, dict, settings, version);
    mcomp_dict_close(dict);
    return code;
}

static const struct arg_spec remove_options[] = {IF_VERSION_OPTION(key_settings)};

const struct command command_dict_remove = {
    .name = "dict remove",
    .summary = "remove keys from a dictionary",
    .description = "Remove each KEY and its value from dictionary NAME. Exits with 1 if a key is\n"
                   "missing; the others are still removed.",
    .examples = "  mcomp dict remove sessions ana",
    .options = ARG_TABLE(remove_options),
    .operands = ARG_TABLE(keys_operands),
    .settings_bytes = sizeof(struct key_settings),
    .run_on_grid = run_remove,
    .sessions = 1,
};

static enum cli_exit run_clear(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const char *name = ((const struct key_settings *)opaque)->name;
    struct mcomp_dict *dict = NULL;
    struct mcomp_error error;
    enum cli_exit code = dictionary_open(cli, grid, name, false, &dict);
    if (code == CLI_DONE && mcomp_dict_clear(dict, cli_timeout_ms(cli), &error) != MCOMP_OK)
        code = cli_fail(cli, &error, false);
    if (code == CLI_DONE && cli->json)
        code = cli_json_done(cli, output_json(json_pack("{s:o}", "cleared", output_json_text(name))));
    mcomp_dict_close(dict);
    return code;
}

const struct command command_dict_clear = {
    .name = "dict clear",
    .summary = "remove all entries of a dictionary",
    .description = "Remove all entries of dictionary NAME, without asking. Programs can go on using\n"
                   "it.",
    .examples = "  mcomp dict clear sessions",
    .operands = ARG_TABLE(name_operands),
    .settings_bytes = sizeof(struct key_settings),
    .run_on_grid = run_clear,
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
    scan->count++;
    scan->failed =
        scan->print && !print_line(scan->cli, (struct mcomp_key){entry->key, entry->key_bytes}, &entry->value,
                                   entry->value.type == MCOMP_VALUE_NONE ? NULL : &entry->left_ms);
    return scan->failed;
}

/** Scans the entries that the settings select. Reads the values only if they are to be printed. */
static enum cli_exit scan_all(const struct cli *cli, struct mcomp *grid, const struct key_settings *settings,
                              struct scan *scan)
{
    const struct mcomp_key prefix = key_from_text(settings->prefix ? settings->prefix : "");
    struct mcomp_dict *dict = NULL;
    struct mcomp_error error;
    enum cli_exit code = dictionary_open(cli, grid, settings->name, false, &dict);
    scan->cli = cli;
    if (code == CLI_DONE && mcomp_dict_scan_prefix(dict, prefix.data, prefix.bytes, !scan->print || settings->keys_only,
                                                   scan_entry, scan, cli_timeout_ms(cli), &error) != MCOMP_OK)
        code = cli_fail(cli, &error, false);
    if (scan->failed)
        code = cli_quit(cli, CLI_FAILED, "out of memory, or the output is closed");
    mcomp_dict_close(dict);
    return code;
}

static enum cli_exit run_list(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    struct scan scan = {.print = true};
    return scan_all(cli, grid, opaque, &scan);
}

static const struct arg_spec list_options[] = {
    {.name = "prefix",
     .kind = ARG_TEXT,
     .value = "TEXT",
     .offset = offsetof(struct key_settings, prefix),
     .help = "only keys that start with this"},
    {.name = "keys-only",
     .kind = ARG_FLAG,
     .offset = offsetof(struct key_settings, keys_only),
     .help = "leave out the values"},
};

const struct command command_dict_list = {
    .name = "dict list",
    .summary = "print all keys and values of a dictionary",
    .description = "Print each entry of dictionary NAME on a line: the key, a tab, and the value,\n"
                   "with control characters as \\x0a. The order means nothing. With --json, each\n"
                   "line is a document.",
    .examples = "  mcomp dict list sessions\n"
                "  mcomp dict list sessions --prefix an --keys-only\n"
                "  mcomp --json dict list sessions | jq -r .key",
    .options = ARG_TABLE(list_options),
    .operands = ARG_TABLE(name_operands),
    .settings_bytes = sizeof(struct key_settings),
    .run_on_grid = run_list,
    .sessions = 1,
};

static enum cli_exit run_check(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    struct scan scan = {0};
    enum cli_exit code = scan_all(cli, grid, opaque, &scan);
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
