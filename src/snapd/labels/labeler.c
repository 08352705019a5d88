/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/labels/labeler.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/log.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "base/test_defects.h"
#include "net/tls/context.h"
#include "snapd/exchange.h"
#include "snapd/files/files.h"
#include "snapd/labels/store.h"
#include "snapd/labels/sync.h"
#include "snapd/round/director.h"

#define CLIENT_RETRY_NS (4 * NS_PER_S) /* for slow nodes, while a client waits whose usual timeout is 10 s */
#define SLOW_DISK_NS (60 * NS_PER_S)   /* for slow nodes, once a snapshot has been taken */
#define POLL_MIN_NS (5 * NS_PER_MS)    /* the pauses between polls of a copy double within these bounds */
#define POLL_MAX_NS (250 * NS_PER_MS)
#define ATTEMPTS 4u /* for getting a file copied and labeled */
#define ATTEMPT_PAUSE_NS NS_PER_S
/* the pauses between synchronizations that do not settle double within these bounds */
#define BACKOFF_MIN_NS (100 * NS_PER_MS)
#define BACKOFF_MAX_NS (30 * NS_PER_S)

/** The progress of the first task that has a file. */
struct job {
    uint32_t failures;
    uint32_t asked, copies; /* in this attempt: other nodes that have responded to the offer, and that have the file */
    struct err copy_error;  /* why a node has no copy; its code is MCOMP_OK if none has failed */
    uint64_t due_ns, poll_ns;
    uint64_t renew_ns; /* when the hold must be sent again */
};

struct labeler {
    struct snapd *snapd; /* borrowed */
    pthread_t thread;
    bool is_running;
    struct inbox inbox;
    struct exchange_proxy proxy;
    pthread_mutex_t lock;   /* guards `taken`, from which only the labeler's thread removes tasks */
    struct task_list taken; /* tasks that have a file, oldest first, so that the later file gets a contested label */

    /* used only by the labeler's thread */
    struct ev_loop *loop; /* owned */
    ev_timer timer;
    struct job job;
    struct exchange own;          /* to this process, for offers */
    bool is_unsettled;            /* some process may lack a change */
    uint64_t sync_ns, backoff_ns; /* earliest time of the next background synchronization, and the pause after it */
};

static void run_sync(struct labeler *labeler, struct label_sync *sync)
{
    label_sync_run(sync, labeler->snapd, &labeler->proxy);
    labeler->is_unsettled = !sync->is_settled;
}

/** Reports that a node could not take part. `effect` says what that means for the request. */
static enum mcomp_status fail_incomplete(const struct label_sync *sync, const char *effect, struct err *err)
{
    enum mcomp_status code = sync->failure.code;
    bool is_unreachable = code == MCOMP_DEADLINE_EXCEEDED || code == MCOMP_CANCELLED || code == MCOMP_OK;
    return err_set(err, is_unreachable ? MCOMP_UNAVAILABLE : code, "%s: %s", effect, sync->failure.text);
}

/** Checks that every process that was needed could take part in a change. */
static enum mcomp_status check_writable(const struct label_sync *sync, const char *effect, struct err *err)
{
    return sync->is_complete ? MCOMP_OK : fail_incomplete(sync, effect, err);
}

/** Points a label to `file` on every node, or deletes it if that is empty. `table` must be up to date. `sync` has the
 *  other settings of the exchange. */
static enum mcomp_status store_label(struct labeler *labeler, const struct label_table *table, const char *key,
                                     const char *file, struct label_sync sync, struct err *err)
{
    struct label label = {.version = label_table_next_version(table)};
    snprintf(label.key, sizeof label.key, "%s", key);
    snprintf(label.file, sizeof label.file, "%s", file);
    sync.change = &label;
    run_sync(labeler, &sync);
    label_table_free(&sync.table);
    enum mcomp_status status = check_writable(&sync, "the label may or may not have changed", err);
    if (status == MCOMP_OK)
        log_line(LOG_INFO, "labels", file[0] ? "set" : "delete", "", "%s%s%s", key, file[0] ? " is " : "", file);
    return status;
}

/* ---- requests ---- */

static enum mcomp_status find_label(const struct label_sync *sync, const struct task *task, const struct label **label,
                                    struct err *err)
{
    *label = label_table_find(&sync->table, task->label);
    /* A node with a new disk knows no labels, so only all nodes together can tell that one does not exist. */
    if (*label || DEFECT(LABEL_MISSING_ON_ONE_NODE) ? !sync->is_any_covered : !sync->is_complete)
        return fail_incomplete(sync, "cannot look up the label", err);
    if (!*label)
        return err_set(err, MCOMP_NOT_FOUND, "there is no label %s: 'mcomp snapshot list' shows them", task->label);
    return MCOMP_OK;
}

