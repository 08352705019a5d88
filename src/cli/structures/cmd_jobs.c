/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp jobs: commands for job queues. */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/structures/value.h"
#include "client/structures/wait.h"
#include "mcomp_jobs.h"

/* ---- shared helpers ---- */

struct settings {
    const char *name, *text;
    uint64_t delay_ns, wait_ns, number;
    unsigned type;
};

#define NAME_OPERAND {.name = "NAME", .kind = ARG_TEXT, .offset = offsetof(struct settings, name), .help = "name of the queue"}

static const struct arg_spec name_operands[] = {NAME_OPERAND};

static enum cli_exit report_open_error(const struct cli *cli, const char *name, const struct mcomp_error *error)
{
    if (error->status == MCOMP_NOT_FOUND)
        return cli_quit(cli, CLI_FAILED, "there is no queue %s: 'mcomp jobs put' creates it", name);
    return cli_fail(cli, error, false);
}

/** Opens a job queue, creating it if `create` is set. On CLI_DONE, the caller must close *jobs. */
static enum cli_exit open_queue(const struct cli *cli, struct mcomp *grid, const char *name, bool create, struct mcomp_jobs **jobs)
{
    const struct mcomp_jobs_options options = {.must_exist = !create};
    struct mcomp_error error;
    enum mcomp_status status = mcomp_jobs_open(grid, name, &options, jobs, cli_timeout_ms(cli), &error);
    return status == MCOMP_OK ? CLI_DONE : report_open_error(cli, name, &error);
}

static uint64_t ceil_ms(uint64_t ns)
{
    return ns / 1000000u + (ns % 1000000u > 0);
}

/* ---- put ---- */

static const struct arg_spec put_options[] = {
    {.name = "delay", .kind = ARG_DURATION, .value = "TIME", .offset = offsetof(struct settings, delay_ns),
     .help = "workers get it only after this time: 90s, 12h"},
    {.name = "type", .kind = ARG_CHOICE, .value = VALUE_CHOICES, .offset = offsetof(struct settings, type), .help = "what programs get: default text"},
};
static const struct arg_spec put_operands[] = {
    NAME_OPERAND, {.name = "VALUE", .kind = ARG_TEXT, .offset = offsetof(struct settings, text), .help = "what the worker gets, up to 1 MiB"},
};

static enum cli_exit run_put(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct settings *settings = opaque;
    struct mcomp_jobs *jobs = NULL;
    struct mcomp_value value;
    struct mcomp_error error;
    uint64_t number = 0;
    if (!value_parse(settings->text, settings->type, &value))
        return cli_quit(cli, CLI_USAGE, "'%s' is not of the type given by --type", settings->text);
    enum cli_exit code = open_queue(cli, grid, settings->name, true, &jobs);
    if (code == CLI_DONE && mcomp_jobs_put(jobs, value, ceil_ms(settings->delay_ns), &number, cli_timeout_ms(cli), &error) != MCOMP_OK)
        code = cli_fail(cli, &error, true);
    if (code == CLI_DONE && cli->json)
        code = cli_json_done(cli, output_json(json_pack("{s:o}", "number", output_json_number(number))));
    else if (code == CLI_DONE)
        printf("%" PRIu64 "\n", number);
    mcomp_jobs_close(jobs);
    return code;
}

const struct command command_jobs_put = {
    .name = "jobs put",
    .summary = "add a job to a queue",
    .description = "Add a job to queue NAME, and print its number. If there is no such queue, it is\n"
                   "created.",
    .examples = "  mcomp jobs put mails '{\"to\": \"ana\"}' --type json --delay 10s",
    .options = ARG_TABLE(put_options),
    .operands = ARG_TABLE(put_operands),
    .settings_bytes = sizeof(struct settings),
    .run_on_grid = run_put,
    .sessions = 1,
};

/* ---- take ---- */

static const struct arg_spec take_options[] = {
    {.name = "wait", .letter = 'w', .kind = ARG_DURATION, .value = "TIME", .offset = offsetof(struct settings, wait_ns),
     .help = "if there is no job, wait for one, at most this long:\n90s, 12h; default: do not wait"},
};

