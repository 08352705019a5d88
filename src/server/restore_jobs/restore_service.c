/* SPDX-License-Identifier: Apache-2.0 */
#include "server/restore_jobs/restore_service.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/queue.h>
#include <sys/random.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/log.h"
#include "base/text.h"
#include "base/time_units.h"
#include "restore/tables/temporary.h"
#include "server/conn/conn.h"
#include "server/names/local_directory.h"
#include "server/recovery/restore_gate.h"
#include "server/request/execute.h"
#include "server/restore_jobs/restore_job.h"

#define UNFINISHED_PER_USER_MAX 16u
#define FINISHED_PER_USER_MAX 64u
#define WAIT_NS (500 * NS_PER_MS)  /* The longest wait of a request for its job. */
#define ABANDON_NS (60 * NS_PER_S) /* A job that is not running is forgotten this long after its last request. */
#define FIRST_SWEEP_NS NS_PER_S
#define SWEEP_NS (5 * NS_PER_S)
#define STOP_GRACE_NS NS_PER_S

enum job_state { JOB_PREPARED, JOB_QUEUED, JOB_RUNNING, JOB_FINISHED };

struct job {
    TAILQ_ENTRY(job) link;
    uint64_t id;
    enum job_state state;
    struct restore_spec *spec;       /* Owned. */
    struct rights *rights;           /* Holds a reference. NULL without TLS. */
    struct retained_request *waiter; /* The request that waits for the job, or NULL. */
    uint64_t due_ns;                 /* When to answer the waiter, or without one, when to forget the job. */
    struct restore_outcome outcome;  /* Belongs to the worker while the job runs. */
};

struct restore_service {
    const struct node *node;
    struct restore_context context;
    pthread_t dispatcher, worker;

    pthread_mutex_t lock; /* Guards the fields below, and the jobs. */
    pthread_cond_t changed;
    TAILQ_HEAD(, job) jobs;
    struct job *running; /* NULL while the worker sweeps. */
    enum { WORKER_NONE, WORKER_BUSY, WORKER_DONE } worker_state;
    bool is_stopping;
};

/* ---- jobs. The caller holds the lock. ---- */

static uint64_t get_owner(const struct rights *rights)
{
    return rights ? rights->owner : 0;
}

static Mcomp__V1__RestoreResult describe_job(struct job *job, char message[REPLY_TEXT_BYTES])
{
    Mcomp__V1__RestoreResult result = MCOMP__V1__RESTORE_RESULT__INIT;
    struct restore_outcome *outcome = &job->outcome;
    result.job = job->id;
    result.done = job->state == JOB_FINISHED;
    if (!result.done)
        return result;
    const size_t length = text_utf8_prefix(outcome->err.text, strnlen(outcome->err.text, REPLY_TEXT_BYTES - 1));
    *(char *)mempcpy(message, outcome->err.text, length) = 0;
    result.status = (Mcomp__V1__Status)(outcome->err.code + 1);
    result.message = message;
    result.changed = outcome->has_changed;
    result.file = outcome->file;
    result.cut_utc_ns = outcome->cut_utc_ns;
    result.n_rows = outcome->table_count;
    result.rows = outcome->rows;
    result.stored_bytes = outcome->stored_bytes;
    result.zeroed_bytes = outcome->zeroed_bytes;
    result.finished_earlier_run = outcome->finished_earlier_run;
    return result;
}

/** Answers the waiting request, if there is one, with the job's state. */
static void answer_waiter(struct job *job)
{
    struct retained_request *retained = job->waiter;
    char message[REPLY_TEXT_BYTES];
    job->waiter = NULL;
    job->due_ns = clock_mono_ns() + ABANDON_NS;
    if (!retained)
        return;
    Mcomp__V1__RestoreResult result = describe_job(job, message);
    const Mcomp__V1__Response response =
        wire_response_ok(retained->request.message.id, MCOMP__V1__RESPONSE__RESULT_RESTORE, &result);
    retained->status = MCOMP_OK;
    retained->start_ns = clock_mono_ns();
    retained->reply = malloc(REPLY_SMALL_BYTES);
    if (retained->reply)
        retained->reply_bytes =
            (size_t)(wire_put_message_within(retained->reply, REPLY_SMALL_BYTES, &response.base) - retained->reply);
    request_return(retained);
}

