/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp jobs failed, retry and remove: commands for failed jobs. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/structures/job_queue.h"
#include "cli/structures/value.h"

#define SHOWN_VALUE_BYTES 200u

struct failed_settings {
    const char *name;
    uint64_t number, limit, cursor;
    bool all;
};

#define ALL_OPTION(text) \
    {.name = "all", .kind = ARG_FLAG, .offset = offsetof(struct failed_settings, all), .help = (text)}

/* ---- failed ---- */

static const struct failed_settings list_defaults = {.limit = 100};
static const struct arg_spec list_options[] = {
    {.name = "limit",
     .kind = ARG_COUNT,
     .value = "N",
     .min = 1,
     .max = 10000,
     .offset = offsetof(struct failed_settings, limit),
     .help = "jobs on a page; default 100"},
    {.name = "cursor",
     .kind = ARG_COUNT,
     .value = "N",
     .max = UINT64_MAX,
     .offset = offsetof(struct failed_settings, cursor),
     .help = "continue with the page that the previous one named"},
    ALL_OPTION("print all pages"),
};
static const struct arg_spec list_operands[] = {JOB_QUEUE_NAME_OPERAND(failed_settings)};

struct failed_page {
    json_t *jobs; /* Collects the jobs for --json, else NULL. */
    bool out_of_memory;
};

static void add_to_page(void *arg, const struct mcomp_job_info *info)
{
    struct failed_page *page = arg;
    char when[CLOCK_TEXT_BYTES];
    if (page->jobs) {
        page->out_of_memory |= json_array_append_new(page->jobs, job_json(info)) != 0;
        return;
    }
    printf("%" PRIu64 "\t%s\t%" PRIu32 "\t", info->job.number, job_format_failure_time(info, when), info->job.attempts);
    value_put_escaped(info->error, strlen(info->error));
    putchar('\t');
    struct mcomp_value shown = info->job.value;
    if (shown.bytes > SHOWN_VALUE_BYTES)
        shown.bytes = text_whole(shown.data, SHOWN_VALUE_BYTES);
    page->out_of_memory |= !value_put_column(&shown);
    puts(shown.bytes < info->job.value.bytes ? "..." : "");
}

/** Prints the page at *cursor, and advances the cursor. */
static enum cli_exit print_page(const struct cli *cli, struct mcomp_jobs *jobs, uint32_t limit, uint64_t *cursor)
{
    struct failed_page page = {.jobs = cli->json ? json_array() : NULL};
    struct mcomp_error error;
    enum cli_exit code = CLI_DONE;
    if (cli->json && !page.jobs)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    if (mcomp_jobs_list(jobs, 1, limit, cursor, add_to_page, &page, cli_timeout_ms(cli), &error) != MCOMP_OK)
        code = cli_fail(cli, &error, false);
    else if (page.out_of_memory)
        code = cli_quit(cli, CLI_FAILED, "out of memory");
    else if (cli->json)
        code = cli_json_done(cli, output_json(json_pack("{s:O, s:o}", "jobs", page.jobs, "next",
                                                        *cursor ? output_json_value(*cursor) : json_null())));
    json_decref(page.jobs);
    return cli_finish_output(cli, code);
}

static enum cli_exit run_list(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct failed_settings *settings = opaque;
    struct mcomp_jobs *jobs = NULL;
    uint64_t cursor = settings->cursor;
    enum cli_exit code = job_queue_open(cli, grid, settings->name, &jobs);
    for (bool more = true; code == CLI_DONE && more; more = settings->all && cursor)
        code = print_page(cli, jobs, (uint32_t)settings->limit, &cursor);
    if (code == CLI_DONE && cursor && !cli->json)
        cli_message(cli, "there may be more: continue with --cursor %" PRIu64 ", or use --all", cursor);
    mcomp_jobs_close(jobs);
    return code;
}

const struct command command_jobs_failed = {
    .name = "jobs failed",
    .summary = "print failed jobs with their errors",
    .description = "Print a page of the failed jobs of queue NAME, each on a line: its number, when\n"
                   "it failed, its attempts, its error and the first 200 bytes of its value, with\n"
                   "control characters as \\x0a. The order means nothing. With --json, each page is a\n"
                   "document with whole values, and \"next\" is the cursor of the next page, or null.",
    .examples = "  mcomp jobs failed mails\n"
                "  mcomp --json jobs failed mails --all | jq -r '.jobs[].error'",
    .options = ARG_TABLE(list_options),
    .operands = ARG_TABLE(list_operands),
    .defaults = &list_defaults,
    .settings_bytes = sizeof list_defaults,
    .run_on_grid = run_list,
    .sessions = 1,
};

/* ---- retry, remove ---- */

static const struct arg_spec change_operands[] = {JOB_QUEUE_NAME_OPERAND(failed_settings),
                                                  JOB_QUEUE_NUMBER_OPERAND(failed_settings, "only this job")};

