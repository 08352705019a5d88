/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp log: commands for event logs. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/structures/value.h"
#include "core/regions/format.h"
#include "client/structures/log.h"
#include "client/structures/wait.h"
#include "mcomp_log.h"

#define TIME_BYTES 40u

/* ---- shared helpers ---- */

struct settings {
    const char *name, *text;
    uint64_t after;
    unsigned type;
    bool follow, skip_gaps;
};

#define NAME_OPERAND \
    {.name = "NAME", .kind = ARG_TEXT, .offset = offsetof(struct settings, name), .help = "name of the log"}
#define AFTER_OPTION                             \
    {.name = "after",                            \
     .kind = ARG_COUNT,                          \
     .value = "NUMBER",                          \
     .max = INT64_MAX,                           \
     .offset = offsetof(struct settings, after), \
     .help = "only those with higher numbers"}

static const struct arg_spec name_operands[] = {NAME_OPERAND};

/** Opens an event log, creating it if `create` is set. On CLI_DONE, the caller must close *log. */
static enum cli_exit open_log(const struct cli *cli, struct mcomp *grid, const char *name, bool create,
                              struct mcomp_log **log)
{
    const struct mcomp_log_options options = {.must_exist = !create};
    struct mcomp_error error;
    enum mcomp_status status = mcomp_log_open(grid, name, &options, log, cli_timeout_ms(cli), &error);
    if (status == MCOMP_NOT_FOUND)
        return cli_quit(cli, CLI_FAILED, "there is no log %s%s", name,
                        region_is_structure_name(name) ? "" : ": 'mcomp log append' creates it");
    return status == MCOMP_OK ? CLI_DONE : cli_fail(cli, &error, false);
}

/** Formats a timestamp like "2026-01-31T12:34:56.789Z". Returns `text`. */
static const char *format_time(uint64_t time_ms, char text[TIME_BYTES])
{
    time_t seconds = (time_t)(time_ms / 1000);
    struct tm tm;
    size_t used = strftime(text, TIME_BYTES, "%Y-%m-%dT%H:%M:%S", gmtime_r(&seconds, &tm));
    (void)snprintf(text + used, TIME_BYTES - used, ".%03uZ", (unsigned)(time_ms % 1000));
    return text;
}

/* ---- append ---- */

static const struct arg_spec append_options[] = {
    {.name = "type",
     .kind = ARG_CHOICE,
     .value = VALUE_CHOICES,
     .offset = offsetof(struct settings, type),
     .help = "what programs get: default text"},
};
static const struct arg_spec append_operands[] = {
    NAME_OPERAND,
    {.name = "VALUE",
     .kind = ARG_TEXT,
     .offset = offsetof(struct settings, text),
     .help = "what readers get, up to 60000 bytes"},
};

static enum cli_exit run_append(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct settings *settings = opaque;
    struct mcomp_log *log = NULL;
    struct mcomp_value value;
    struct mcomp_error error;
    uint64_t number = 0;
    if (value_from_arguments(cli, settings->text, NULL, settings->type, NULL, &value) != CLI_DONE)
        return CLI_USAGE;
    enum cli_exit code = open_log(cli, grid, settings->name, true, &log);
    if (code == CLI_DONE && mcomp_log_append(log, value, &number, cli_timeout_ms(cli), &error) != MCOMP_OK)
        code = cli_fail(cli, &error, true);
    if (code == CLI_DONE && cli->json)
        code = cli_json_done(cli, output_json(json_pack("{s:o}", "number", output_json_number(number))));
    else if (code == CLI_DONE)
        printf("%" PRIu64 "\n", number);
    mcomp_log_close(log);
    return code;
}

const struct command command_log_append = {
    .name = "log append",
    .summary = "add an entry to a log",
    .description = "Add an entry to log NAME, and print its number. If there is no such log, it is\n"
                   "created. If it is full, its oldest entries are dropped.",
    .examples = "  mcomp log append orders '{\"apples\": 3}' --type json",
    .options = ARG_TABLE(append_options),
    .operands = ARG_TABLE(append_operands),
    .settings_bytes = sizeof(struct settings),
    .run_on_grid = run_append,
    .sessions = 1,
};

/* ---- read, list ---- */

struct printer {
    const struct cli *cli;
    bool is_list;
    enum cli_exit code;
};

static bool print_columns(const struct mcomp_log_entry *entry)
{
    char time[TIME_BYTES];
    size_t bytes;
    char *text = value_text(&entry->value, &bytes);
    if (!text)
        return false;
    printf("%" PRIu64 "\t%s\t", entry->number, format_time(entry->time_ms, time));
    value_put_escaped(text, bytes);
    free(text);
    return putchar('\n') != EOF;
}

static bool print_json(const struct mcomp_log_entry *entry)
{
    char time[TIME_BYTES];
    size_t bytes;
    char *text = value_text(&entry->value, &bytes);
    bool printed =
        text && output_json_line(json_pack("{s:o, s:s, s:s, s:o}", "number", output_json_number(entry->number), "time",
                                           format_time(entry->time_ms, time), "type", value_type_name(&entry->value),
                                           "value", output_json_bytes(text, bytes)),
                                 stdout);
    free(text);
    return printed;
}

/** Prints one entry and flushes the output, because the next entry may not arrive for a long time. */
static int print_entry(void *arg, const struct mcomp_log_entry *entry)
{
    struct printer *printer = arg;
    if (printer->cli->json || printer->is_list)
        /* main() reports the write error. */
        printer->code = (printer->cli->json ? print_json : print_columns)(entry) ? CLI_DONE : CLI_FAILED;
    else
        printer->code = value_print(printer->cli, &entry->value);
    if (printer->code == CLI_DONE)
        printer->code = cli_finish_output(printer->cli, CLI_DONE);
    return printer->code != CLI_DONE;
}