static void finish_job(struct job *job)
{
    job->state = JOB_FINISHED;
    answer_waiter(job);
}

static void free_job(struct restore_service *service, struct job *job)
{
    TAILQ_REMOVE(&service->jobs, job, link);
    rights_free(job->rights);
    free(job->spec);
    free(job);
}

/** Makes room for another job of this user. Errors: RESOURCE_EXHAUSTED. */
static enum mcomp_status admit_job(struct restore_service *service, const struct rights *rights, struct err *err)
{
    struct job *job, *oldest = NULL;
    uint32_t finished = 0, unfinished = 0;
    TAILQ_FOREACH (job, &service->jobs, link) {
        if (get_owner(job->rights) != get_owner(rights))
            continue;
        unfinished += job->state != JOB_FINISHED;
        if (job->state == JOB_FINISHED && finished++ == 0)
            oldest = job;
    }
    if (unfinished >= UNFINISHED_PER_USER_MAX)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "this user already has %u restores in progress: wait for one",
                       unfinished);
    if (finished >= FINISHED_PER_USER_MAX)
        free_job(service, oldest);
    return MCOMP_OK;
}

static struct job *find_job(struct restore_service *service, uint64_t id, const struct rights *rights)
{
    struct job *job;
    TAILQ_FOREACH (job, &service->jobs, link) {
        if (job->id == id && get_owner(job->rights) == get_owner(rights))
            break;
    }
    return job;
}

/* ---- the worker ---- */

static void log_outcome(const struct job *job)
{
    const struct restore_outcome *outcome = &job->outcome;
    const struct restore_spec *spec = job->spec;
    char identity[IDENTITY_TEXT_BYTES];
    const char *user = job->rights ? identity_text(&job->rights->identity, identity) : "a client";
    const char *from = spec->renames ? "another table" : outcome->file;
    for (uint32_t i = 0; i < outcome->table_count; i++)
        log_line(LOG_INFO, "restore", "job", "", "%s replaced table %s from %s", user, spec->tables[i].target.given,
                 from);
    if (outcome->err.code != MCOMP_OK)
        log_line(LOG_INFO, "restore", "job", "", "a restore for %s failed: %s", user, outcome->err.text);
    else if (spec->table_count == 0)
        log_line(LOG_INFO, "restore", "job", "", "%s restored the whole grid from %s", user, from);
}

static void *worker_main(void *arg)
{
    struct restore_service *service = arg;
    struct job *job = service->running;
    (void)pthread_setname_np(pthread_self(), "restore-job");
    if (job) {
        restore_job_run(&service->context, job->spec, job->rights, &job->outcome);
        log_outcome(job);
    } else {
        restore_job_sweep(&service->context);
    }
    LOCK_GUARD(&service->lock);
    if (job)
        finish_job(job);
    service->worker_state = WORKER_DONE;
    pthread_cond_broadcast(&service->changed);
    return NULL;
}

/* ---- the dispatcher ---- */

/** Starts the worker for a job, or for a sweep if that is NULL. */
static void start_worker(struct restore_service *service, struct job *job)
{
    service->running = job;
    const int rc = pthread_create(&service->worker, NULL, worker_main, service);
    service->worker_state = rc == 0 ? WORKER_BUSY : WORKER_NONE;
    if (job && rc == 0) {
        job->state = JOB_RUNNING;
    } else if (job) {
        (void)err_thread(&job->outcome.err, rc, "start the thread of the restore");
        finish_job(job);
    }
}

/** Releases the lock meanwhile, since I/O threads need it. */
static bool has_temporary_tables(struct restore_service *service)
{
    const struct node *node = service->node;
    struct directory_image *image = NULL;
    bool found = false;
    pthread_mutex_unlock(&service->lock);
    if (!restore_gate_is_closed(node->gate) && directory_cache_acquire(node, true, &image) == SEGMENT_DONE) {
        for (size_t i = 0; image->damage.code == MCOMP_OK && i < image->directory.count && !found; i++)
            found = temporary_is_region(image->directory.entries[i].info.name);
        directory_image_release(image);
    }
    pthread_mutex_lock(&service->lock);
    return found;
}