static void copy_without_value(void *arg, const struct mcomp_job_info *info)
{
    *(struct mcomp_job *)arg =
        (struct mcomp_job){.number = info->job.number, .token = info->job.token, .state = info->job.state};
}

/** Retries or removes one failed job. Its token ensures that nothing happens if another client has retried it
 *  meanwhile. */
static enum cli_exit change_one(const struct cli *cli, struct mcomp_jobs *jobs, const struct failed_settings *settings,
                                bool remove)
{
    const uint32_t timeout_ms = cli_timeout_ms(cli);
    struct mcomp_job job = {0};
    struct mcomp_error error;
    enum mcomp_status status = job_queue_visit(jobs, settings->number, copy_without_value, &job, timeout_ms, &error);
    if (status == MCOMP_OK && job.state != MCOMP_JOB_FAILED)
        return cli_quit(cli, CLI_FAILED, "%s has no failed job %" PRIu64 ": it is %s", settings->name, settings->number,
                        job_state_name(job.state));
    bool is_found = status == MCOMP_OK;
    if (is_found)
        status = remove ? mcomp_jobs_done(jobs, &job, timeout_ms, &error)
                        : mcomp_jobs_retry(jobs, &job, 0, 0, timeout_ms, &error);
    if (status == MCOMP_NOT_FOUND)
        return cli_quit(cli, CLI_FAILED, "%s has no failed job %" PRIu64, settings->name, settings->number);
    return status == MCOMP_OK ? CLI_DONE : cli_fail(cli, &error, is_found);
}

static enum cli_exit change_all(const struct cli *cli, struct mcomp_jobs *jobs, bool remove, uint64_t *count)
{
    struct mcomp_error error;
    *count = 0;
    if ((remove ? mcomp_jobs_remove_failed : mcomp_jobs_retry_failed)(jobs, count, cli_timeout_ms(cli), &error) ==
        MCOMP_OK)
        return CLI_DONE;
    if (*count)
        cli_message(cli, "at least %" PRIu64 " were %s before the error", *count, remove ? "removed" : "retried");
    return cli_fail(cli, &error, false);
}

static enum cli_exit change_failed_jobs(const struct cli *cli, struct mcomp *grid,
                                        const struct failed_settings *settings, bool remove)
{
    struct mcomp_jobs *jobs = NULL;
    uint64_t count = 1;
    if (settings->all && settings->number)
        return cli_quit(cli, CLI_USAGE, "give either NUMBER or --all");
    enum cli_exit code = job_queue_open(cli, grid, settings->name, &jobs);
    if (code == CLI_DONE)
        code = settings->number ? change_one(cli, jobs, settings, remove) : change_all(cli, jobs, remove, &count);
    mcomp_jobs_close(jobs);
    if (code != CLI_DONE)
        return code;
    if (cli->json)
        return cli_json_done(
            cli, output_json(json_pack("{s:o}", remove ? "removed" : "retried", output_json_number(count))));
    printf("%" PRIu64 " %s\n", count, remove ? "removed" : "to be tried again");
    return CLI_DONE;
}

static enum cli_exit run_retry(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    return change_failed_jobs(cli, grid, opaque, false);
}

static const struct arg_spec retry_options[] = {ALL_OPTION("all failed jobs; the default without NUMBER")};

const struct command command_jobs_retry = {
    .name = "jobs retry",
    .summary = "retry the failed jobs of a queue",
    .description = "Let the failed jobs of queue NAME be taken again, or only job NUMBER.",
    .examples = "  mcomp jobs retry mails",
    .options = ARG_TABLE(retry_options),
    .operands = ARG_TABLE(change_operands),
    .settings_bytes = sizeof(struct failed_settings),
    .run_on_grid = run_retry,
    .sessions = 1,
};

static enum cli_exit run_remove(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct failed_settings *settings = opaque;
    if (!settings->all && !settings->number)
        return cli_quit(cli, CLI_USAGE, "give the NUMBER of a failed job, or --all to remove all of them");
    return change_failed_jobs(cli, grid, settings, true);
}

static const struct arg_spec remove_options[] = {ALL_OPTION("all failed jobs")};

const struct command command_jobs_remove = {
    .name = "jobs remove",
    .summary = "remove failed jobs from a queue",
    .description = "Remove the failed job NUMBER from queue NAME, or all failed jobs, without\n"
                   "asking. 'mcomp jobs cancel' removes a job that has not failed.",
    .examples = "  mcomp jobs remove mails --all",
    .options = ARG_TABLE(remove_options),
    .operands = ARG_TABLE(change_operands),
    .settings_bytes = sizeof(struct failed_settings),
    .run_on_grid = run_remove,
    .sessions = 1,
};
