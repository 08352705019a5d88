/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp jobs put and schedule: commands that add jobs. */
#include <inttypes.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/minmax.h"
#include "base/text.h"
#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/structures/job_queue.h"
#include "cli/structures/value.h"
#include "client/structures/wait.h"

#define RETRY_PAUSE_MS 500u

struct put_settings {
    const char *name, *text, *key, *file, *lines;
    uint64_t delay_ns, every_ns, attempts;
    unsigned type;
};

#define TYPE_OPTION                                 \
    {.name = "type",                                \
     .kind = ARG_CHOICE,                            \
     .value = VALUE_CHOICES,                        \
     .offset = offsetof(struct put_settings, type), \
     .help = "what programs get: default text"}
#define KEY_OPTION(text) \
    {.name = "key", .kind = ARG_TEXT, .value = "KEY", .offset = offsetof(struct put_settings, key), .help = (text)}
#define EVERY_OPTION(text)                              \
    {.name = "every",                                   \
     .kind = ARG_DURATION,                              \
     .value = "TIME",                                   \
     .offset = offsetof(struct put_settings, every_ns), \
     .help = (text)}

static const struct put_settings defaults = {.every_ns = ARG_NOT_GIVEN};
static const struct arg_spec operands[] = {
    JOB_QUEUE_NAME_OPERAND(put_settings),
    {.name = "VALUE", .kind = ARG_TEXT, .offset = offsetof(struct put_settings, text), .help = "what the worker gets"},
};

struct put_result {
    uint64_t number, next_ms;
    int added;
};

static enum cli_exit check_settings(const struct cli *cli, const struct put_settings *settings)
{
    if (settings->lines && (settings->text || settings->file || settings->key))
        return cli_quit(cli, CLI_USAGE, "--lines cannot be combined with VALUE, --file or --key");
    if (settings->key && (!settings->key[0] || strlen(settings->key) > MCOMP_JOB_KEY_MAX))
        return cli_quit(cli, CLI_USAGE, "--key must have 1 to %u bytes", MCOMP_JOB_KEY_MAX);
    if (settings->every_ns == 0)
        return cli_quit(cli, CLI_USAGE, "--every must be longer than 0");
    if (settings->every_ns != ARG_NOT_GIVEN && !settings->key)
        return cli_quit(cli, CLI_USAGE, "--every needs --key, which identifies the periodic job");
    if (settings->every_ns != ARG_NOT_GIVEN && settings->delay_ns)
        return cli_quit(cli, CLI_USAGE, "--every cannot be combined with --delay: leave one of them out");
    return CLI_DONE;
}

static enum mcomp_status open_queue(const struct cli *cli, struct mcomp *grid, const struct put_settings *settings,
                                    struct mcomp_jobs **jobs, struct mcomp_error *error)
{
    const struct mcomp_jobs_options options = {.attempts = (uint32_t)settings->attempts};
    return mcomp_jobs_open(grid, settings->name, &options, jobs, cli_timeout_ms(cli), error);
}

/** Puts the job. If *jobs is NULL, first opens or creates the queue, which the caller must close. */
static enum mcomp_status put_job(const struct cli *cli, struct mcomp *grid, const struct put_settings *settings,
                                 struct mcomp_value value, struct mcomp_jobs **jobs, struct put_result *result,
                                 struct mcomp_error *error)
{
    const uint32_t timeout_ms = cli_timeout_ms(cli);
    const char *key = settings->key;
    enum mcomp_status status = *jobs ? MCOMP_OK : open_queue(cli, grid, settings, jobs, error);
    *result = (struct put_result){.added = 1};
    if (status != MCOMP_OK)
        return status;
    if (!key)
        return mcomp_jobs_put(*jobs, value, args_ceil_ms(settings->delay_ns), &result->number, timeout_ms, error);
    if (settings->every_ns == ARG_NOT_GIVEN)
        return mcomp_jobs_put_unique(*jobs, key, strlen(key), value, args_ceil_ms(settings->delay_ns), &result->number,
                                     &result->added, timeout_ms, error);
    return mcomp_jobs_put_periodic(*jobs, key, strlen(key), value, args_ceil_ms(settings->every_ns), &result->number,
                                   &result->added, &result->next_ms, timeout_ms, error);
}

static json_t *result_json(const struct put_result *result)
{
    return json_pack("{s:o, s:b, s:o*}", "number", output_json_number(result->number), "added", result->added,
                     "next_period_ms", result->next_ms ? output_json_number(result->next_ms) : NULL);
}

