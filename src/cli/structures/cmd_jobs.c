/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp jobs: commands that take, inspect and cancel jobs. */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "base/time_units.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/structures/job_queue.h"
#include "cli/structures/value.h"
#include "client/structures/wait.h"
#include "mcomp_jobs.h"

struct settings {
    const char *name, *key;
    uint64_t wait_ns, number;
};

static const struct arg_spec name_operands[] = {JOB_QUEUE_NAME_OPERAND(settings)};

/* ---- take ---- */

static const struct arg_spec take_options[] = {
    {.name = "wait",
     .letter = 'w',
     .kind = ARG_DURATION,
     .value = "TIME",
     .offset = offsetof(struct settings, wait_ns),
     .help = "if there is no job, wait for one, at most this long:\n90s, 12h; default: do not wait"},
};

/** Prints the job and removes it from the queue, retrying until `until_ns` if the node is down. A job that cannot be
 *  printed is requeued. */
static enum cli_exit finish_job(const struct cli *cli, struct mcomp *grid, struct mcomp_jobs *jobs,
                                const struct mcomp_job *job, uint64_t until_ns)
{
    struct mcomp_error error;
    enum cli_exit code = value_print(cli, &job->value);
    /* Check before cli_finish_output(), which may exit. */
    if (code != CLI_DONE || fflush(stdout) != 0 || ferror(stdout)) {
        int reason = errno;
        if (mcomp_jobs_retry(jobs, job, 0, 1, cli_timeout_ms(cli), &error) != MCOMP_OK)
            cli_message(cli, "job %" PRIu64 " is free when its lease ends: %s", job->number, error.text);
        errno = reason;
        return cli_finish_output(cli, code);
    }
    enum mcomp_status status = mcomp_jobs_done(
        jobs, job, long_wait_extend_timeout(grid, cli_timeout_ms(cli), long_wait_remaining_ms(until_ns)), &error);
    if (status == MCOMP_NOT_FOUND)
        return cli_quit(cli, CLI_FAILED, "job %" PRIu64 " was given to another worker meanwhile", job->number);
    return status == MCOMP_OK ? CLI_DONE : cli_fail(cli, &error, true);
}

/** Runs "jobs take". With --wait, also waits for the queue to exist. Never creates the queue, because the producer
 *  chooses its settings. */
