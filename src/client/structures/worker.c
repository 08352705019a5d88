/* SPDX-License-Identifier: Apache-2.0 */
/** Takes a worker's jobs, and stops it.
 *
 *  With one job queue, the take itself waits on the node. With several, a waiting take could deliver a job from each,
 *  so the worker tries them in order without waiting, and then sleeps until a JobWait on one of them reports a job.
 *  After a job that ended a long sleep, the queues are probably empty, so it goes back to sleep without trying them.
 *  With many queues, one request for each node replaces the attempts and the JobWaits (worker_groups.h). */
#include "client/structures/worker.h"

#include <poll.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/minmax.h"
#include "base/time_units.h"
#include "client/queue.h"
#include "client/structures/dict_operation.h"
#include "client/structures/wait.h"
#include "client/structures/worker_groups.h"
#include "client/submit.h"

#define DEFAULT_GRACE_MS 8000u /* Docker kills a container 10 s after SIGTERM */
#define SLOW_NODE_MS 5000u     /* how long a node that is connected but silent may hold up queues of lower priority */
#define CONNECT_CHECK_MS 20u   /* how often a take checks whether its node has turned out to be unreachable */
#define RENEWERS_MAX 8u        /* only the queues of so many recent jobs keep their idle renewer threads */
#define LONG_SLEEP_MS 1000u
#define REPORT_AGE_MAX_MS 20u /* a worker that wakes up later than this after a node's response asks again */

static uint64_t after_ms(uint64_t ms)
{
    return clock_mono_ns() + ms * NS_PER_MS;
}

/* ---- stopping ---- */

void mcomp_worker_stop(struct mcomp_worker *worker)
{
    int saved_errno = errno;
    uint64_t running = NEVER;
    if (!atomic_compare_exchange_strong(&worker->grace_end_ns, &running, after_ms(worker->options.grace_ms)))
        atomic_store(&worker->grace_end_ns, 0);
    (void)eventfd_write(worker->stop_fd, 1);
    (void)eventfd_write(worker->watchdog_fd, 1);
    errno = saved_errno;
}

uint32_t mcomp_worker_time_left_ms(const struct mcomp_worker *worker)
{
    return long_wait_remaining_ms(atomic_load(&worker->grace_end_ns));
}

static bool is_stopped(const struct mcomp_worker *worker)
{
    return atomic_load(&worker->grace_end_ns) != NEVER;
}

/* ---- requests ---- */

static void record_failure(struct job_source *source, enum mcomp_status status, const struct mcomp_error *error)
{
    source->error = *error;
    if (source->is_missing && (status == MCOMP_RESOURCE_EXHAUSTED || long_wait_is_outage(status))) {
        source->is_down = true; /* during an outage, each attempt holds up the other queues */
        source->retry_ns = after_ms(long_wait_is_outage(status) && source->worker->count > 1 ? 4 * SLOW_NODE_MS
                                                                                             : LONG_WAIT_FULL_PAUSE_MS);
    } else if (long_wait_is_outage(status)) {
        source->is_down = true;
        source->retry_ns = after_ms(WORKER_OUTAGE_PAUSE_MS);
    } else {
        source->status = status;
    }
    source->worker->has_event = true;
}

static void on_take_done(void *arg, const struct mcomp_completion *completion)
{
    struct job_source *source = arg;
    source->is_taking = source->is_down = source->needs_take = false;
    source->has_job = completion->status == MCOMP_OK;
    source->has_moved = completion->status == MCOMP_ABORTED;
    source->worker->has_event |= source->has_job || source->has_moved;
    if (!source->has_job && !source->has_moved && completion->status != MCOMP_NOT_FOUND)
        record_failure(source, completion->status, completion->error);
}

static bool store_wait_result(const struct query *query, const Mcomp__V1__Response *response)
{
    struct job_source *source = query->arg;
    source->is_ready = response->job_wait->ready;
    return true;
}