/** Prints the job and removes it from the queue, retrying until `until_ns` if the node is down. A job that cannot be printed is requeued. */
static enum cli_exit finish_job(const struct cli *cli, struct mcomp *grid, struct mcomp_jobs *jobs, const struct mcomp_job *job, uint64_t until_ns)
{
    struct mcomp_error error;
    enum cli_exit code = value_print(cli, &job->value);
    if (code != CLI_DONE || fflush(stdout) != 0 || ferror(stdout)) { /* Check before cli_finish_output(), which may exit. */
        int reason = errno;
        if (mcomp_jobs_retry(jobs, job, 0, 1, cli_timeout_ms(cli), &error) != MCOMP_OK)
            cli_message(cli, "job %" PRIu64 " is free when its lease ends: %s", job->number, error.text);
        errno = reason;
        return cli_finish_output(cli, code);
    }
    enum mcomp_status status = mcomp_jobs_done(jobs, job, long_wait_extend_timeout(grid, cli_timeout_ms(cli), long_wait_remaining_ms(until_ns)), &error);
    if (status == MCOMP_NOT_FOUND)
        return cli_quit(cli, CLI_FAILED, "job %" PRIu64 " was given to another worker meanwhile", job->number);
    return status == MCOMP_OK ? CLI_DONE : cli_fail(cli, &error, true);
}

/** Runs "jobs take". With --wait, also waits for the queue to exist. Never creates the queue, because the producer chooses its settings. */
static enum cli_exit run_take(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct settings *settings = opaque;
    const struct mcomp_jobs_options options = {.must_exist = 1};
    const uint64_t wait_ms = ceil_ms(settings->wait_ns), until_ns = long_wait_deadline_ns(wait_ms < MCOMP_NO_TIMEOUT ? (uint32_t)wait_ms : MCOMP_NO_TIMEOUT);
    struct mcomp_jobs *jobs = NULL;
    struct mcomp_job job = {0};
    struct mcomp_error error;
    enum mcomp_status status;
    do {
        status = jobs ? MCOMP_OK : mcomp_jobs_open(grid, settings->name, &options, &jobs, cli_timeout_ms(cli), &error);
        if (status == MCOMP_OK)
            status = mcomp_jobs_take(jobs, long_wait_remaining_ms(until_ns), 0, &job, cli_timeout_ms(cli), &error);
    } while ((status == MCOMP_NOT_FOUND || long_wait_is_outage(status)) && long_wait_pause_for_retry(until_ns));
    enum cli_exit code;
    if (!jobs)
        code = report_open_error(cli, settings->name, &error);
    else if (status == MCOMP_NOT_FOUND)
        code = cli_quit(cli, CLI_FAILED, "%s has no job that can be taken now", settings->name);
    else
        code = status == MCOMP_OK ? finish_job(cli, grid, jobs, &job, until_ns) : cli_fail(cli, &error, true);
    mcomp_value_free(&job.value);
    mcomp_jobs_close(jobs);
    return code;
}

const struct command command_jobs_take = {
    .name = "jobs take",
    .summary = "take the next job out of a queue, and print it",
    .description = "Print the next job of queue NAME, and remove it. Exits with 1 if there is none,\n"
                   "or none within the time of --wait.",
    .examples = "  mcomp jobs take mails --wait 1h",
    .options = ARG_TABLE(take_options),
    .operands = ARG_TABLE(name_operands),
    .settings_bytes = sizeof(struct settings),
    .run_on_grid = run_take,
    .sessions = 1,
};

/* ---- list ---- */

struct list_context {
    const struct cli *cli;
    enum cli_exit code;
};

static int print_job(void *arg, const struct mcomp_job *job)
{
    static const char *const states[] = {
        [MCOMP_JOB_WAITING] = "waiting", [MCOMP_JOB_DELAYED] = "delayed", [MCOMP_JOB_TAKEN] = "taken", [MCOMP_JOB_FAILED] = "failed"};
    struct list_context *listing = arg;
    size_t bytes;
    char *text = value_text(&job->value, &bytes);
    bool printed = text;
    if (text && listing->cli->json) {
        printed = output_json_line(json_pack("{s:o, s:s, s:i, s:o, s:s, s:o}", "number", output_json_number(job->number), "state", states[job->state],
                                             "attempts", (int)job->attempts, "due_ms", output_json_number(job->due_ms), "type", value_type_name(&job->value),
                                             "value", output_json_bytes(text, bytes)), stdout);
    } else if (text) {
        printf("%" PRIu64 "\t%s\t%" PRIu32 "\t", job->number, states[job->state], job->attempts);
        value_put_escaped(text, bytes);
        putchar('\n');
    }
    free(text);
    if (!printed)
        listing->code = cli_quit(listing->cli, CLI_FAILED, "out of memory, or the output is closed");
    return !printed;
}

static enum cli_exit run_list(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    struct list_context listing = {.cli = cli};
    struct mcomp_jobs *jobs = NULL;
    struct mcomp_error error;
    listing.code = open_queue(cli, grid, ((const struct settings *)opaque)->name, false, &jobs);
    if (listing.code == CLI_DONE && mcomp_jobs_scan(jobs, 0, print_job, &listing, cli_timeout_ms(cli), &error) != MCOMP_OK)
        listing.code = cli_fail(cli, &error, false);
    mcomp_jobs_close(jobs);
    return listing.code;
}