/** Answers the requests that have waited long enough, forgets abandoned jobs, and starts the next one. Lowers *wake_ns
 *  to the time when there is more to do. */
static void serve_jobs(struct restore_service *service, uint64_t now_ns, uint64_t *wake_ns)
{
    for (struct job *job = TAILQ_FIRST(&service->jobs), *next; job; job = next) {
        next = TAILQ_NEXT(job, link);
        if (now_ns >= job->due_ns && !job->waiter && job->state != JOB_RUNNING) {
            free_job(service, job);
            continue;
        }
        if (now_ns >= job->due_ns)
            answer_waiter(job);
        if (job->state == JOB_QUEUED && service->worker_state == WORKER_NONE)
            start_worker(service, job);
        *wake_ns = MIN(*wake_ns, job->due_ns);
    }
}

static void *dispatcher_main(void *arg)
{
    struct restore_service *service = arg;
    uint64_t sweep_ns = clock_mono_ns() + FIRST_SWEEP_NS;
    (void)pthread_setname_np(pthread_self(), "restores");
    LOCK_GUARD(&service->lock);
    while (!service->is_stopping) {
        const uint64_t now_ns = clock_mono_ns();
        uint64_t wake_ns = sweep_ns;
        if (service->worker_state == WORKER_DONE) {
            pthread_join(service->worker, NULL);
            service->worker_state = WORKER_NONE;
        }
        serve_jobs(service, now_ns, &wake_ns);
        if (now_ns < sweep_ns) {
            (void)clock_cond_wait(&service->changed, &service->lock, wake_ns);
            continue;
        }
        sweep_ns = now_ns + SWEEP_NS;
        if (service->worker_state == WORKER_NONE && has_temporary_tables(service) && !service->is_stopping)
            start_worker(service, NULL);
    }
    return NULL;
}

/* ---- requests ---- */

enum mcomp_status check_restore(const struct node *node UNUSED, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__Restore *message = request->full->restore;
    return !message->prepare != !message->run
               ? MCOMP_OK
               : err_set(err, MCOMP_INVALID_ARGUMENT, "prepare and run: set exactly one of them");
}

static enum mcomp_status prepare_job(struct restore_service *service, const Mcomp__V1__RestoreSpec *message,
                                     struct rights *rights, struct job **prepared, struct err *err)
{
    struct restore_spec *spec = NULL;
    if (restore_spec_parse(&spec, message, service->node->config->grid, rights, err) != MCOMP_OK ||
        admit_job(service, rights, err) != MCOMP_OK) {
        free(spec);
        return err->code;
    }
    struct job *job = *prepared = calloc(1, sizeof *job);
    if (!job || getrandom(&job->id, sizeof job->id, 0) != sizeof job->id) {
        free(job);
        free(spec);
        return err_set(err, MCOMP_UNAVAILABLE, REPLY_NO_MEMORY_TEXT);
    }
    job->id |= 1;
    job->spec = spec;
    job->rights = rights_hold(rights);
    job->due_ns = clock_mono_ns() + ABANDON_NS;
    TAILQ_INSERT_TAIL(&service->jobs, job, link);
    return MCOMP_OK;
}

/** Queues the job if it is new, and lets the request wait for it. Returns false if out of memory. */
static bool await_job(struct restore_service *service, struct job *job, struct conn *conn,
                      const struct wire_request *request)
{
    struct retained_request *retained = request_retain(conn, &(struct request){.message = *request}, NULL, false);
    if (!retained)
        return false;
    answer_waiter(job);
    const uint64_t now_ns = clock_mono_ns();
    const uint64_t left_ns =
        retained->deadline_ns ? retained->deadline_ns - MIN(retained->deadline_ns, now_ns) : UINT64_MAX;
    job->waiter = retained;
    job->due_ns = now_ns + MIN(left_ns / 4, WAIT_NS);
    if (job->state == JOB_PREPARED) {
        job->state = JOB_QUEUED;
        TAILQ_REMOVE(&service->jobs, job, link);
        TAILQ_INSERT_TAIL(&service->jobs, job, link);
    }
    pthread_cond_broadcast(&service->changed);
    return true;
}