/** Handles RESOLVE_LABEL and DELETE_LABEL. */
static enum mcomp_status answer_lookup(struct labeler *labeler, const struct label_sync *sync, struct task *task,
                                       struct err *err)
{
    Mcomp__Snapshot__V1__LabelResult result = MCOMP__SNAPSHOT__V1__LABEL_RESULT__INIT;
    Mcomp__Snapshot__V1__Response response = MCOMP__SNAPSHOT__V1__RESPONSE__INIT;
    const struct label *label;
    if (find_label(sync, task, &label, err) != MCOMP_OK)
        return err->code;
    if (task->op == TASK_DELETE_LABEL &&
        (check_writable(sync, "deleting a label needs all nodes", err) != MCOMP_OK ||
         store_label(labeler, &sync->table, task->label, "", (struct label_sync){.retry_ns = CLIENT_RETRY_NS}, err) !=
             MCOMP_OK))
        return err->code;
    result.file = (char *)label->file;
    response.result_case = MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LABEL;
    response.label = &result;
    task->reply = exchange_result(task->id, &response);
    return MCOMP_OK;
}

/** Refuses a label before its snapshot is taken. Unreachable nodes are left to the round, which awaits a failover. */
static enum mcomp_status check_new_label(const struct label_sync *sync, const struct task *task, struct err *err)
{
    if (sync->failure.code == MCOMP_DATA_LOSS)
        return check_writable(sync, "cannot set a label", err);
    return label_table_check_limits(&sync->table, task->label, err);
}

/** Handles new requests. They share a synchronization where it is enough for them, until one changes the table. */
static void handle_requests(struct labeler *labeler, struct task_list requests)
{
    struct label_sync sync = {0};
    bool is_current = false;
    for (struct task *task; (task = task_list_take(&requests));) {
        struct err err;
        enum mcomp_status status;
        if (atomic_load(&task->abandoned)) {
            snapd_return(labeler->snapd, task);
            continue;
        }
        const char *lookup = task->op == TASK_RESOLVE_LABEL ? task->label : NULL;
        bool is_enough = sync.is_complete || !sync.lookup || (lookup && label_table_find(&sync.table, lookup));
        if (!is_current || !is_enough) {
            label_table_free(&sync.table);
            sync = (struct label_sync){.retry_ns = CLIENT_RETRY_NS, .lookup = lookup};
            run_sync(labeler, &sync);
        }
        is_current = task->op != TASK_DELETE_LABEL;
        if (task->op == TASK_TAKE_SNAPSHOT)
            status = check_new_label(&sync, task, &err);
        else
            status = answer_lookup(labeler, &sync, task, &err);
        if (status != MCOMP_OK)
            task_answer(task, status, err.text);
        if (status == MCOMP_OK && task->op == TASK_TAKE_SNAPSHOT)
            director_put(labeler->snapd->director, task);
        else
            snapd_return(labeler->snapd, task);
    }
    label_table_free(&sync.table);
}

/* ---- labeling a new file ---- */

static struct task *first_taken(struct labeler *labeler)
{
    pthread_mutex_lock(&labeler->lock);
    struct task *task = labeler->taken.first;
    pthread_mutex_unlock(&labeler->lock);
    return task;
}

/** Tells all processes to keep the task's file and later ones, and checks that they can store a label. */
static enum mcomp_status send_hold(struct labeler *labeler, const struct task *task, struct err *err)
{
    struct label_sync sync = {.sets_hold = true, .hold_round = task->round, .retry_ns = SLOW_DISK_NS / 4};
    labeler->job.renew_ns = clock_mono_ns() + LABEL_HOLD_NS / 4;
    run_sync(labeler, &sync);
    label_table_free(&sync.table);
    return check_writable(&sync, "the label has not moved", err);
}

/** Moves the label. Each process that stores it then holds only the files of later tasks. */
static enum mcomp_status commit_label(struct labeler *labeler, const struct task *task, struct err *err)
{
    struct label_sync sync = {.sets_hold = true, .retry_ns = SLOW_DISK_NS / 4};
    struct label_table table;
    pthread_mutex_lock(&labeler->lock);
    sync.hold_round = task->next ? task->next->round : 0;
    pthread_mutex_unlock(&labeler->lock);
    enum mcomp_status status = label_store_read(labeler->snapd->labels, &table, err);
    if (status == MCOMP_OK)
        status = label_table_check_limits(&table, task->label, err);
    if (status == MCOMP_OK)
        status = store_label(labeler, &table, task->label, task->file, sync, err);
    label_table_free(&table);
    return status;
}