static enum cli_exit print_added_job(const struct cli *cli, const struct put_result *result)
{
    if (cli->json)
        return cli_finish_output(cli, cli_json_done(cli, output_json_line(result_json(result), stdout)));
    printf("%" PRIu64 "\n", result->number);
    return cli_finish_output(cli, CLI_DONE);
}

/* ---- put ---- */

static const struct arg_spec put_options[] = {
    {.name = "delay",
     .kind = ARG_DURATION,
     .value = "TIME",
     .offset = offsetof(struct put_settings, delay_ns),
     .help = "workers get it only after this time: 90s, 12h"},
    KEY_OPTION("add nothing while an earlier job with this key is\nwaiting, delayed or taken"),
    EVERY_OPTION(
        "with --key: instead, add nothing if a job with the\nkey was added in the current period of this length"),
    VALUE_FILE_OPTION(put_settings),
    {.name = "lines",
     .kind = ARG_FILE,
     .value = "FILE",
     .offset = offsetof(struct put_settings, lines),
     .help = "add a job for each line that is not empty; - is\nstandard input"},
    TYPE_OPTION,
    JOB_QUEUE_ATTEMPTS_OPTION(put_settings),
};

static const struct arg_spec put_operands[] = {
    JOB_QUEUE_NAME_OPERAND(put_settings),
    {.name = "VALUE",
     .kind = ARG_TEXT,
     .optional = true,
     .offset = offsetof(struct put_settings, text),
     .help = "what the worker gets, unless it comes from a file"},
};

/** The jobs of --lines. */
struct job_lines {
    struct mcomp_value *values;
    uint64_t *numbers;
    size_t count;
};

/** Splits the text in place. The caller frees the arrays of *lines, also after an error. */
static enum cli_exit parse_lines(const struct cli *cli, char *text, size_t bytes, const struct put_settings *settings,
                                 struct job_lines *lines)
{
    size_t total = 1, mark_bytes = value_measure_byte_order_mark(text, bytes);
    text += mark_bytes;
    bytes -= mark_bytes;
    const char separator = memchr(text, '\n', bytes) ? '\n' : '\r';
    for (size_t i = 0; i < bytes; i++)
        total += text[i] == separator;
    lines->values = calloc(total, sizeof *lines->values);
    lines->numbers = calloc(total, sizeof *lines->numbers);
    if (!lines->values || !lines->numbers)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    char *limit = text + bytes;
    for (size_t line = 1; line <= total; line++) {
        char *newline = memchr(text, separator, (size_t)(limit - text)), *end = newline ? newline : limit;
        size_t length = (size_t)(end - text) - (end > text && end[-1] == '\r');
        text[length] = '\0';
        if (settings->type != VALUE_DATA && text_utf8_prefix(text, strlen(text)) < length)
            return cli_quit(cli, CLI_USAGE,
                            "line %zu: " VALUE_NOT_UTF8_TEXT "; --type data accepts any bytes; nothing was added",
                            line);
        if (length > 0 && !value_parse(text, length, settings->type, &lines->values[lines->count++]))
            return cli_quit(cli, CLI_USAGE, "line %zu is not of the type given by --type; nothing was added", line);
        text = end + 1;
    }
    return CLI_DONE;
}

