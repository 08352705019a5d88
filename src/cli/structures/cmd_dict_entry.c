/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp dict entry, ttl, renew and persist: commands for the version and the expiry of an entry. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/structures/dictionary.h"
#include "cli/structures/value.h"

struct entry_settings {
    const char *name, *key;
    uint64_t expire_ns;
};

static const struct arg_spec operands[] = {DICTIONARY_NAME_OPERAND(entry_settings),
                                           DICTIONARY_KEY_OPERAND(entry_settings)};

/* ---- entry, ttl ---- */

struct versioned_entry {
    struct mcomp_value value;
    uint64_t version, left_ms;
};

/** Reads the entry, and reports any error. The caller must free entry->value. */
static enum cli_exit read_entry(const struct cli *cli, struct mcomp *grid, const struct entry_settings *settings,
                                struct versioned_entry *entry)
{
    struct mcomp_dict *dict = NULL;
    struct mcomp_error error = {0};
    enum cli_exit code = dictionary_open(cli, grid, settings->name, false, &dict);
    if (code == CLI_DONE) {
        code = dictionary_report_result(cli, settings->name, settings->key, &error,
                                        mcomp_dict_get_entry(dict, settings->key, strlen(settings->key), &entry->value,
                                                             &entry->version, &entry->left_ms, cli_timeout_ms(cli),
                                                             &error));
    }
    mcomp_dict_close(dict);
    return code;
}

/** Prints the time to live in seconds, rounded up, or "never". */
static void put_ttl(uint64_t left_ms)
{
    if (left_ms)
        printf("%" PRIu64, (left_ms - 1) / 1000 + 1);
    else
        fputs("never", stdout);
}

static enum cli_exit print_entry(const struct cli *cli, const struct versioned_entry *entry)
{
    if (cli->json) {
        size_t bytes;
        char *text = value_text(&entry->value, &bytes);
        bool printed =
            text && output_json(json_pack("{s:o, s:o, s:s, s:o}", "version", output_json_value(entry->version),
                                          "left_ms", output_json_number(entry->left_ms), "type",
                                          value_type_name(&entry->value), "value", output_json_bytes(text, bytes)));
        free(text);
        return cli_json_done(cli, printed);
    }
    printf("%" PRIu64 "\t", entry->version);
    put_ttl(entry->left_ms);
    putchar('\t');
    bool printed = value_put_column(&entry->value);
    putchar('\n');
    return printed ? CLI_DONE : cli_quit(cli, CLI_FAILED, "out of memory");
}

static enum cli_exit run_entry(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    struct versioned_entry entry = {0};
    enum cli_exit code = read_entry(cli, grid, opaque, &entry);
    if (code == CLI_DONE)
        code = print_entry(cli, &entry);
    mcomp_value_free(&entry.value);
    return code;
}

const struct command command_dict_entry = {
    .name = "dict entry",
    .summary = "print the version, time left and value of a key",
    .description = "Print three columns for KEY of dictionary NAME: its version, for use with\n"
                   "--if-version; the seconds until it expires, or \"never\"; and its value, with\n"
                   "control characters as \\x0a. Exits with 1 if there is no such key.",
    .examples = "  mcomp dict entry sessions ana",
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct entry_settings),
    .run_on_grid = run_entry,
    .sessions = 1,
};

static enum cli_exit run_ttl(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    struct versioned_entry entry = {0};
    enum cli_exit code = read_entry(cli, grid, opaque, &entry);
    mcomp_value_free(&entry.value);
    if (code != CLI_DONE)
        return code;
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:o}", "left_ms", output_json_number(entry.left_ms))));
    put_ttl(entry.left_ms);
    putchar('\n');
    return CLI_DONE;
}

const struct command command_dict_ttl = {
    .name = "dict ttl",
    .summary = "print the time until a key expires",
    .description = "Print the seconds until KEY of dictionary NAME expires, rounded up, or \"never\".\n"
                   "Exits with 1 if there is no such key.",
    .examples = "  mcomp dict ttl sessions ana",
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct entry_settings),
    .run_on_grid = run_ttl,
    .sessions = 1,
};

/* ---- renew, persist ---- */

/** Sets the entry's time to live to expire_ns, or removes its expiry if that is 0. */
static enum cli_exit set_expiry(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct entry_settings *settings = opaque;
    const uint64_t expire_ms = args_ceil_ms(settings->expire_ns);
    struct mcomp_dict *dict = NULL;
    struct mcomp_error error = {0};
    enum cli_exit code = dictionary_open(cli, grid, settings->name, false, &dict);
    if (code == CLI_DONE) {
        code = dictionary_report_result(
            cli, settings->name, settings->key, &error,
            mcomp_dict_renew(dict, settings->key, strlen(settings->key), expire_ms, NULL, cli_timeout_ms(cli), &error));
    }
    if (code == CLI_DONE && cli->json)
        code = cli_json_done(cli, output_json(json_pack("{s:o}", "left_ms", output_json_number(expire_ms))));
    mcomp_dict_close(dict);
    return code;
}

static enum cli_exit run_renew(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    if (((const struct entry_settings *)opaque)->expire_ns == 0)
        return cli_quit(
            cli, CLI_USAGE,
            "TIME must be longer than 0: 'mcomp dict persist' removes the expiry, and 'mcomp dict remove' the key");
    return set_expiry(cli, grid, opaque);
}

static const struct arg_spec renew_operands[] = {
    DICTIONARY_NAME_OPERAND(entry_settings),
    DICTIONARY_KEY_OPERAND(entry_settings),
    {.name = "TIME",
     .kind = ARG_DURATION,
     .offset = offsetof(struct entry_settings, expire_ns),
     .help = "from now: 90s, 12h"},
};

const struct command command_dict_renew = {
    .name = "dict renew",
    .summary = "set the time until a key expires",
    .description = "Let KEY of dictionary NAME expire after TIME. Exits with 1 if there is no such\n"
                   "key.",
    .examples = "  mcomp dict renew sessions ana 1h",
    .operands = ARG_TABLE(renew_operands),
    .settings_bytes = sizeof(struct entry_settings),
    .run_on_grid = run_renew,
    .sessions = 1,
};

const struct command command_dict_persist = {
    .name = "dict persist",
    .summary = "remove the expiry of a key",
    .description = "Let KEY of dictionary NAME never expire. Exits with 1 if there is no such key.",
    .examples = "  mcomp dict persist sessions ana",
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct entry_settings),
    .run_on_grid = set_expiry,
    .sessions = 1,
};