/** For --follow: opens the log as soon as it exists and its node is up. Returns NULL after any other error. */
static struct mcomp_log *await_log(const struct cli *cli, struct mcomp *grid, const char *name)
{
    const struct mcomp_log_options options = {.must_exist = 1};
    struct mcomp_log *log = NULL;
    struct mcomp_error error;
    for (bool is_first = true;; is_first = false) {
        enum mcomp_status status = mcomp_log_open(grid, name, &options, &log, cli_timeout_ms(cli), &error);
        if (status != MCOMP_NOT_FOUND && !long_wait_is_outage(status))
            return log;
        if (is_first)
            cli_message(cli, "%s; waiting", error.text);
        (void)long_wait_pause_for_retry(UINT64_MAX);
    }
}

static enum cli_exit read_log(const struct cli *cli, struct mcomp *grid, const struct settings *settings, bool is_list)
{
    struct printer printer = {.cli = cli, .is_list = is_list};
    struct mcomp_log *log = settings->follow ? await_log(cli, grid, settings->name) : NULL;
    struct mcomp_error error;
    printer.code = log ? CLI_DONE : open_log(cli, grid, settings->name, false, &log);
    if (printer.code == CLI_DONE && log_read(log, settings->after, settings->follow ? MCOMP_NO_TIMEOUT : 0,
                                             settings->skip_gaps ? NULL : "--skip-gaps", print_entry, &printer,
                                             cli_timeout_ms(cli), &error) != MCOMP_OK)
        printer.code = cli_fail(cli, &error, false);
    mcomp_log_close(log);
    return printer.code;
}

static enum cli_exit run_read(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    return read_log(cli, grid, opaque, false);
}

static enum cli_exit run_list(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    return read_log(cli, grid, opaque, true);
}

static const struct arg_spec read_options[] = {
    AFTER_OPTION,
    {.name = "follow",
     .letter = 'f',
     .kind = ARG_FLAG,
     .offset = offsetof(struct settings, follow),
     .help = "then wait for new ones, until interrupted"},
    {.name = "skip-gaps",
     .kind = ARG_FLAG,
     .offset = offsetof(struct settings, skip_gaps),
     .help = "if the log has dropped the next entry, continue with\nits oldest one instead of failing"},
};

const struct command command_log_read = {
    .name = "log read",
    .summary = "print what was appended to a log",
    .description = "Print each entry of log NAME on a line, the oldest first. With --json, each line\n"
                   "is a document, which also has the number and the time.",
    .examples = "  mcomp log read orders --follow",
    .options = ARG_TABLE(read_options),
    .operands = ARG_TABLE(name_operands),
    .settings_bytes = sizeof(struct settings),
    .run_on_grid = run_read,
    .sessions = 1,
};

const struct command command_log_list = {
    .name = "log list",
    .summary = "print the entries of a log with their numbers",
    .description = "Print each entry of log NAME on a line: its number, when it was appended, and its\n"
                   "value, with control characters as \\x0a. With --json, each line is a document.",
    .examples = "  mcomp log list orders --after 1",
    .options = ARG_TABLE(read_options),
    .operands = ARG_TABLE(name_operands),
    .settings_bytes = sizeof(struct settings),
    .run_on_grid = run_list,
    .sessions = 1,
};

/* ---- status ---- */

static enum cli_exit print_status(const struct cli *cli, const struct mcomp_log_state *state)
{
    char time[TIME_BYTES];
    uint64_t entries = state->last + 1 - state->first;
    unsigned percent = state->room_bytes ? (unsigned)(100 * state->used_bytes / state->room_bytes) : 0;
    if (cli->json)
        return cli_json_done(
            cli, output_json(json_pack("{s:o, s:o, s:o, s:o, s:o}", "first", output_json_number(state->first), "last",
                                       output_json_number(state->last), "first_time",
                                       entries ? json_string(format_time(state->first_ms, time)) : json_null(),
                                       "used_bytes", output_json_number(state->used_bytes), "room_bytes",
                                       output_json_number(state->room_bytes))));
    if (entries == 0)
        printf("no entries; the next number is %" PRIu64 "\n", state->last + 1);
    else
        printf("entries %" PRIu64 " to %" PRIu64 ", the oldest of %s, %u %% full\n", state->first, state->last,
               format_time(state->first_ms, time), percent);
    return CLI_DONE;
}

static enum cli_exit run_status(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    struct mcomp_log *log = NULL;
    struct mcomp_log_state state;
    struct mcomp_error error;
    enum cli_exit code = open_log(cli, grid, ((const struct settings *)opaque)->name, false, &log);
    if (code == CLI_DONE && mcomp_log_status(log, &state, cli_timeout_ms(cli), &error) != MCOMP_OK)
        code = cli_fail(cli, &error, false);
    if (code == CLI_DONE)
        code = print_status(cli, &state);
    mcomp_log_close(log);
    return code;
}

const struct command command_log_status = {
    .name = "log status",
    .summary = "show which entries a log has",
    .description = "Show the numbers of the oldest and of the newest entry of log NAME, when the\n"
                   "oldest was appended, and how full the log is.",
    .examples = "  mcomp log status orders",
    .operands = ARG_TABLE(name_operands),
    .settings_bytes = sizeof(struct settings),
    .run_on_grid = run_status,
    .sessions = 1,
};
