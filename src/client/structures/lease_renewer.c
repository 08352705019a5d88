/* SPDX-License-Identifier: Apache-2.0 */
#include "client/structures/lease_renewer.h"

#include <stdlib.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "client/queue.h"
#include "client/regions/directory_access.h"

#define NEVER UINT64_MAX
#define RENEWALS 3u /* renewals per lease period */
/* longest renewal interval; a node reassigns jobs that are not renewed within 15 s of its restart */
#define RENEWAL_MS_MAX 10000u
#define RETRY_MS 1000u   /* delay before a failed renewal is retried */
#define RELEASE_MS 2000u /* timeout for returning a job on close */
#define POLL_MS 100      /* how often the thread checks for new work while renewals are in flight */

struct held_job {
    struct held_job *next;
    struct lease_renewer *renewer;
    const struct mcomp_job *user_job; /* address of the program's struct; only compared, never dereferenced */
    struct mcomp_job job;             /* only number and token are set */
    uint32_t lease_ms;
    uint64_t renew_ns;
    bool in_flight; /* a renewal is in flight */
    bool is_done;   /* the program has finished the job, but the node may not know yet */
    bool released;  /* no longer renewed; freed once no renewal is in flight */
};

static uint64_t next_renewal_ns(const struct held_job *held)
{
    uint32_t pause_ms = held->lease_ms / RENEWALS;
    return clock_mono_ns() + MIN(pause_ms, RENEWAL_MS_MAX) * NS_PER_MS;
}

/** Frees the jobs that are no longer renewed and have no renewal in flight. */
static void free_released_jobs_locked(struct lease_renewer *renewer)
{
    for (struct held_job **link = &renewer->first; *link;) {
        struct held_job *held = *link;
        if (held->released && !held->in_flight) {
            *link = held->next;
            free(held);
        } else {
            link = &held->next;
        }
    }
}

/* ---- the thread ---- */

static void on_renewed(void *arg, const struct mcomp_completion *completion)
{
    struct held_job *held = arg;
    struct lease_renewer *renewer = held->renewer;
    LOCK_GUARD(&renewer->lock);
    held->in_flight = false;
    held->released |= completion->status == MCOMP_NOT_FOUND; /* the job was reassigned to another worker */
    renewer->has_moved |= completion->status == MCOMP_ABORTED;
    if (completion->status == MCOMP_OK)
        held->renew_ns = next_renewal_ns(held);
}

/** Sends the renewals that are due, and computes when the next one is. */
static void renew_locked(struct lease_renewer *renewer)
{
    uint64_t now_ns = clock_mono_ns();
    renewer->next_check_ns = NEVER;
    for (struct held_job *held = renewer->first; held; held = held->next) {
        if (held->in_flight || held->released)
            continue;
        if (held->renew_ns <= now_ns) {
            held->in_flight = mcomp_queue_jobs_keep(renewer->queue, renewer->jobs, &held->job, held->lease_ms,
                                                    RENEWAL_MS_MAX, on_renewed, held, NULL) == MCOMP_OK;
            held->renew_ns = now_ns + RETRY_MS * NS_PER_MS;
        }
        if (!held->in_flight && held->renew_ns < renewer->next_check_ns)
            renewer->next_check_ns = held->renew_ns;
    }
}

/** Looks the job queue up again after it has grown. Stops all renewals if it was dropped. */
static void relocate_queue(struct lease_renewer *renewer)
{
    if (jobs_relocate(renewer->jobs, RENEWAL_MS_MAX) != MCOMP_NOT_FOUND)
        return;
    LOCK_GUARD(&renewer->lock);
    for (struct held_job *held = renewer->first; held; held = held->next)
        held->released = true;
}

static void *renewer_main(void *arg)
{
    struct lease_renewer *renewer = arg;
    (void)pthread_setname_np(pthread_self(), "mcomp-jobs");
    pthread_mutex_lock(&renewer->lock);
    while (!renewer->stopping) {
        free_released_jobs_locked(renewer);
        bool has_moved = renewer->has_moved;
        if (!has_moved)
            renew_locked(renewer);
        if (!has_moved && mcomp_queue_pending(renewer->queue) == 0) {
            (void)clock_cond_wait(&renewer->woken, &renewer->lock, renewer->next_check_ns);
            continue;
        }
        renewer->has_moved = false;
        pthread_mutex_unlock(&renewer->lock);
        if (has_moved)
            relocate_queue(renewer);
        else
            (void)mcomp_queue_run(renewer->queue, POLL_MS);
        pthread_mutex_lock(&renewer->lock);
    }
    pthread_mutex_unlock(&renewer->lock);
    return NULL;
}

/* ---- interface ---- */

void lease_renewer_open(struct lease_renewer *renewer, struct mcomp *grid, struct mcomp_jobs *jobs)
{
    *renewer = (struct lease_renewer){.grid = grid, .jobs = jobs};
    pthread_mutex_init(&renewer->lock, NULL);
    clock_cond_init(&renewer->woken);
}