static void on_wait_done(void *arg, const struct mcomp_completion *completion)
{
    struct job_source *source = arg;
    source->worker->has_event |= completion->status != MCOMP_OK || source->is_ready || source->is_down;
    source->is_waiting = source->is_down = false;
    if (completion->status == MCOMP_NOT_FOUND) {
        location_mark_stale(&source->jobs->structure.location, &source->part, false);
        source->has_moved = true;
    } else if (completion->status != MCOMP_OK) {
        record_failure(source, completion->status, completion->error);
    }
}

/** Puts off opening the other queues that may meet the same outage, since each attempt would block the worker. */
static void postpone_opening(struct mcomp_worker *worker, const struct mcomp_error *outage)
{
    for (struct job_source *source = worker->sources; source < worker->sources + worker->count; source++)
        if (source->is_missing && (source->error.status == MCOMP_OK ||
                                   (long_wait_is_outage(source->error.status) && source->error.node == outage->node)))
            record_failure(source, outage->status, outage);
}

/** Sends a take. Its timeout lasts as long as the caller's wait, because a take that timed out during an outage might
 *  have obtained a job. */
static void start_take(struct job_source *source, uint64_t until_ns, uint32_t timeout_ms)
{
    struct mcomp_worker *worker = source->worker;
    struct mcomp_error error;
    enum mcomp_status status = MCOMP_OK;
    uint32_t wait_ms = worker->count == 1 ? long_wait_next_request_ms(until_ns) : 0;
    timeout_ms = long_wait_extend_timeout(worker->grid, timeout_ms, long_wait_remaining_ms(until_ns));
    if (source->has_moved)
        status = structure_probe(&source->jobs->structure, true, SLOW_NODE_MS, &error);
    if (source->has_moved && status == MCOMP_OK)
        status = mcomp_jobs_refresh(source->jobs, SLOW_NODE_MS, &error);
    source->is_missing = status == MCOMP_RESOURCE_EXHAUSTED || (source->is_missing && status != MCOMP_OK);
    if (source->is_missing && long_wait_is_outage(status))
        postpone_opening(worker, &error);
    if (status == MCOMP_OK)
        status = mcomp_queue_jobs_take(worker->queue, source->jobs, wait_ms, worker->options.lease_ms, &source->job,
                                       timeout_ms, on_take_done, source, &error);
    source->is_taking = status == MCOMP_OK;
    if (status != MCOMP_OK)
        record_failure(source, status, &error);
}

/** Sends a JobWait, unless one is in flight or the source is pausing. For a node that was down, it does not wait, and
 *  only tests whether it is back. */
static void start_wait(struct job_source *source, uint32_t timeout_ms)
{
    struct mcomp_worker *worker = source->worker;
    struct mcomp_error error;
    if (source->is_waiting || source->is_taking || clock_mono_ns() < source->retry_ns)
        return;
    if (source->is_missing) { /* the next take tries to create the queue */
        source->is_down = false;
        worker->has_event = true;
        return;
    }
    source->part = dict_first_part(&source->jobs->structure);
    source->part_message = dict_part_to_message(&source->part);
    source->wait = (Mcomp__V1__JobWait)MCOMP__V1__JOB_WAIT__INIT;
    source->wait.part = &source->part_message;
    source->wait.tolerates_drop = true;
    source->wait.wait_ms = source->is_down ? 0 : long_wait_next_request_ms(NEVER);
    source->query = query_create(WIRE_OP_JOB_WAIT, &source->wait, store_wait_result, source);
    struct submission submission = {.kind = WIRE_OP_JOB_WAIT,
                                    .node = split_node(&worker->grid->segment, source->part.address),
                                    .query = &source->query};
    timeout_ms = long_wait_extend_timeout(worker->grid, timeout_ms, source->wait.wait_ms);
    enum mcomp_status status = submit_async(worker->queue, &submission, timeout_ms, on_wait_done, source, &error);
    source->is_waiting = status == MCOMP_OK;
    if (status != MCOMP_OK)
        record_failure(source, status, &error);
}

