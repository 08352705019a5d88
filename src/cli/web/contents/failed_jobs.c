/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/contents/failed_jobs.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/random.h"
#include "base/units.h"
#include "mcomp_jobs.h"

#define TIMEOUT_MS 10000u
#define IN_FLIGHT_MAX 64u

struct job_selection {
    char id[16];
    struct mcomp_jobs *jobs; /* owned */
    struct selected_job {
        uint64_t number, token;
    } *job; /* owned */
    size_t count, capacity;
    bool out_of_memory;
};

static void free_selection(struct job_selection *selection)
{
    if (!selection)
        return;
    mcomp_jobs_close(selection->jobs);
    free(selection->job);
    free(selection);
}

void job_selection_table_open(struct job_selection_table *table)
{
    *table = (struct job_selection_table){0};
    random_fill(&table->count, sizeof table->count); /* a dialog may outlast the process that it has asked */
    pthread_mutex_init(&table->lock, NULL);
}

void job_selection_table_close(struct job_selection_table *table)
{
    for (size_t i = 0; i < JOB_SELECTIONS; i++)
        free_selection(table->slot[i]);
    pthread_mutex_destroy(&table->lock);
}

static int select_job(void *arg, const struct mcomp_job *job)
{
    struct job_selection *selection = arg;
    if (selection->count == selection->capacity) {
        const size_t capacity = selection->capacity ? 2 * selection->capacity : 256;
        struct selected_job *larger = realloc(selection->job, capacity * sizeof *larger);
        selection->out_of_memory = !larger;
        if (!larger)
            return 1;
        selection->job = larger;
        selection->capacity = capacity;
    }
    selection->job[selection->count++] = (struct selected_job){job->number, job->token};
    return 0;
}

enum mcomp_status failed_jobs_select(struct job_selection_table *table, struct mcomp *grid,
                                     const struct web_query *query, json_t **json, struct err *err)
{
    struct mcomp_error error = {.status = MCOMP_RESOURCE_EXHAUSTED, .text = "out of memory"};
    const char *name = query_require(query, "name", err);
    if (!name)
        return err->code;
    struct job_selection *selection = calloc(1, sizeof *selection);
    if (!selection ||
        mcomp_jobs_open(grid, name, &(struct mcomp_jobs_options){.must_exist = 1}, &selection->jobs, TIMEOUT_MS,
                        &error) != MCOMP_OK ||
        mcomp_jobs_scan(selection->jobs, 1, select_job, selection, TIMEOUT_MS, &error) != MCOMP_OK ||
        selection->out_of_memory) {
        const bool is_short = !selection || selection->out_of_memory;
        free_selection(selection);
        return is_short ? err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory")
                        : err_set(err, error.status, "%s", error.text);
    }
    pthread_mutex_lock(&table->lock);
    struct job_selection **slot = &table->slot[++table->count % JOB_SELECTIONS], *evicted = *slot;
    snprintf(selection->id, sizeof selection->id, "%" PRIu32, table->count);
    *json = json_pack("{s:s, s:I}", "selection", selection->id, "count", (json_int_t)selection->count);
    *slot = selection;
    pthread_mutex_unlock(&table->lock);
    free_selection(evicted);
    return MCOMP_OK;
}

/** Removes a selection from the table, and returns it. Returns NULL if there is none with this id. */
static struct job_selection *take_selection(struct job_selection_table *table, const char *id)
{
    struct job_selection *found = NULL;
    pthread_mutex_lock(&table->lock);
    for (size_t i = 0; i < JOB_SELECTIONS && !found; i++) {
        if (table->slot[i] && strcmp(table->slot[i]->id, id) == 0) {
            found = table->slot[i];
            table->slot[i] = NULL;
        }
    }
    pthread_mutex_unlock(&table->lock);
    return found;
}

/** The progress of one change. */
struct job_change {
    size_t submitted, completed, changed;
    struct mcomp_error error; /* the first error; its status is OK until then */
};