enum execute_result run_restore(const struct executor *executor, const struct wire_request *request,
                                struct reply *reply)
{
    const struct node *node = executor->node;
    const Mcomp__V1__Restore *message = request->full->restore;
    struct restore_service *service = node->restores;
    struct rights *rights = reply->caller->held_rights;
    char text[REPLY_TEXT_BYTES];
    struct err err;
    if (!service)
        return local_directory_redirect(node, request, reply);
    LOCK_GUARD(&service->lock);
    struct job *job = find_job(service, message->run, rights);
    if (service->is_stopping && !(job && job->state == JOB_FINISHED))
        return reply_fail(node, request, reply, MCOMP_UNAVAILABLE, NODE_STOPPING_TEXT);
    if (message->prepare && prepare_job(service, message->prepare, rights, &job, &err) != MCOMP_OK)
        return reply_fail(node, request, reply, err.code, err.text);
    if (!job)
        return reply_fail(node, request, reply, MCOMP_NOT_FOUND,
                          "the node has lost the restore, as after a restart or failover");
    if (message->run && job->state != JOB_FINISHED)
        return await_job(service, job, reply->caller->conn, request) ? EXECUTED_RETAINED
                                                                     : reply_fail_memory(node, request, reply);
    Mcomp__V1__RestoreResult result = describe_job(job, text);
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_RESTORE, &result);
}

/* ---- starting and stopping ---- */

static void free_service(struct restore_service *service)
{
    while (!TAILQ_EMPTY(&service->jobs))
        free_job(service, TAILQ_FIRST(&service->jobs));
    if (service->context.cancel_fd >= 0)
        close(service->context.cancel_fd);
    pthread_cond_destroy(&service->changed);
    pthread_mutex_destroy(&service->lock);
    free(service);
}

enum mcomp_status restore_service_start(struct restore_service **started, const struct node *node, bool is_second,
                                        const struct config_endpoint *listen_at, struct err *err)
{
    if (!node_holds_directory(node))
        return MCOMP_OK;
    struct restore_service *service = malloc(sizeof *service);
    if (!service)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for restores");
    *service = (struct restore_service){
        .node = node,
        .context = {node->config, node->number, is_second, listen_at, false, eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)}};
    pthread_mutex_init(&service->lock, NULL);
    clock_cond_init(&service->changed);
    TAILQ_INIT(&service->jobs);
    const int rc =
        service->context.cancel_fd < 0 ? errno : pthread_create(&service->dispatcher, NULL, dispatcher_main, service);
    if (rc != 0) {
        free_service(service);
        return err_thread(err, rc, "start the thread for restores");
    }
    *started = service;
    return MCOMP_OK;
}

void restore_service_begin_stop(struct restore_service *service)
{
    if (!service)
        return;
    const uint64_t until_ns = clock_mono_ns() + STOP_GRACE_NS;
    struct job *job;
    LOCK_GUARD(&service->lock);
    service->is_stopping = service->context.is_cancelled = true;
    (void)eventfd_write(service->context.cancel_fd, 1);
    pthread_cond_broadcast(&service->changed);
    while (service->worker_state == WORKER_BUSY && clock_cond_wait(&service->changed, &service->lock, until_ns)) {
    }
    TAILQ_FOREACH (job, &service->jobs, link) {
        if (job->state == JOB_QUEUED) {
            (void)err_set(&job->outcome.err, MCOMP_CANCELLED, "the node is stopping; nothing was changed");
            job->state = JOB_FINISHED;
        }
        answer_waiter(job);
    }
}

void restore_service_stop(struct restore_service *service)
{
    if (!service)
        return;
    pthread_join(service->dispatcher, NULL);
    pthread_mutex_lock(&service->lock);
    const bool has_worker = service->worker_state != WORKER_NONE;
    pthread_mutex_unlock(&service->lock);
    if (has_worker)
        pthread_join(service->worker, NULL);
    free_service(service);
}