/** Sends pending requests, and handles responses. Returns after the first activity, when the worker is stopped, or at
 *  `until_ns`. */
static void run_queue(struct mcomp_worker *worker, uint64_t until_ns)
{
    struct pollfd fds[] = {{.fd = mcomp_queue_fd(worker->queue), .events = POLLIN},
                           {.fd = worker->stop_fd, .events = POLLIN}};
    mcomp_queue_flush(worker->queue);
    (void)poll(fds, 2, (int)earlier(long_wait_remaining_ms(until_ns), INT32_MAX));
    (void)mcomp_queue_run(worker->queue, 0);
}

/** Returns true if a take is in flight, or a JobSelect that stands in for takes. */
static bool has_take_in_flight(const struct mcomp_worker *worker)
{
    for (size_t i = 0; i < worker->count; i++)
        if (worker->sources[i].is_taking || (worker->sources[i].group && worker->sources[i].group->poll.is_in_flight))
            return true;
    return false;
}

static bool is_unreachable(struct job_source *source)
{
    const struct wire_part part = dict_first_part(&source->jobs->structure);
    return jobs_node_is_unreachable(source->worker->queue, &part);
}

/** Returns the jobs that were taken but not handed out, without counting their attempts. If that fails, their leases
 *  expire. */
static void return_unused_jobs(struct mcomp_worker *worker)
{
    for (struct job_source *source = worker->sources; source < worker->sources + worker->count; source++) {
        if (source->has_job)
            (void)!jobs_release(source->jobs, &source->job, false, MCOMP_TIMEOUT_DEFAULT);
        source->has_job = false;
    }
}

/** Ends the takes in flight. A take may already have obtained a job, so this waits for its outcome, unless its node is
 *  unreachable. A silent node gets the grace period, but at least WORKER_FINISH_MS. */
static void abandon_takes(struct mcomp_worker *worker)
{
    uint64_t earliest_end_ns = after_ms(WORKER_FINISH_MS);
    transact_interrupt(worker->queue);
    for (struct job_source *source = worker->sources; source < worker->sources + worker->count; source++) {
        while (source->is_taking && !is_unreachable(source) &&
               (clock_mono_ns() < earliest_end_ns || (is_stopped(worker) && mcomp_worker_time_left_ms(worker) > 0)))
            (void)mcomp_queue_run(worker->queue, CONNECT_CHECK_MS);
    }
    mcomp_queue_cancel(worker->queue);
    return_unused_jobs(worker);
}

/* ---- taking ---- */

/** Returns the first source that has a job or an error, or NULL. */
static struct job_source *find_result(struct mcomp_worker *worker)
{
    for (struct job_source *source = worker->sources; source < worker->sources + worker->count; source++)
        if (source->has_job || source->status != MCOMP_OK)
            return source;
    return NULL;
}

static void take_from_one(struct mcomp_worker *worker, uint64_t until_ns, uint32_t timeout_ms)
{
    struct job_source *source = worker->sources;
    do {
        start_take(source, until_ns, timeout_ms);
        while (source->is_taking && !is_stopped(worker))
            run_queue(worker, NEVER);
        while (source->is_down && !is_stopped(worker) && clock_mono_ns() < earlier(source->retry_ns, until_ns))
            run_queue(worker, earlier(source->retry_ns, until_ns));
    } while (!is_stopped(worker) && !find_result(worker) &&
             (clock_mono_ns() < until_ns || (source->has_moved && !source->is_down)));
}

