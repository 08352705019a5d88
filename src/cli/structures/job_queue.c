/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/structures/job_queue.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/time_units.h"
#include "cli/output/output.h"
#include "cli/structures/value.h"
#include "core/regions/format.h"

enum cli_exit job_queue_report_open_error(const struct cli *cli, const char *name, const struct mcomp_error *error)
{
    if (error->status == MCOMP_NOT_FOUND)
        return cli_quit(cli, CLI_FAILED, "there is no queue %s%s", name,
                        region_is_structure_name(name) ? "" : ": 'mcomp jobs put' creates it");
    return cli_fail(cli, error, false);
}

enum cli_exit job_queue_open(const struct cli *cli, struct mcomp *grid, const char *name, struct mcomp_jobs **jobs)
{
    const struct mcomp_jobs_options options = {.must_exist = 1};
    struct mcomp_error error;
    enum mcomp_status status = mcomp_jobs_open(grid, name, &options, jobs, cli_timeout_ms(cli), &error);
    return status == MCOMP_OK ? CLI_DONE : job_queue_report_open_error(cli, name, &error);
}

enum mcomp_status job_queue_visit(struct mcomp_jobs *jobs, uint64_t number, mcomp_job_info_visitor visitor, void *arg,
                                  uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_job_info info = {0};
    enum mcomp_status status = mcomp_jobs_get(jobs, number, &info, timeout_ms, error);
    if (status == MCOMP_OK)
        visitor(arg, &info);
    mcomp_value_free(&info.job.value);
    return status;
}

const char *job_state_name(enum mcomp_job_state state)
{
    static const char *const names[] = {"unknown", [MCOMP_JOB_WAITING] = "waiting", [MCOMP_JOB_DELAYED] = "delayed",
                                        [MCOMP_JOB_TAKEN] = "taken", [MCOMP_JOB_FAILED] = "failed"};
    return names[(unsigned)state < sizeof names / sizeof *names ? state : 0];
}

json_t *job_json(const struct mcomp_job_info *info)
{
    const struct mcomp_job *job = &info->job;
    size_t bytes;
    char *text = value_text(&job->value, &bytes);
    if (!text)
        return NULL;
    json_t *json =
        json_pack("{s:o, s:s, s:i, s:o, s:s, s:o, s:o, s:o, s:o}", "number", output_json_number(job->number), "state",
                  job_state_name(job->state), "attempts", (int)job->attempts, "due_ms", output_json_number(job->due_ms),
                  "type", value_type_name(&job->value), "value", output_json_bytes(text, bytes), "key",
                  info->key_bytes ? output_json_bytes(info->key, info->key_bytes) : json_null(), "error",
                  info->error[0] ? output_json_bytes(info->error, strlen(info->error)) : json_null(), "failed_at_ms",
                  info->failed_at_ms ? output_json_number(info->failed_at_ms) : json_null());
    free(text);
    return json;
}

const char *job_format_failure_time(const struct mcomp_job_info *info, char text[CLOCK_TEXT_BYTES])
{
    return info->failed_at_ms ? clock_format_utc(info->failed_at_ms * NS_PER_MS, text) : "unknown";
}