static enum cli_exit put_lines(const struct cli *cli, struct mcomp *grid, const struct put_settings *settings,
                               const struct job_lines *lines)
{
    struct mcomp_jobs *jobs;
    struct mcomp_error error;
    size_t added = 0;
    if (open_queue(cli, grid, settings, &jobs, &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    enum mcomp_status status = mcomp_jobs_put_many(jobs, lines->values, lines->count, args_ceil_ms(settings->delay_ns),
                                                   lines->numbers, cli_timeout_ms(cli), &error);
    mcomp_jobs_close(jobs);
    enum cli_exit code = CLI_DONE;
    for (; added < lines->count && lines->numbers[added]; added++)
        if (code == CLI_DONE)
            code = print_added_job(cli, &(struct put_result){.number = lines->numbers[added], .added = 1});
    if (status != MCOMP_OK && added > 0)
        cli_message(cli, "the first %zu of %zu jobs were added", added, lines->count);
    return status == MCOMP_OK ? code : cli_fail(cli, &error, true);
}

static enum cli_exit put_one(const struct cli *cli, struct mcomp *grid, const struct put_settings *settings,
                             struct mcomp_value value)
{
    struct mcomp_jobs *jobs = NULL;
    struct mcomp_error error;
    struct put_result result;
    enum mcomp_status status = put_job(cli, grid, settings, value, &jobs, &result, &error);
    bool was_sent = jobs != NULL;
    mcomp_jobs_close(jobs);
    if (status != MCOMP_OK)
        return cli_fail(cli, &error, was_sent);
    if (cli->json)
        return cli_json_done(cli, output_json(result_json(&result)));
    if (!result.added)
        cli_message(cli, "nothing was added: job %" PRIu64 " has the key %s", result.number, settings->key);
    printf("%" PRIu64 "\n", result.number);
    return CLI_DONE;
}

static enum cli_exit run_put(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct put_settings *settings = opaque;
    struct job_lines lines = {0};
    struct mcomp_value value = {0};
    char *buffer = NULL;
    size_t bytes = 0;
    if (check_settings(cli, settings) != CLI_DONE)
        return CLI_USAGE;
    enum cli_exit code =
        settings->lines ? value_read_file(cli, settings->lines, &buffer, &bytes)
                        : value_from_arguments(cli, settings->text, settings->file, settings->type, &buffer, &value);
    if (code == CLI_DONE && settings->lines)
        code = parse_lines(cli, buffer, bytes, settings, &lines);
    if (code == CLI_DONE)
        code = settings->lines ? put_lines(cli, grid, settings, &lines) : put_one(cli, grid, settings, value);
    free(lines.values);
    free(lines.numbers);
    free(buffer);
    return code;
}

const struct command command_jobs_put = {
    .name = "jobs put",
    .summary = "add a job to a queue",
    .description = "Add a job to queue NAME, and print its number. If there is no such queue, it is\n"
                   "created. If the key of --key is in use, print the earlier job's number instead.",
    .examples = "  mcomp jobs put mails '{\"to\": \"ana\"}' --type json --delay 10s\n"
                "  mcomp jobs put mails ana --key welcome-ana",
    .options = ARG_TABLE(put_options),
    .operands = ARG_TABLE(put_operands),
    .defaults = &defaults,
    .settings_bytes = sizeof defaults,
    .run_on_grid = run_put,
    .sessions = 1,
};

/* ---- schedule ---- */

static const struct arg_spec schedule_options[] = {
    KEY_OPTION("identifies the periodic job; required"),
    EVERY_OPTION("length of the period: 90s, 12h; required"),
    TYPE_OPTION,
    JOB_QUEUE_ATTEMPTS_OPTION(put_settings),
};

/** A schedule has nothing to clean up, and its request may be waiting for a node that is down, so it exits from the
 *  handler. */
static void exit_on_signal(int number UNUSED)
{
    _exit(CLI_DONE);
}

static enum cli_exit run_schedule(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct put_settings *settings = opaque;
    struct mcomp_jobs *jobs = NULL;
    struct mcomp_value value;
    struct mcomp_error error;
    struct put_result result;
    if (settings->every_ns == ARG_NOT_GIVEN)
        return cli_quit(cli, CLI_USAGE, "--every is missing: give the length of the period, and a --key");
    if (value_from_arguments(cli, settings->text, NULL, settings->type, NULL, &value) != CLI_DONE ||
        check_settings(cli, settings) != CLI_DONE)
        return CLI_USAGE;
    (void)signal(SIGINT, exit_on_signal);
    (void)signal(SIGTERM, exit_on_signal);
    enum cli_exit code = CLI_DONE;
    enum mcomp_status status = MCOMP_OK;
    while (code == CLI_DONE) {
        enum mcomp_status before = status;
        status = put_job(cli, grid, settings, value, &jobs, &result, &error);
        if (status == MCOMP_OK && result.added)
            code = print_added_job(cli, &result);
        else if (status != MCOMP_OK && !long_wait_is_outage(status) && status != MCOMP_RESOURCE_EXHAUSTED)
            code = cli_fail(cli, &error, false);
        else if (status != MCOMP_OK && before == MCOMP_OK)
            cli_message(cli, "%s; trying again", error.text);
        const uint64_t pause_ms = status == MCOMP_OK ? result.next_ms : RETRY_PAUSE_MS;
        if (code == CLI_DONE)
            (void)poll(NULL, 0, (int)MIN(pause_ms, INT_MAX));
    }
    mcomp_jobs_close(jobs);
    return code;
}

const struct command command_jobs_schedule = {
    .name = "jobs schedule",
    .summary = "add a job to a queue once in each period",
    .description = "Add a job to queue NAME once in each period, until SIGINT or SIGTERM, and print\n"
                   "the numbers of the jobs. However many processes schedule the same key, each\n"
                   "period gets one job. Outages are waited out; missed periods are not made up.",
    .examples = "  mcomp jobs schedule mails digest --key digest --every 1h",
    .options = ARG_TABLE(schedule_options),
    .operands = ARG_TABLE(operands),
    .defaults = &defaults,
    .settings_bytes = sizeof defaults,
    .run_on_grid = run_schedule,
    .sessions = 1,
};
