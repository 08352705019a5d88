/* SPDX-License-Identifier: Apache-2.0 */
/** Sends the load to the grid of $MCOMP_CONFIG, through libmcomp's public call queues. The cache "cache" must exist. */
#include "load.h"
#include "mcomp_jobs.h"

#define TIMEOUT_MS 60000u

static struct mcomp *grid;
static struct mcomp_dict *dict;
static struct mcomp_jobs *jobs;
static struct mcomp_queue *queues[CONNECTIONS_MAX];
static bool has_output[CONNECTIONS_MAX];
/* by caller: its job, or just the value of its get or add */
static struct mcomp_job results[CONNECTIONS_MAX * DEPTH_MAX];
static struct caller *aborted; /* callers to resubmit after a refresh */
static struct mcomp_error error;

static void check(enum mcomp_status status, const struct mcomp_error *cause)
{
    if (status != MCOMP_OK)
        load_fail("%s", cause->text);
}

static void open_queues(enum workload workload, unsigned port, unsigned connections, int *fds)
{
    static const char *const dict_names[] = {
        [WORKLOAD_CACHE] = "cache", [WORKLOAD_DICTIONARY] = "values", [WORKLOAD_COUNTERS] = "counters"};
    const struct mcomp_dict_options options = {.cache = workload == WORKLOAD_CACHE,
                                               .must_exist = workload == WORKLOAD_CACHE};
    (void)port;
    check(mcomp_open(&grid, NULL, NULL, &error), &error);
    if (workload == WORKLOAD_JOBS)
        check(mcomp_jobs_open(grid, "jobs", NULL, &jobs, TIMEOUT_MS, &error), &error);
    else
        check(mcomp_dict_open(grid, dict_names[workload], &options, &dict, TIMEOUT_MS, &error), &error);
    for (unsigned i = 0; i < connections; i++) {
        check(mcomp_queue_open(grid, &queues[i], &error), &error);
        fds[i] = mcomp_queue_fd(queues[i]);
    }
}

static void handle_completion(void *arg, const struct mcomp_completion *completion)
{
    struct caller *caller = arg;
    if (completion->status == MCOMP_ABORTED) {
        caller->next = aborted;
        aborted = caller;
        return;
    }
    check(completion->status, completion->error);
    load_complete(caller, results[caller->number].value.bytes);
}

static struct mcomp_value get_value(const struct caller *caller)
{
    return mcomp_bytes(MCOMP_VALUE_DATA, load_value, caller->value_bytes);
}

static enum mcomp_status submit_call(struct caller *caller)
{
    struct mcomp_queue *queue = queues[caller->connection];
    struct mcomp_job *result = &results[caller->number];
    switch (caller->kind) {
    case CALL_GET:
        return mcomp_queue_dict_get(queue, dict, caller->key, KEY_BYTES, &result->value, TIMEOUT_MS, handle_completion,
                                    caller, &error);
    case CALL_PUT:
        return mcomp_queue_dict_put(queue, dict, caller->key, KEY_BYTES, get_value(caller), 0, MCOMP_PUT_ALWAYS, NULL,
                                    TIMEOUT_MS, handle_completion, caller, &error);
    case CALL_ADD:
        return mcomp_queue_dict_add(queue, dict, caller->key, KEY_BYTES, mcomp_integer(1), 0, &result->value,
                                    TIMEOUT_MS, handle_completion, caller, &error);
    case CALL_PUT_JOB:
        return mcomp_queue_jobs_put(queue, jobs, get_value(caller), 0, NULL, TIMEOUT_MS, handle_completion, caller,
                                    &error);
    case CALL_TAKE_JOB:
        return mcomp_queue_jobs_take(queue, jobs, TIMEOUT_MS, 0, result, TIMEOUT_MS, handle_completion, caller, &error);
    case CALL_FINISH_JOB:
        break;
    }
    return mcomp_queue_jobs_done(queue, jobs, result, TIMEOUT_MS, handle_completion, caller, &error);
}

static void submit(struct caller *caller)
{
    check(submit_call(caller), &error);
    has_output[caller->connection] = true;
}

static bool flush(unsigned connection)
{
    if (has_output[connection])
        mcomp_queue_flush(queues[connection]);
    has_output[connection] = false;
    return false;
}

static void receive(unsigned connection)
{
    mcomp_queue_run(queues[connection], 0);
    if (aborted) /* the structure has grown or moved */
        check(jobs ? mcomp_jobs_refresh(jobs, TIMEOUT_MS, &error) : mcomp_dict_refresh(dict, TIMEOUT_MS, &error),
              &error);
    for (; aborted; aborted = aborted->next)
        submit(aborted);
}

static void close_queues(void)
{
    for (unsigned i = 0; i < CONNECTIONS_MAX; i++)
        mcomp_queue_close(queues[i]);
    for (unsigned i = 0; i < CONNECTIONS_MAX * DEPTH_MAX; i++)
        mcomp_value_free(&results[i].value);
    mcomp_jobs_close(jobs);
    mcomp_dict_close(dict);
    mcomp_close(grid);
}

const struct driver mcomp_driver = {open_queues, submit, flush, receive, close_queues};
