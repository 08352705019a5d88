/* SPDX-License-Identifier: Apache-2.0 */
#include "server/journal/base.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>

#include "base/lock_guard.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/journaled.h"
#include "storage/segment/changes/notes.h"
#include "storage/segment/segment.h"

#define LEAD_BYTES (UINT64_C(64) << 20) /* how far the clients' records may run ahead of this thread's, in bytes */
#define MILESTONES 256u /* number of points per job at which its progress is noted */

/** A job's records for all stripes below `stripe` are before `position`. */
struct milestone {
    uint32_t stripe;
    uint64_t position;
};

struct journal_base {
    struct segment *segment; /* borrowed */
    void (*recorded)(void *arg);
    void *arg;
    uint32_t stripes;
    _Atomic uint32_t visited; /* stripes that the current job has visited */
    _Atomic bool stopping;
    pthread_t thread;
    pthread_mutex_t lock;       /* guards the fields below */
    pthread_cond_t changed;
    enum journal_job job;
    bool done, has_stopped;
    uint64_t end;
    uint32_t first_stripe;
    struct milestone milestones[MILESTONES];
    uint32_t milestone_count;
};

/** Throttles clients to the rate of this thread, plus LEAD_BYTES. This bounds how much the journal grows before the base is complete. */
static void throttle_clients(struct segment *segment, uint64_t begin, uint64_t own, bool *held)
{
    uint64_t all = segment_changes_end(segment) - begin, others = all > own ? all - own : 0;
    bool hold = others > own + (*held ? LEAD_BYTES / 2 : LEAD_BYTES);
    if (hold != *held)
        segment_changes_block_writers(segment, hold);
    *held = hold;
}

static void add_milestone(struct journal_base *base, uint32_t stripe)
{
    LOCK_GUARD(&base->lock);
    MC_ASSERT(base->milestone_count < MILESTONES);
    base->milestones[base->milestone_count++] = (struct milestone){stripe, segment_changes_end(base->segment)};
}

/** Returns false if the job was interrupted. */
static bool run_job(struct journal_base *base, enum journal_job job, uint32_t first_stripe)
{
    struct segment *segment = base->segment;
    uint64_t begin = segment_changes_end(segment), own = 0, stripe_bytes = segment_size(segment) / base->stripes;
    bool held = false;
    uint32_t step = base->stripes / MILESTONES + 1, stripe = first_stripe;
    if (job == JOURNAL_JOB_BASE)
        segment_note_record(segment, SEGMENT_NOTE_CHECKPOINT_START, first_stripe);
    for (; stripe < base->stripes; stripe++) {
        if (job == JOURNAL_JOB_BASE && atomic_load(&base->stopping))
            break;
        atomic_store_explicit(&base->visited, stripe, memory_order_relaxed);
        if (stripe % step == 0 && job == JOURNAL_JOB_BASE)
            segment_note_record(segment, SEGMENT_NOTE_CHECKPOINT_PROGRESS, stripe);
        if (stripe % step == 0)
            add_milestone(base, stripe);
        if (!(job == JOURNAL_JOB_GAP ? segment_journal_record_missing(segment, stripe) : segment_journal_record_base_stripe(segment, stripe)))
            continue;
        own += stripe_bytes;
        throttle_clients(segment, begin, own, &held);
    }
    if (held)
        segment_changes_block_writers(segment, false);
    segment_record_sessions(segment);
    segment_journal_record_header(segment);
    if (job == JOURNAL_JOB_BASE && stripe == base->stripes)
        segment_note_record(segment, SEGMENT_NOTE_CHECKPOINT_END, 0);
    return stripe == base->stripes;
}

static void *base_main(void *arg)
{
    struct journal_base *base = arg;
    (void)pthread_setname_np(pthread_self(), "base");
    bool prefaulted = false;
    pthread_mutex_lock(&base->lock);
    for (;;) {
        if (base->job != JOURNAL_JOB_NONE && !base->done) {
            enum journal_job job = base->job;
            uint32_t first_stripe = base->first_stripe;
            pthread_mutex_unlock(&base->lock);
            bool done = run_job(base, job, first_stripe);
            pthread_mutex_lock(&base->lock);
            base->done = done;
            base->end = segment_changes_end(base->segment);
            pthread_mutex_unlock(&base->lock);
            base->recorded(base->arg);
            if (!prefaulted && !atomic_load(&base->stopping)) /* prefault only now, so that it does not delay startup */
                segment_changes_prefault(base->segment);
            prefaulted = true;
            pthread_mutex_lock(&base->lock);
        }
        if (atomic_load(&base->stopping))
            break;
        if (base->job == JOURNAL_JOB_NONE || base->done)
            pthread_cond_wait(&base->changed, &base->lock);
    }
    base->has_stopped = true;
    pthread_mutex_unlock(&base->lock);
    return NULL;
}

void journal_base_begin(struct journal_base *base, enum journal_job job, uint32_t first_stripe)
{
    pthread_mutex_lock(&base->lock);
    base->job = job;
    base->done = false;
    base->first_stripe = first_stripe;
    base->milestone_count = 0;
    atomic_store(&base->visited, first_stripe);
    pthread_cond_signal(&base->changed);
    pthread_mutex_unlock(&base->lock);
}

uint32_t journal_base_progress(struct journal_base *base, uint64_t position)
{
    LOCK_GUARD(&base->lock);
    uint32_t count = base->milestone_count;
    while (count > 0 && base->milestones[count - 1].position > position)
        count--;
    return count > 0 ? base->milestones[count - 1].stripe : base->first_stripe;
}

bool journal_base_is_recorded(struct journal_base *base, uint64_t *end)
{
    pthread_mutex_lock(&base->lock);
    bool done = base->done;
    *end = base->end;
    pthread_mutex_unlock(&base->lock);
    return done;
}

bool journal_base_is_idle(struct journal_base *base, uint64_t *end)
{
    LOCK_GUARD(&base->lock);
    *end = base->end;
    return base->job == JOURNAL_JOB_NONE || base->done;
}

uint32_t journal_base_percent(const struct journal_base *base)
{
    return (uint32_t)((uint64_t)atomic_load_explicit(&base->visited, memory_order_relaxed) * 100 / base->stripes);
}

enum mcomp_status journal_base_start(struct journal_base **out, struct segment *segment, void (*recorded)(void *arg), void *arg, struct err *err)
{
    struct journal_base *base = calloc(1, sizeof *base);
    if (!base)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the journal");
    base->segment = segment;
    base->recorded = recorded;
    base->arg = arg;
    base->stripes = segment_stripe_count(segment);
    pthread_mutex_init(&base->lock, NULL);
    pthread_cond_init(&base->changed, NULL);
    int rc = pthread_create(&base->thread, NULL, base_main, base);
    if (rc != 0) {
        free(base);
        return err_thread(err, rc, "start the thread for the base of the journal");
    }
    *out = base;
    return MCOMP_OK;
}

void journal_base_interrupt(struct journal_base *base)
{
    LOCK_GUARD(&base->lock);
    atomic_store(&base->stopping, true);
    pthread_cond_signal(&base->changed);
}

bool journal_base_has_stopped(struct journal_base *base)
{
    LOCK_GUARD(&base->lock);
    return base->has_stopped;
}

void journal_base_stop(struct journal_base *base)
{
    if (!base)
        return;
    journal_base_interrupt(base);
    pthread_join(base->thread, NULL);
    pthread_cond_destroy(&base->changed);
    pthread_mutex_destroy(&base->lock);
    free(base);
}