static enum cli_exit run_take(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct settings *settings = opaque;
    const struct mcomp_jobs_options options = {.must_exist = 1};
    const uint64_t wait_ms = args_ceil_ms(settings->wait_ns);
    const uint64_t until_ns = long_wait_deadline_ns((uint32_t)MIN(wait_ms, MCOMP_NO_TIMEOUT));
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
        code = job_queue_report_open_error(cli, settings->name, &error);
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

/* ---- get, cancel ---- */

static const struct arg_spec job_options[] = {
    {.name = "key",
     .kind = ARG_TEXT,
     .value = "KEY",
     .offset = offsetof(struct settings, key),
     .help = "instead of NUMBER: the newest job with this key"},
};
static const struct arg_spec job_operands[] = {JOB_QUEUE_NAME_OPERAND(settings),
                                               JOB_QUEUE_NUMBER_OPERAND(settings, "number of the job")};

/** Opens the queue for a command on one job. On CLI_DONE, the caller must close *jobs. */
static enum cli_exit open_for_job(const struct cli *cli, struct mcomp *grid, const struct settings *settings,
                                  struct mcomp_jobs **jobs)
{
    if (!settings->key == !settings->number)
        return cli_quit(cli, CLI_USAGE, "give either the job's NUMBER or --key");
    return job_queue_open(cli, grid, settings->name, jobs);
}

static enum cli_exit report_job_error(const struct cli *cli, const struct settings *settings,
                                      const struct mcomp_error *error)
{
    if (error->status != MCOMP_NOT_FOUND)
        return cli_fail(cli, error, false);
    if (settings->key)
        return cli_quit(cli, CLI_FAILED, "%s has no job with the key %s; it may be done", settings->name,
                        settings->key);
    return cli_quit(cli, CLI_FAILED, "%s has no job %" PRIu64 "; it may be done", settings->name, settings->number);
}

struct print_context {
    const struct cli *cli;
    enum cli_exit code;
};

static void print_field(const char *label, const char *text, size_t bytes)
{
    printf("%-10s", label);
    value_put_escaped(text, bytes);
    putchar('\n');
}

static void print_details(void *arg, const struct mcomp_job_info *info)
{
    struct print_context *context = arg;
    const struct mcomp_job *job = &info->job;
    char due[UNITS_TEXT_BYTES], when[CLOCK_TEXT_BYTES];
    if (context->cli->json) {
        context->code = cli_json_done(context->cli, output_json(job_json(info)));
        return;
    }
    printf("number    %" PRIu64 "\nstate     %s\nattempts  %" PRIu32 "\n", job->number, job_state_name(job->state),
           job->attempts);
    if (info->key_bytes)
        print_field("key", info->key, info->key_bytes);
    if (job->state == MCOMP_JOB_DELAYED)
        printf("due in    %s\n", units_format_duration(job->due_ms * NS_PER_MS, due));
    if (job->state == MCOMP_JOB_FAILED)
        printf("failed    %s\n", job_format_failure_time(info, when));
    if (info->error[0])
        print_field("error", info->error, strlen(info->error));
    printf("value     ");
    if (!value_put_column(&job->value))
        context->code = cli_quit(context->cli, CLI_FAILED, "out of memory");
    putchar('\n');
}

static enum cli_exit run_get(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct settings *settings = opaque;
    struct mcomp_jobs *jobs = NULL;
    struct mcomp_job_info info = {0};
    struct mcomp_error error;
    struct print_context context = {.cli = cli, .code = open_for_job(cli, grid, settings, &jobs)};
    if (context.code != CLI_DONE)
        return context.code;
    enum mcomp_status status =
        settings->key
            ? mcomp_jobs_get_by_key(jobs, settings->key, strlen(settings->key), &info, cli_timeout_ms(cli), &error)
            : job_queue_visit(jobs, settings->number, print_details, &context, cli_timeout_ms(cli), &error);
    if (status == MCOMP_OK && settings->key)
        print_details(&context, &info);
    mcomp_value_free(&info.job.value);
    mcomp_jobs_close(jobs);
    return status == MCOMP_OK ? context.code : report_job_error(cli, settings, &error);
}

const struct command command_jobs_get = {
    .name = "jobs get",
    .summary = "show a job without taking it",
    .description = "Show the state, attempts, key and value of a job of queue NAME, and when and why\n"
                   "it failed. Exits with 1 if there is no such job, as after it is done.",
    .examples = "  mcomp jobs get mails 1",
    .options = ARG_TABLE(job_options),
    .operands = ARG_TABLE(job_operands),
    .settings_bytes = sizeof(struct settings),
    .run_on_grid = run_get,
    .sessions = 1,
};

static enum cli_exit run_cancel(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct settings *settings = opaque;
    struct mcomp_jobs *jobs = NULL;
    struct mcomp_error error;
    enum cli_exit code = open_for_job(cli, grid, settings, &jobs);
    if (code != CLI_DONE)
        return code;
    enum mcomp_status status = settings->key ? mcomp_jobs_cancel_by_key(jobs, settings->key, strlen(settings->key),
                                                                        cli_timeout_ms(cli), &error)
                                             : mcomp_jobs_cancel(jobs, settings->number, cli_timeout_ms(cli), &error);
    mcomp_jobs_close(jobs);
    if (status != MCOMP_OK)
        return report_job_error(cli, settings, &error);
    return cli->json ? cli_json_done(cli, output_json(json_pack("{s:b}", "cancelled", true))) : CLI_DONE;
}

const struct command command_jobs_cancel = {
    .name = "jobs cancel",
    .summary = "remove a job that no worker has",
    .description = "Remove a waiting, delayed or failed job from queue NAME. Exits with 1 if there\n"
                   "is no such job, or if a worker has it.",
    .examples = "  mcomp jobs cancel mails 1",
    .options = ARG_TABLE(job_options),
    .operands = ARG_TABLE(job_operands),
    .settings_bytes = sizeof(struct settings),
    .run_on_grid = run_cancel,
    .sessions = 1,
};

/* ---- list ---- */

static void print_line(void *arg, const struct mcomp_job_info *info)
{
    struct print_context *context = arg;
    bool printed;
    if (context->code != CLI_DONE)
        return;
    if (context->cli->json) {
        printed = output_json_line(job_json(info), stdout);
    } else {
        printf("%" PRIu64 "\t%s\t%" PRIu32 "\t", info->job.number, job_state_name(info->job.state), info->job.attempts);
        printed = value_put_column(&info->job.value);
        putchar('\n');
    }
    if (!printed)
        context->code = cli_quit(context->cli, CLI_FAILED, "out of memory, or the output is closed");
}

static enum cli_exit run_list(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    struct mcomp_jobs *jobs = NULL;
    struct mcomp_error error;
    struct print_context context = {.cli = cli,
                                    .code = job_queue_open(cli, grid, ((const struct settings *)opaque)->name, &jobs)};
    uint64_t cursor = 0;
    for (bool more = true; context.code == CLI_DONE && more; more = cursor != 0)
        if (mcomp_jobs_list(jobs, 0, JOB_QUEUE_PAGE_JOBS, &cursor, print_line, &context, cli_timeout_ms(cli), &error) !=
            MCOMP_OK)
            context.code = cli_fail(cli, &error, false);
    mcomp_jobs_close(jobs);
    return context.code;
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

/* ---- status ---- */

static enum cli_exit run_status(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    struct mcomp_jobs *jobs = NULL;
    struct mcomp_jobs_counts counts;
    struct mcomp_error error;
    enum cli_exit code = job_queue_open(cli, grid, ((const struct settings *)opaque)->name, &jobs);
    if (code == CLI_DONE && mcomp_jobs_count(jobs, &counts, cli_timeout_ms(cli), &error) != MCOMP_OK)
        code = cli_fail(cli, &error, false);
    if (code == CLI_DONE && cli->json)
        code = cli_json_done(
            cli, output_json(json_pack("{s:o, s:o, s:o, s:o}", "waiting", output_json_number(counts.waiting), "delayed",
                                       output_json_number(counts.delayed), "taken", output_json_number(counts.taken),
                                       "failed", output_json_number(counts.failed))));
    else if (code == CLI_DONE)
        printf("%" PRIu64 " waiting, %" PRIu64 " delayed, %" PRIu64 " taken, %" PRIu64 " failed\n", counts.waiting,
               counts.delayed, counts.taken, counts.failed);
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

/* ---- clear ---- */

struct clear_settings {
    const char *name;
};

static const struct arg_spec clear_operands[] = {JOB_QUEUE_NAME_OPERAND(clear_settings)};

static enum cli_exit run_clear(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const char *name = ((const struct clear_settings *)opaque)->name;
    struct mcomp_jobs *jobs = NULL;
    struct mcomp_error error;
    enum cli_exit code = job_queue_open(cli, grid, name, &jobs);
    if (code == CLI_DONE && mcomp_jobs_clear(jobs, cli_timeout_ms(cli), &error) != MCOMP_OK)
        code = cli_fail(cli, &error, false);
    if (code == CLI_DONE && cli->json)
        code = cli_json_done(cli, output_json(json_pack("{s:o}", "cleared", output_json_text(name))));
    mcomp_jobs_close(jobs);
    return code;
}

const struct command command_jobs_clear = {
    .name = "jobs clear",
    .summary = "remove all jobs of a queue",
    .description = "Remove all jobs of queue NAME, including taken and failed ones, without asking.\n"
                   "Programs can go on using it.",
    .examples = "  mcomp jobs clear mails",
    .operands = ARG_TABLE(clear_operands),
    .settings_bytes = sizeof(struct clear_settings),
    .run_on_grid = run_clear,
    .sessions = 1,
};
