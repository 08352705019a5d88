/* SPDX-License-Identifier: Apache-2.0 */
/** Retries or removes failed jobs of a queue: exactly those that the user saw, or that were counted for the user. */
#ifndef CLI_WEB_FAILED_JOBS_H
#define CLI_WEB_FAILED_JOBS_H

#include <pthread.h>
#include <stdbool.h>

#include <jansson.h>

#include "cli/web/query.h"
#include "mcomp.h"

#define JOB_SELECTIONS 8u

struct job_selection;

/** The newest selections. Owned by struct web; thread-safe. */
struct job_selection_table {
    pthread_mutex_t lock;
    struct job_selection *slot[JOB_SELECTIONS]; /* owned; at their number modulo JOB_SELECTIONS, or NULL */
    uint32_t count;                             /* number of the newest selection */
};

void job_selection_table_open(struct job_selection_table *table);
void job_selection_table_close(struct job_selection_table *table);

/** Selects the jobs that have failed in the queue that the parameter `name` names, and returns {"selection": TEXT,
 *  "count": N}. The caller releases *json. Errors: INVALID_ARGUMENT; those of mcomp_jobs_open() and mcomp_jobs_scan().
 */
MUST_CHECK enum mcomp_status failed_jobs_select(struct job_selection_table *table, struct mcomp *grid,
                                                const struct web_query *query, json_t **json, struct err *err);

/** Uses up the parameter `selection`, and returns {"removed" or "retried": N, "skipped": N}. A job is skipped if
 * anything has happened to it since it was selected. The caller releases *json. Errors: INVALID_ARGUMENT if the
 * selection is unknown; those of mcomp_jobs_done(). */
MUST_CHECK enum mcomp_status failed_jobs_change(struct job_selection_table *table, struct mcomp *grid,
                                                const struct web_query *query, bool removes, json_t **json,
                                                struct err *err);

/** Retries or removes the job that the parameters `name`, `number` and `token` identify, as rows.h lists it. Returns
 * the same as failed_jobs_change(). Errors: INVALID_ARGUMENT; NOT_FOUND if anything has happened to the job since it
 * was listed; those of mcomp_jobs_open() and mcomp_jobs_done(). */
MUST_CHECK enum mcomp_status failed_jobs_change_one(struct mcomp *grid, const struct web_query *query, bool removes,
                                                    json_t **json, struct err *err);

#endif