/** Starts or polls the copy of a file to a node. */
static enum mcomp_status send_offer(struct labeler *labeler, const char *file, uint32_t node,
                                    Mcomp__Snapshot__V1__CopyResult__Outcome *outcome, struct err *err)
{
    const struct snapd *snapd = labeler->snapd;
    Mcomp__Snapshot__V1__Offer offer = MCOMP__SNAPSHOT__V1__OFFER__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_OFFER, &offer);
    exchange_response *response = NULL;
    uint64_t deadline_ns = exchange_deadline(SLOW_DISK_NS);
    enum mcomp_status status = MCOMP_OK;
    offer.name = (char *)file;
    offer.node = node;
    if (!labeler->own.config)
        status = exchange_open_process(&labeler->own, snapd->config, &labeler->proxy, snapd->node, snapd->second,
                                       deadline_ns, err);
    if (status == MCOMP_OK)
        status = exchange_ask(&labeler->own, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_COPY, deadline_ns,
                              &response, err);
    if (status == MCOMP_OK)
        *outcome = response->copy->outcome;
    else
        exchange_close(&labeler->own);
    mcomp__snapshot__v1__response__free_unpacked(response, NULL);
    return status;
}

/** Offers the file to the nodes in the order of the background copies. Sets *is_done once it has enough copies, or all
 *  nodes that could store one have it. Errors: UNAVAILABLE if that has failed. */
static enum mcomp_status advance_copies(struct labeler *labeler, const char *file, bool *is_done, struct err *err)
{
    const struct config *config = labeler->snapd->config;
    struct job *job = &labeler->job;
    uint32_t nodes = config_node_count(config), target = config->snapshot.shared ? 0 : config->snapshot.copies - 1;
    for (; job->copies < target && job->asked + 1 < nodes; job->asked++) {
        uint32_t node = (labeler->snapd->node + job->asked + 1) % nodes;
        Mcomp__Snapshot__V1__CopyResult__Outcome outcome = MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_UNWANTED;
        if (send_offer(labeler, file, node, &outcome, err) != MCOMP_OK)
            err_set(&job->copy_error, MCOMP_UNAVAILABLE,
                    "the label has not moved, because node %" PRIu32 " has no copy: %s", node, err->text);
        if (outcome == MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_COPYING) {
            job->poll_ns = job->poll_ns < POLL_MAX_NS / 2 ? 2 * job->poll_ns + POLL_MIN_NS : POLL_MAX_NS;
            job->due_ns = clock_mono_ns() + job->poll_ns;
            return MCOMP_OK;
        }
        job->copies += outcome == MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_KEPT;
        job->poll_ns = 0;
    }
    if (job->copies < target && job->copy_error.code != MCOMP_OK && !DEFECT(LABEL_MOVES_WITHOUT_COPY))
        return (*err = job->copy_error).code;
    *is_done = true;
    return MCOMP_OK;
}

/** Runs the next step for a task that has a file. Sets *is_done once the label has moved. */
static enum mcomp_status advance_job(struct labeler *labeler, const struct task *task, bool *is_done, struct err *err)
{
    enum mcomp_status status = clock_mono_ns() >= labeler->job.renew_ns ? send_hold(labeler, task, err) : MCOMP_OK;
    *is_done = false;
    if (status == MCOMP_OK)
        status = advance_copies(labeler, task->file, is_done, err);
    return status == MCOMP_OK && *is_done ? commit_label(labeler, task, err) : status;
}

static void finish_job(struct labeler *labeler)
{
    pthread_mutex_lock(&labeler->lock);
    struct task *task = task_list_take(&labeler->taken);
    atomic_store(&labeler->snapd->label_hold_round, labeler->taken.first ? labeler->taken.first->round : 0);
    pthread_mutex_unlock(&labeler->lock);
    exchange_close(&labeler->own);
    snapd_return(labeler->snapd, task);
    files_request_retention(labeler->snapd->files);
    labeler->job = (struct job){0};
}

static void run_job(struct labeler *labeler, struct task *task)
{
    struct err err;
    bool is_done = false;
    enum mcomp_status status = atomic_load(&task->abandoned) ? err_set(&err, MCOMP_CANCELLED, "the client has gone")
                                                             : advance_job(labeler, task, &is_done, &err);
    if (status == MCOMP_UNAVAILABLE && labeler->job.failures + 1 < ATTEMPTS) {
        labeler->job =
            (struct job){.failures = labeler->job.failures + 1, .due_ns = clock_mono_ns() + ATTEMPT_PAUSE_NS};
        return;
    }
    if (status != MCOMP_OK)
        task_answer(task, status, err.text);
    if (status != MCOMP_OK || is_done)
        finish_job(labeler);
}

/* ---- the loop ---- */

static bool needs_sync(struct labeler *labeler)
{
    uint64_t ticket;
    return labeler->is_unsettled || label_store_needs_sync(labeler->snapd->labels, &ticket);
}

