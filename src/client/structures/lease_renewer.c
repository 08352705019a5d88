/* SPDX-License-Identifier: Apache-2.0 */
#include "client/structures/lease_renewer.h"

#include <stdlib.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "client/regions/directory_access.h"

#define NEVER UINT64_MAX
#define NS_PER_MS UINT64_C(1000000)
#define RENEWALS 3u           /* in a lease */
#define RENEWAL_MS_MAX 10000u /* after a restart, a node gives jobs of others away after 15 s */
#define AGAIN_MS 1000u        /* until a renewal that failed is tried again */
#define RELEASE_MS 2000u      /* timeout for giving a job back when the queue is closed */
#define LOOK_MS 100           /* while renewals are under way, the thread looks so often whether there is more to do */

struct kept_job {
    struct kept_job *next;
    struct job_keeper *keeper;
    const struct mcomp_job *place; /* where the program has it; only to compare */
    struct mcomp_job job;          /* number and token */
    uint32_t lease_ms;
    uint64_t renew_ns;
    bool under_way;                /* a renewal is */
    bool is_done;                  /* the program has finished it, but the node may not know */
    bool ended;                    /* to be freed when none is */
};

static uint64_t next_renewal_ns(const struct kept_job *kept)
{
    uint32_t pause_ms = kept->lease_ms / RENEWALS;
    return clock_mono_ns() + (pause_ms < RENEWAL_MS_MAX ? pause_ms : RENEWAL_MS_MAX) * NS_PER_MS;
}

/** Free those that have ended. The caller has the lock. */
static void sweep_locked(struct job_keeper *keeper)
{
    for (struct kept_job **link = &keeper->first; *link;) {
        struct kept_job *kept = *link;
        if (kept->ended && !kept->under_way) {
            *link = kept->next;
            free(kept);
        } else {
            link = &kept->next;
        }
    }
}

/* ---- the thread ---- */

static void renewed(void *arg, const struct mcomp_completion *completion)
{
    struct kept_job *kept = arg;
    struct job_keeper *keeper = kept->keeper;
    LOCK_GUARD(&keeper->lock);
    kept->under_way = false;
    kept->ended |= completion->status == MCOMP_NOT_FOUND; /* another worker has it */
    keeper->has_moved |= completion->status == MCOMP_ABORTED;
    if (completion->status == MCOMP_OK)
        kept->renew_ns = next_renewal_ns(kept);
}

/** Send what is due, and note when more will be. The caller has the lock. */
static void renew_locked(struct job_keeper *keeper)
{
    uint64_t now_ns = clock_mono_ns();
    keeper->look_ns = NEVER;
    for (struct kept_job *kept = keeper->first; kept; kept = kept->next) {
        if (kept->under_way || kept->ended)
            continue;
        if (kept->renew_ns <= now_ns) {
            kept->under_way = mcomp_queue_jobs_keep(keeper->queue, keeper->jobs, &kept->job, kept->lease_ms, RENEWAL_MS_MAX, renewed, kept, NULL) == MCOMP_OK;
            kept->renew_ns = now_ns + AGAIN_MS * NS_PER_MS;
        }
        if (!kept->under_way && kept->renew_ns < keeper->look_ns)
            keeper->look_ns = kept->renew_ns;
    }
}

/** The queue of jobs is longer now, or was dropped. */
static void follow(struct job_keeper *keeper)
{
    if (jobs_follow(keeper->jobs, RENEWAL_MS_MAX) != MCOMP_NOT_FOUND)
        return;
    LOCK_GUARD(&keeper->lock);
    for (struct kept_job *kept = keeper->first; kept; kept = kept->next)
        kept->ended = true;
}

static void *run(void *arg)
{
    struct job_keeper *keeper = arg;
    (void)pthread_setname_np(pthread_self(), "mcomp-jobs");
    pthread_mutex_lock(&keeper->lock);
    while (!keeper->stopping) {
        sweep_locked(keeper);
        bool has_moved = keeper->has_moved;
        if (!has_moved)
            renew_locked(keeper);
        if (!has_moved && mcomp_queue_pending(keeper->queue) == 0) {
            (void)clock_cond_wait(&keeper->woken, &keeper->lock, keeper->look_ns);
            continue;
        }
        keeper->has_moved = false;
        pthread_mutex_unlock(&keeper->lock);
        if (has_moved)
            follow(keeper);
        else
            (void)mcomp_queue_run(keeper->queue, LOOK_MS);
        pthread_mutex_lock(&keeper->lock);
    }
    pthread_mutex_unlock(&keeper->lock);
    return NULL;
}