/** Returns true if the source's node has left the take of another queue unanswered. */
static bool is_node_slow(struct job_source *source)
{
    const struct mcomp_worker *worker = source->worker;
    uint32_t node = split_node(&worker->grid->segment, dict_first_part(&source->jobs->structure).address);
    for (const struct job_source *other = worker->sources; other < worker->sources + worker->count; other++)
        if (other->is_taking &&
            split_node(&worker->grid->segment, dict_first_part(&other->jobs->structure).address) == node)
            return true;
    return false;
}

/** Tries to take a job without waiting for one. If the node is unreachable or slow, leaves the take in flight. */
static void try_source(struct job_source *source, uint64_t until_ns, uint32_t timeout_ms)
{
    struct mcomp_worker *worker = source->worker;
    uint64_t give_up_ns = is_node_slow(source) ? 0 : after_ms(SLOW_NODE_MS);
    do {
        start_take(source, until_ns, timeout_ms);
        while (source->is_taking && !is_stopped(worker) && clock_mono_ns() < give_up_ns) {
            run_queue(worker, after_ms(CONNECT_CHECK_MS));
            if (is_unreachable(source))
                return;
        }
    } while (source->has_moved && !source->is_taking && !source->is_down && source->status == MCOMP_OK &&
             !is_stopped(worker));
}

/** Asks which of the group's queues is the first with a job. If the node is unreachable or slow, leaves the request in
 *  flight. */
static void examine_group(struct job_group *group, uint32_t timeout_ms)
{
    uint64_t give_up_ns = after_ms(SLOW_NODE_MS);
    group->retry_ns = 0;
    worker_groups_send(&group->poll, timeout_ms);
    while (group->poll.is_in_flight && !is_stopped(group->worker) && clock_mono_ns() < give_up_ns) {
        run_queue(group->worker, after_ms(CONNECT_CHECK_MS));
        if (is_unreachable(group->member[0].source))
            return;
    }
}

static bool are_all_down(const struct mcomp_worker *worker)
{
    for (size_t i = 0; i < worker->count; i++)
        if (!worker->sources[i].is_down && !(worker->sources[i].group && worker->sources[i].group->is_down))
            return false;
    return true;
}

/** Sleeps until a queue may have a job. Takes that are still in flight are awaited even after `until_ns`. */
static void wait_for_event(struct mcomp_worker *worker, uint64_t until_ns, uint32_t timeout_ms)
{
    uint64_t idle_ns = after_ms(LONG_SLEEP_MS);
    while (!worker->has_event && !is_stopped(worker)) {
        bool is_over = clock_mono_ns() >= until_ns;
        uint64_t wake_ns = is_over ? NEVER : until_ns;
        if (is_over && !has_take_in_flight(worker))
            return;
        for (struct job_source *source = worker->sources; source < worker->sources + worker->count && !is_over;
             source++) {
            struct job_group *group = source->group;
            if (group)
                worker_groups_send(&group->wait, timeout_ms);
            else
                start_wait(source, timeout_ms);
            if (group ? !group->wait.is_in_flight : !source->is_waiting && !source->is_taking)
                wake_ns = earlier(wake_ns, group ? group->retry_ns : source->retry_ns);
        }
        run_queue(worker, wake_ns);
    }
    worker->was_idle = clock_mono_ns() >= idle_ns;
}

static bool has_reported_job(const struct mcomp_worker *worker)
{
    for (const struct job_group *group = worker->groups; group; group = group->next)
        if (!group->is_retired && group->first)
            return true;
    return false;
}

/** Returns true if trying the queues is probably cheaper than waiting for them. */
static bool expects_job(const struct mcomp_worker *worker)
{
    for (const struct job_source *source = worker->sources; source < worker->sources + worker->count; source++) {
        const struct job_group *group = source->group;
        if (group ? !group->is_down && (group->first || group->has_more) : !worker->was_idle)
            return true;
    }
    return false;
}

/** Tries the queues in order, until one has a result. What a node has found before `valid_ns` is out of date. Returns
 *  false if it has stopped at the queue that a node has reported. */
