/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/tables/node_job.h"

#include <stdio.h>
#include <string.h>

struct node_job {
    size_t table_count;
    uint64_t id; /* 0 until the job is prepared. */
    bool is_done;
    struct err outcome;
    struct node_job_result *result;
};

static bool take_state(const struct query *query, const Mcomp__V1__Response *response)
{
    struct node_job *job = query->arg;
    struct node_job_result *result = job->result;
    const Mcomp__V1__RestoreResult *state = response->restore;
    if (!state->job || state->n_rows > job->table_count ||
        (state->done && state->status < MCOMP__V1__STATUS__STATUS_OK))
        return false;
    /* CANCELLED means that the node has stopped before the job changed anything. */
    const bool is_cancelled = state->done && state->status == MCOMP__V1__STATUS__STATUS_CANCELLED;
    job->id = is_cancelled ? 0 : state->job;
    job->is_done = state->done && !is_cancelled;
    result->has_changed = job->is_done ? state->changed : job->id != 0;
    if (!job->is_done)
        return true;
    if (state->status != MCOMP__V1__STATUS__STATUS_OK)
        (void)err_set(&job->outcome, (enum mcomp_status)(state->status - 1), "%s", state->message);
    snprintf(result->file, sizeof result->file, "%s", state->file);
    result->cut_utc_ns = state->cut_utc_ns;
    for (size_t i = 0; result->rows && i < state->n_rows; i++)
        result->rows[i] = state->rows[i];
    return true;
}

enum mcomp_status node_job_run(struct mcomp *grid, Mcomp__V1__RestoreSpec *spec, struct node_job_result *result,
                               struct mcomp_error *error)
{
    Mcomp__V1__Restore request = MCOMP__V1__RESTORE__INIT;
    struct node_job job = {.table_count = spec->n_tables, .result = result};
    result->has_changed = false;
    while (!job.is_done) {
        request.prepare = job.id ? NULL : spec;
        request.run = job.id;
        if (call_node(grid, WIRE_OP_RESTORE, mcomp_nodes(grid) - 1, &request, take_state, &job,
                      spec->request_timeout_ms, error) != MCOMP_OK) {
            const size_t length = strlen(error->text);
            snprintf(error->text + length, sizeof error->text - length, "%s", job.id ? "; its outcome is unknown" : "");
            return error->status;
        }
    }
    return job.outcome.code == MCOMP_OK ? MCOMP_OK
                                        : error_set(error, job.outcome.code, 0, MCOMP_NO_NODE, "%s", job.outcome.text);
}