void lease_renewer_close(struct lease_renewer *renewer)
{
    pthread_mutex_lock(&renewer->lock);
    renewer->stopping = true;
    pthread_cond_signal(&renewer->woken);
    pthread_mutex_unlock(&renewer->lock);
    if (renewer->queue)
        pthread_join(renewer->thread, NULL);
    mcomp_queue_close(renewer->queue); /* runs the callbacks of renewals in flight */
    enum mcomp_status status = MCOMP_OK;
    for (struct held_job *held = renewer->first; held; held = held->next) {
        if (!held->released && (status == MCOMP_OK || status == MCOMP_NOT_FOUND))
            status = jobs_release(renewer->jobs, &held->job, held->is_done, RELEASE_MS);
        held->released = true;
    }
    free_released_jobs_locked(renewer);
    pthread_cond_destroy(&renewer->woken);
    pthread_mutex_destroy(&renewer->lock);
}

bool lease_renewer_suspend(struct lease_renewer *renewer)
{
    LOCK_GUARD(&renewer->lock);
    free_released_jobs_locked(renewer);
    if (renewer->first || !renewer->queue || renewer->stopping)
        return !renewer->first;
    renewer->stopping = true;
    pthread_cond_broadcast(&renewer->woken);
    pthread_mutex_unlock(&renewer->lock);
    pthread_join(renewer->thread, NULL);
    mcomp_queue_close(renewer->queue);
    pthread_mutex_lock(&renewer->lock);
    renewer->queue = NULL;
    renewer->stopping = false;
    pthread_cond_broadcast(&renewer->woken);
    return true;
}

static enum mcomp_status start_thread_locked(struct lease_renewer *renewer, struct mcomp_error *error)
{
    struct mcomp_error local_error;
    const struct region_call call = {.error = error ? error : &local_error};
    struct err err;
    while (renewer->stopping)
        pthread_cond_wait(&renewer->woken, &renewer->lock);
    if (renewer->queue)
        return MCOMP_OK;
    enum mcomp_status status = queue_open(renewer->grid, false, &renewer->queue, error);
    int rc = status == MCOMP_OK ? pthread_create(&renewer->thread, NULL, renewer_main, renewer) : 0;
    if (rc == 0)
        return status;
    mcomp_queue_close(renewer->queue);
    renewer->queue = NULL;
    (void)err_sys(&err, rc, "start the thread that extends the leases of jobs");
    return region_set_error(&call, &err);
}

static void forget_locked(struct lease_renewer *renewer, const struct mcomp_job *job)
{
    for (struct held_job *held = renewer->first; held; held = held->next)
        held->released |= held->user_job == job;
    free_released_jobs_locked(renewer);
}

void lease_renewer_forget(struct lease_renewer *renewer, const struct mcomp_job *job)
{
    LOCK_GUARD(&renewer->lock);
    forget_locked(renewer, job);
}

enum mcomp_status lease_renewer_prepare(struct lease_renewer *renewer, const struct mcomp_job *job,
                                        struct mcomp_error *error)
{
    LOCK_GUARD(&renewer->lock);
    forget_locked(renewer, job);
    return start_thread_locked(renewer, error);
}

bool lease_renewer_add(struct lease_renewer *renewer, const struct mcomp_job *job, uint32_t lease_ms)
{
    struct held_job *held = calloc(1, sizeof *held);
    if (!held)
        return false;
    *held = (struct held_job){
        .renewer = renewer, .user_job = job, .job = {.number = job->number, .token = job->token}, .lease_ms = lease_ms};
    held->renew_ns = next_renewal_ns(held);
    LOCK_GUARD(&renewer->lock);
    if (start_thread_locked(renewer, NULL) != MCOMP_OK) { /* a worker may have suspended it during the take */
        free(held);
        return false;
    }
    held->next = renewer->first;
    renewer->first = held;
    if (held->renew_ns < renewer->next_check_ns) /* rarely true, so the thread is not woken for every job */
        pthread_cond_signal(&renewer->woken);
    return true;
}

bool lease_renewer_holds(struct lease_renewer *renewer, const struct mcomp_job *job)
{
    LOCK_GUARD(&renewer->lock);
    for (const struct held_job *held = renewer->first; held; held = held->next)
        if (held->job.number == job->number && held->job.token == job->token && !held->released)
            return true;
    return false;
}

void lease_renewer_set_done(struct lease_renewer *renewer, const struct mcomp_job *job, bool is_done)
{
    LOCK_GUARD(&renewer->lock);
    for (struct held_job *held = renewer->first; held; held = held->next)
        if (held->job.number == job->number && held->job.token == job->token)
            held->is_done = is_done;
}

void lease_renewer_update(struct lease_renewer *renewer, const struct mcomp_job *job, uint32_t lease_ms)
{
    LOCK_GUARD(&renewer->lock);
    for (struct held_job *held = renewer->first; held; held = held->next) {
        if (held->job.number != job->number || held->job.token != job->token)
            continue;
        held->released |= lease_ms == 0;
        held->lease_ms = lease_ms ? lease_ms : held->lease_ms;
        held->renew_ns = next_renewal_ns(held);
        if (held->renew_ns < renewer->next_check_ns)
            pthread_cond_signal(&renewer->woken);
    }
    free_released_jobs_locked(renewer);
}