static bool try_sources(struct mcomp_worker *worker, bool try_all, uint64_t valid_ns, uint64_t until_ns,
                        uint32_t timeout_ms)
{
    for (struct job_source *source = worker->sources; source < worker->sources + worker->count && !is_stopped(worker);
         source++) {
        struct job_group *group = source->group;
        if (group && source == group->member[0].source && group->checked_ns < valid_ns) {
            group->first = NULL;
            if (group->is_down && !try_all)
                worker_groups_send(&group->wait, timeout_ms);
            else if (!group->poll.is_in_flight)
                examine_group(group, timeout_ms);
        }
        bool is_alone = !group || source->needs_take;
        if (!is_alone && (!group->first || group->first > source))
            continue;
        if (find_result(worker))
            break;
        struct job_source *next = is_alone ? source : group->first;
        if (next->is_down && !try_all)
            start_wait(next, timeout_ms);
        else if (!next->is_taking)
            try_source(next, until_ns, timeout_ms);
        if (!is_alone) {
            group->first = NULL;
            group->checked_ns = clock_mono_ns();
            return false;
        }
    }
    return true;
}

static void take_from_several(struct mcomp_worker *worker, uint64_t until_ns, uint32_t timeout_ms)
{
    bool try_all = are_all_down(worker); /* there is no healthy queue to hold up */
    bool is_complete;
    uint64_t valid_ns = clock_mono_ns();
    worker_groups_update(worker);
    worker->has_event |= find_result(worker) != NULL;
    if (!expects_job(worker) && (until_ns == NEVER || (worker->groups && valid_ns < until_ns)))
        wait_for_event(worker, until_ns, timeout_ms);
    do {
        worker->has_event = false;
        uint64_t oldest_ns = clock_mono_ns() - REPORT_AGE_MAX_MS * NS_PER_MS;
        is_complete = try_sources(worker, try_all, MAX(oldest_ns, valid_ns), until_ns, timeout_ms);
        if (find_result(worker))
            break;
        try_all = false;
        valid_ns = clock_mono_ns();
        worker_groups_update(worker);
        if (is_complete)
            wait_for_event(worker, until_ns, timeout_ms);
    } while (!is_stopped(worker) && !find_result(worker) &&
             (clock_mono_ns() < until_ns || has_take_in_flight(worker) || !is_complete || has_reported_job(worker)));
    worker->has_event = false;
}

/** Moves the source's job to the caller, who gets it with its lease being renewed. */
static enum mcomp_status hand_out_job(struct job_source *source, struct mcomp_job *job, struct mcomp_error *error)
{
    const struct mcomp_value buffer = job->value;
    enum mcomp_status status = lease_renewer_prepare(&source->jobs->renewer, job, error);
    if (status != MCOMP_OK)
        return status;
    source->last_job = ++source->worker->jobs_taken;
    *job = source->job;
    source->job.value = buffer;
    source->has_job = false;
    return jobs_start_renewal(source->jobs, job, source->worker->options.lease_ms, error);
}

/** Reports why no job is handed out. `failed` is the source with an error, or NULL. */
static enum mcomp_status report_no_job(struct mcomp_worker *worker, struct job_source *failed,
                                       struct mcomp_error *error)
{
    bool is_down = are_all_down(worker);
    for (size_t i = 0; !failed && i < worker->count; i++) /* a queue for which there is no space counts as empty */
        is_down &= !worker->sources[i].is_missing || long_wait_is_outage(worker->sources[i].error.status);
    if (!failed && !is_down)
        return error_set(error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE, "there is no job that can be taken now");
    failed = failed ? failed : worker->sources;
    failed->status = MCOMP_OK;
    if (error)
        *error = failed->error;
    return failed->error.status;
}