/* ---- for the program ---- */

void job_keeper_open(struct job_keeper *keeper, struct mcomp *grid, struct mcomp_jobs *jobs)
{
    *keeper = (struct job_keeper){.grid = grid, .jobs = jobs};
    pthread_mutex_init(&keeper->lock, NULL);
    clock_cond_init(&keeper->woken);
}

void job_keeper_close(struct job_keeper *keeper)
{
    pthread_mutex_lock(&keeper->lock);
    keeper->stopping = true;
    pthread_cond_signal(&keeper->woken);
    pthread_mutex_unlock(&keeper->lock);
    if (keeper->queue)
        pthread_join(keeper->thread, NULL);
    mcomp_queue_close(keeper->queue); /* calls back for what is under way */
    enum mcomp_status status = MCOMP_OK;
    for (struct kept_job *kept = keeper->first; kept; kept = kept->next) {
        if (!kept->ended && (status == MCOMP_OK || status == MCOMP_NOT_FOUND))
            status = jobs_release(keeper->jobs, &kept->job, kept->is_done, RELEASE_MS);
        kept->ended = true;
    }
    sweep_locked(keeper);
    pthread_cond_destroy(&keeper->woken);
    pthread_mutex_destroy(&keeper->lock);
}

enum mcomp_status job_keeper_prepare(struct job_keeper *keeper, const struct mcomp_job *job, struct mcomp_error *error)
{
    struct mcomp_error own;
    const struct region_call call = {.error = error ? error : &own};
    struct err err;
    LOCK_GUARD(&keeper->lock);
    for (struct kept_job *kept = keeper->first; kept; kept = kept->next)
        kept->ended |= kept->place == job;
    sweep_locked(keeper);
    if (keeper->queue)
        return MCOMP_OK;
    enum mcomp_status status = mcomp_queue_open(keeper->grid, &keeper->queue, error);
    int rc = status == MCOMP_OK ? pthread_create(&keeper->thread, NULL, run, keeper) : 0;
    if (rc == 0)
        return status;
    mcomp_queue_close(keeper->queue);
    keeper->queue = NULL;
    (void)err_sys(&err, rc, "start the thread that extends the leases of jobs");
    return region_fail(&call, &err);
}

bool job_keeper_add(struct job_keeper *keeper, const struct mcomp_job *job, uint32_t lease_ms)
{
    struct kept_job *kept = calloc(1, sizeof *kept);
    if (!kept)
        return false;
    *kept = (struct kept_job){.keeper = keeper, .place = job, .job = {.number = job->number, .token = job->token}, .lease_ms = lease_ms};
    kept->renew_ns = next_renewal_ns(kept);
    LOCK_GUARD(&keeper->lock);
    kept->next = keeper->first;
    keeper->first = kept;
    if (kept->renew_ns < keeper->look_ns) /* seldom, so that the thread does not wake up for each job */
        pthread_cond_signal(&keeper->woken);
    return true;
}

void job_keeper_set_done(struct job_keeper *keeper, const struct mcomp_job *job, bool is_done)
{
    LOCK_GUARD(&keeper->lock);
    for (struct kept_job *kept = keeper->first; kept; kept = kept->next)
        if (kept->job.number == job->number && kept->job.token == job->token)
            kept->is_done = is_done;
}

void job_keeper_change(struct job_keeper *keeper, const struct mcomp_job *job, uint32_t lease_ms)
{
    LOCK_GUARD(&keeper->lock);
    for (struct kept_job *kept = keeper->first; kept; kept = kept->next) {
        if (kept->job.number != job->number || kept->job.token != job->token)
            continue;
        kept->ended |= lease_ms == 0;
        kept->lease_ms = lease_ms ? lease_ms : kept->lease_ms;
        kept->renew_ns = next_renewal_ns(kept);
        if (kept->renew_ns < keeper->look_ns)
            pthread_cond_signal(&keeper->woken);
    }
    sweep_locked(keeper);
}
