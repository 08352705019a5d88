/* SPDX-License-Identifier: Apache-2.0 */
/** Helpers shared by the "mcomp jobs" commands and the web page. */
#ifndef CLI_STRUCTURES_JOB_QUEUE_H
#define CLI_STRUCTURES_JOB_QUEUE_H

#include <jansson.h>

#include "base/clock.h"
#include "cli/cli.h"
#include "mcomp_jobs.h"

#define JOB_QUEUE_PAGE_JOBS 1000u /* Jobs per page when reading a whole queue. */

/* Arguments of several commands. `settings` is the tag of the command's settings struct. */
#define JOB_QUEUE_NAME_OPERAND(settings) \
    {.name = "NAME", .kind = ARG_TEXT, .offset = offsetof(struct settings, name), .help = "name of the queue"}
#define JOB_QUEUE_NUMBER_OPERAND(settings, text)  \
    {.name = "NUMBER",                            \
     .kind = ARG_COUNT,                           \
     .min = 1,                                    \
     .max = INT64_MAX,                            \
     .optional = true,                            \
     .offset = offsetof(struct settings, number), \
     .help = (text)}
#define JOB_QUEUE_ATTEMPTS_OPTION(settings)         \
    {.name = "attempts",                            \
     .kind = ARG_COUNT,                             \
     .value = "N",                                  \
     .min = 1,                                      \
     .max = 10000,                                  \
     .offset = offsetof(struct settings, attempts), \
     .help = "jobs fail after this many attempts; default: as in\nthe existing queue, or 5"}

/** Reports an error of mcomp_jobs_open(), and returns the exit code. */
enum cli_exit job_queue_report_open_error(const struct cli *cli, const char *name, const struct mcomp_error *error);

/** Opens an existing queue. Reports any error. On CLI_DONE, the caller must close *jobs. */
enum cli_exit job_queue_open(const struct cli *cli, struct mcomp *grid, const char *name, struct mcomp_jobs **jobs);

/** Calls `visitor` for the job with this number. Errors: those of
 *  mcomp_jobs_get(). */
MUST_CHECK enum mcomp_status job_queue_visit(struct mcomp_jobs *jobs, uint64_t number, mcomp_job_info_visitor visitor,
                                             void *arg, uint32_t timeout_ms, struct mcomp_error *error);

/** Returns "waiting", "delayed", "taken" or "failed". */
const char *job_state_name(enum mcomp_job_state state);

/** Returns a job as a JSON object, or NULL if out of memory. */
json_t *job_json(const struct mcomp_job_info *info);

/** Formats the time at which a job failed, or returns "unknown". */
const char *job_format_failure_time(const struct mcomp_job_info *info, char text[CLOCK_TEXT_BYTES]);

#endif