enum mcomp_status mcomp_worker_take(struct mcomp_worker *worker, uint32_t wait_ms, struct mcomp_job *job, size_t *queue,
                                    uint32_t timeout_ms, struct mcomp_error *error)
{
    for (struct job_source *source = worker->sources; source < worker->sources + worker->count; source++) {
        lease_renewer_forget(&source->jobs->renewer, job);
        if (source->last_job && source->last_job + RENEWERS_MAX <= worker->jobs_taken &&
            lease_renewer_suspend(&source->jobs->renewer))
            source->last_job = 0;
    }
    if (mcomp_queue_pending(worker->queue) > 0)
        (void)mcomp_queue_run(worker->queue, 0);
    return_unused_jobs(worker); /* they arrived while nobody renewed their leases */
    if (!is_stopped(worker))
        (worker->count == 1 ? take_from_one : take_from_several)(worker, long_wait_deadline_ns(wait_ms), timeout_ms);
    if (is_stopped(worker)) {
        abandon_takes(worker);
        return error_set(error, MCOMP_CANCELLED, 0, MCOMP_NO_NODE, "the worker was stopped");
    }
    struct job_source *source = find_result(worker);
    if (source && queue)
        *queue = (size_t)(source - worker->sources);
    enum mcomp_status status =
        source && source->has_job ? hand_out_job(source, job, error) : report_no_job(worker, source, error);
    return_unused_jobs(worker);
    return status;
}

/* ---- opening ---- */

static enum mcomp_status open_descriptors(struct mcomp_worker *worker, struct mcomp_error *error)
{
    struct err err;
    worker->stop_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    worker->watchdog_fd = worker->stop_fd < 0 ? -1 : eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (worker->watchdog_fd >= 0)
        return queue_open(worker->grid, false, &worker->queue, error);
    (void)err_sys(&err, errno, "eventfd");
    return error_from(error, MCOMP_NO_NODE, &err);
}

enum mcomp_status mcomp_worker_open(struct mcomp_jobs *const *queues, size_t count,
                                    const struct mcomp_worker_options *options, struct mcomp_worker **worker,
                                    struct mcomp_error *error)
{
    if (count == 0)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "a worker needs at least one job queue");
    for (size_t i = 0; i < count; i++)
        if (!queues || !queues[i])
            return error_null(error, "a job queue");
    for (size_t i = 1; i < count; i++)
        if (queues[i]->structure.grid != queues[0]->structure.grid)
            return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                             "the job queues belong to different grid handles: open them with the same one");
    struct mcomp_worker *created = calloc(1, sizeof *created + count * sizeof *created->sources);
    if (!created)
        return error_memory(error);
    created->grid = queues[0]->structure.grid;
    if (options)
        created->options = *options;
    if (created->options.grace_ms == 0)
        created->options.grace_ms = DEFAULT_GRACE_MS;
    /* the time left must differ from MCOMP_NO_TIMEOUT */
    created->options.grace_ms = (uint32_t)earlier(created->options.grace_ms, INT32_MAX);
    atomic_init(&created->grace_end_ns, NEVER);
    created->count = count;
    for (size_t i = 0; i < count; i++) {
        created->sources[i].worker = created;
        created->sources[i].jobs = queues[i];
        created->sources[i].is_missing = created->sources[i].has_moved = !dict_first_part(&queues[i]->structure).length;
    }
    enum mcomp_status status = open_descriptors(created, error);
    if (status == MCOMP_OK)
        *worker = created;
    else
        mcomp_worker_close(created);
    return status;
}

void mcomp_worker_close(struct mcomp_worker *worker)
{
    if (!worker)
        return;
    if (worker->queue)
        abandon_takes(worker);
    mcomp_queue_close(worker->queue);
    worker_groups_free(worker);
    for (size_t i = 0; i < worker->count; i++)
        mcomp_value_free(&worker->sources[i].job.value);
    if (worker->stop_fd >= 0)
        close(worker->stop_fd);
    if (worker->watchdog_fd >= 0)
        close(worker->watchdog_fd);
    free(worker);
}