static void sync_in_background(struct labeler *labeler)
{
    struct label_sync sync = {0};
    run_sync(labeler, &sync);
    label_table_free(&sync.table);
    labeler->sync_ns = clock_mono_ns() + labeler->backoff_ns;
    labeler->backoff_ns = labeler->backoff_ns < BACKOFF_MAX_NS / 2 ? 2 * labeler->backoff_ns : BACKOFF_MAX_NS;
}

/** Runs the work that is due, and sets the timer. Every event triggers this callback. */
static void timer_cb(struct ev_loop *loop, ev_timer *watcher, int events UNUSED)
{
    struct labeler *labeler = watcher->data;
    struct task *task = first_taken(labeler);
    if (task && clock_mono_ns() >= labeler->job.due_ns)
        run_job(labeler, task);
    else if (needs_sync(labeler) && clock_mono_ns() >= labeler->sync_ns)
        sync_in_background(labeler);
    uint64_t next_ns = first_taken(labeler) ? labeler->job.due_ns : UINT64_MAX, now_ns = clock_mono_ns();
    if (needs_sync(labeler)) {
        next_ns = MIN(labeler->sync_ns, next_ns);
    } else {
        labeler->backoff_ns = BACKOFF_MIN_NS;
        labeler->sync_ns = MIN(labeler->sync_ns, now_ns + BACKOFF_MIN_NS);
    }
    ev_now_update(loop);
    watcher->repeat = next_ns == UINT64_MAX ? 0 : next_ns > now_ns ? (double)(next_ns - now_ns) / 1e9 : 1e-6;
    ev_timer_again(loop, watcher);
}

static void wake_cb(struct ev_loop *loop, ev_async *watcher, int events UNUSED)
{
    struct labeler *labeler = watcher->data;
    bool stop;
    handle_requests(labeler, inbox_take(&labeler->inbox, &stop));
    if (stop)
        ev_break(loop, EVBREAK_ALL);
    else
        ev_feed_event(loop, &labeler->timer, EV_TIMER);
}

static void *labeler_main(void *arg)
{
    struct labeler *labeler = arg;
    ev_feed_event(labeler->loop, &labeler->timer, EV_TIMER);
    ev_run(labeler->loop, 0);
    return NULL;
}

/* ---- called by other threads ---- */

void labeler_put(struct labeler *labeler, struct task *task)
{
    if (!task->file[0]) {
        inbox_put(&labeler->inbox, task);
        return;
    }
    pthread_mutex_lock(&labeler->lock);
    task_list_put(&labeler->taken, task);
    atomic_store(&labeler->snapd->label_hold_round, labeler->taken.first->round);
    pthread_mutex_unlock(&labeler->lock);
    labeler_wake(labeler);
}

void labeler_wake(struct labeler *labeler)
{
    inbox_wake(&labeler->inbox);
}

/* ---- lifecycle ---- */

enum mcomp_status labeler_create(struct labeler **out, struct snapd *snapd, struct err *err)
{
    struct labeler *labeler = calloc(1, sizeof *labeler);
    if (!labeler || !(labeler->loop = ev_loop_new(EVFLAG_AUTO))) {
        free(labeler);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot create the event loop for labels");
    }
    labeler->snapd = snapd;
    labeler->backoff_ns = BACKOFF_MIN_NS;
    pthread_mutex_init(&labeler->lock, NULL);
    inbox_open(&labeler->inbox, labeler->loop, wake_cb, labeler);
    ev_init(&labeler->timer, timer_cb);
    labeler->timer.data = labeler;
    labeler->proxy.tls = tls_context_get_default();
    labeler->proxy.cancel_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (labeler->proxy.cancel_fd < 0) {
        err_sys(err, errno, "cannot create a descriptor for labels");
        labeler_free(labeler);
        return err->code;
    }
    *out = labeler;
    return MCOMP_OK;
}

enum mcomp_status labeler_start(struct labeler *labeler, struct err *err)
{
    int rc = pthread_create(&labeler->thread, NULL, labeler_main, labeler);
    labeler->is_running = rc == 0;
    return rc == 0 ? MCOMP_OK : err_thread(err, rc, "start the thread for labels");
}

void labeler_stop(struct labeler *labeler)
{
    if (!labeler || !labeler->is_running)
        return;
    inbox_stop(&labeler->inbox);
    (void)eventfd_write(labeler->proxy.cancel_fd, 1);
    pthread_join(labeler->thread, NULL);
    labeler->is_running = false;
}

void labeler_free(struct labeler *labeler)
{
    if (!labeler)
        return;
    for (struct task *task; (task = task_list_take(&labeler->taken));)
        task_free(task);
    exchange_close(&labeler->own);
    if (labeler->proxy.cancel_fd >= 0)
        close(labeler->proxy.cancel_fd);
    inbox_close(&labeler->inbox);
    ev_loop_destroy(labeler->loop);
    pthread_mutex_destroy(&labeler->lock);
    free(labeler);
}