const struct command command_jobs_list = {
    .name = "jobs list",
    .summary = "print all jobs of a queue",
    .description = "Print each job of queue NAME on a line: its number, waiting, delayed, taken or\n"
                   "failed, how often it was taken, and its value, with control characters as \\x0a.\n"
                   "The order means nothing. With --json, each line is a document.",
    .examples = "  mcomp jobs list mails",
    .operands = ARG_TABLE(name_operands),
    .settings_bytes = sizeof(struct settings),
    .run_on_grid = run_list,
    .sessions = 1,
};

/* ---- retry ---- */

struct retry_context {
    const struct cli *cli;
    struct mcomp_jobs *jobs;
    uint64_t number, count; /* A `number` of 0 selects all failed jobs. */
    enum cli_exit code;
};

static int retry_job(void *arg, const struct mcomp_job *job)
{
    struct retry_context *retry = arg;
    struct mcomp_error error;
    if (retry->number && retry->number != job->number)
        return 0;
    enum mcomp_status status = mcomp_jobs_retry(retry->jobs, job, 0, 0, cli_timeout_ms(retry->cli), &error);
    retry->count += status == MCOMP_OK;
    if (status != MCOMP_OK && status != MCOMP_NOT_FOUND) /* NOT_FOUND means that another client retried it. */
        retry->code = cli_fail(retry->cli, &error, true);
    return retry->code != CLI_DONE;
}

static enum cli_exit run_retry(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct settings *settings = opaque;
    struct retry_context retry = {.cli = cli, .number = settings->number};
    struct mcomp_error error;
    retry.code = open_queue(cli, grid, settings->name, false, &retry.jobs);
    if (retry.code == CLI_DONE && mcomp_jobs_scan(retry.jobs, 1, retry_job, &retry, cli_timeout_ms(cli), &error) != MCOMP_OK)
        retry.code = cli_fail(cli, &error, false);
    mcomp_jobs_close(retry.jobs);
    if (retry.code != CLI_DONE)
        return retry.code;
    if (retry.number && retry.count == 0)
        return cli_quit(cli, CLI_FAILED, "%s has no failed job %" PRIu64, settings->name, retry.number);
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:o}", "retried", output_json_number(retry.count))));
    printf("%" PRIu64 " to be tried again\n", retry.count);
    return CLI_DONE;
}

static const struct arg_spec retry_operands[] = {
    NAME_OPERAND, {.name = "NUMBER", .kind = ARG_COUNT, .min = 1, .max = INT64_MAX, .optional = true,
                   .offset = offsetof(struct settings, number), .help = "only this job"},
};

const struct command command_jobs_retry = {
    .name = "jobs retry",
    .summary = "retry the failed jobs of a queue",
    .description = "Let the failed jobs of queue NAME be taken again, or only job NUMBER.",
    .examples = "  mcomp jobs retry mails",
    .operands = ARG_TABLE(retry_operands),
    .settings_bytes = sizeof(struct settings),
    .run_on_grid = run_retry,
    .sessions = 1,
};

/* ---- status ---- */

static enum cli_exit run_status(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    struct mcomp_jobs *jobs = NULL;
    struct mcomp_jobs_counts counts;
    struct mcomp_error error;
    enum cli_exit code = open_queue(cli, grid, ((const struct settings *)opaque)->name, false, &jobs);
    if (code == CLI_DONE && mcomp_jobs_count(jobs, &counts, cli_timeout_ms(cli), &error) != MCOMP_OK)
        code = cli_fail(cli, &error, false);
    if (code == CLI_DONE && cli->json)
        code = cli_json_done(cli, output_json(json_pack("{s:o, s:o, s:o, s:o}", "waiting", output_json_number(counts.waiting), "delayed",
                                                        output_json_number(counts.delayed), "taken", output_json_number(counts.taken), "failed",
                                                        output_json_number(counts.failed))));
    else if (code == CLI_DONE)
        printf("%" PRIu64 " waiting, %" PRIu64 " delayed, %" PRIu64 " taken, %" PRIu64 " failed\n", counts.waiting, counts.delayed, counts.taken,
               counts.failed);
    mcomp_jobs_close(jobs);
    return code;
}

const struct command command_jobs_status = {
    .name = "jobs status",
    .summary = "count the jobs of a queue",
    .description = "Show how many jobs of queue NAME wait, are delayed or taken, or have failed.",
    .examples = "  mcomp jobs status mails",
    .operands = ARG_TABLE(name_operands),
    .settings_bytes = sizeof(struct settings),
    .run_on_grid = run_status,
    .sessions = 1,
};