static void count_completion(void *arg, const struct mcomp_completion *completion)
{
    struct job_change *change = arg;
    change->completed++;
    change->changed += completion->status == MCOMP_OK;
    if (completion->status != MCOMP_OK && completion->status != MCOMP_NOT_FOUND && change->error.status == MCOMP_OK)
        change->error = *completion->error;
}

static void change_jobs(struct mcomp_queue *queue, const struct job_selection *selection, bool removes,
                        struct job_change *change)
{
    struct mcomp_error error;
    while (change->completed < selection->count && change->error.status == MCOMP_OK) {
        enum mcomp_status status = MCOMP_OK;
        if (change->submitted < selection->count && change->submitted - change->completed < IN_FLIGHT_MAX) {
            const struct selected_job *next = &selection->job[change->submitted++];
            const struct mcomp_job job = {.number = next->number, .token = next->token, .state = MCOMP_JOB_FAILED};
            status = removes ? mcomp_queue_jobs_done(queue, selection->jobs, &job, TIMEOUT_MS, count_completion, change,
                                                     &error)
                             : mcomp_queue_jobs_retry(queue, selection->jobs, &job, 0, 0, TIMEOUT_MS, count_completion,
                                                      change, &error);
        } else {
            (void)mcomp_queue_run(queue, -1);
        }
        if (status != MCOMP_OK)
            change->error = error;
    }
}

static enum mcomp_status change_selection(struct mcomp *grid, const struct job_selection *selection, bool removes,
                                          json_t **json, struct err *err)
{
    const char *verb = removes ? "removed" : "retried";
    struct job_change change = {0};
    struct mcomp_queue *queue;
    if (mcomp_queue_open(grid, &queue, &change.error) == MCOMP_OK) {
        change_jobs(queue, selection, removes, &change);
        mcomp_queue_close(queue);
    }
    *json = json_pack("{s:I, s:I}", verb, (json_int_t)change.changed, "skipped",
                      (json_int_t)(selection->count - change.changed));
    if (change.error.status != MCOMP_OK)
        return err_set(err, change.error.status, "at least %zu were %s, and then: %s", change.changed, verb,
                       change.error.text);
    return MCOMP_OK;
}

enum mcomp_status failed_jobs_change(struct job_selection_table *table, struct mcomp *grid,
                                     const struct web_query *query, bool removes, json_t **json, struct err *err)
{
    const char *id = query_get(query, "selection");
    struct job_selection *selection = id ? take_selection(table, id) : NULL;
    if (!selection)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "this confirmation has expired, so nothing was changed: try again");
    const enum mcomp_status status = change_selection(grid, selection, removes, json, err);
    free_selection(selection);
    return status;
}

static bool require_number(const struct web_query *query, const char *name, uint64_t *number, struct err *err)
{
    const char *text = query_require(query, name, err);
    return text && units_parse_integer(text, number, err) == MCOMP_OK;
}

enum mcomp_status failed_jobs_change_one(struct mcomp *grid, const struct web_query *query, bool removes, json_t **json,
                                         struct err *err)
{
    struct selected_job job;
    struct job_selection selection = {.job = &job, .count = 1};
    struct mcomp_error error;
    const char *name = query_require(query, "name", err);
    if (!name || !require_number(query, "number", &job.number, err) || !require_number(query, "token", &job.token, err))
        return err->code;
    if (mcomp_jobs_open(grid, name, &(struct mcomp_jobs_options){.must_exist = 1}, &selection.jobs, TIMEOUT_MS,
                        &error) != MCOMP_OK)
        return err_set(err, error.status, "%s", error.text);
    const enum mcomp_status status = change_selection(grid, &selection, removes, json, err);
    mcomp_jobs_close(selection.jobs);
    if (status == MCOMP_OK && json_integer_value(json_object_get(*json, "skipped")))
        return err_set(err, MCOMP_NOT_FOUND, "it was retried, removed or replaced meanwhile, so nothing was changed");
    return status;
}
