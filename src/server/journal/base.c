/* SPDX-License-Identifier: Apache-2.0 */
#include "server/journal/base.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/minmax.h"
#include "server/request/feed.h"
#include "storage/journal/format.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/journaled.h"
#include "storage/segment/changes/notes.h"
#include "storage/segment/segment.h"

#define LEAD_BYTES (UINT64_C(64) << 20)   /* how far the clients' records may run ahead of this thread's, in bytes */
#define MILESTONES 256u                   /* number of points per job at which its progress is noted */
#define SLICE_BYTES (UINT64_C(256) << 10) /* a paced base records this much at a time */
#define SLICE_WAIT_NS UINT64_C(20000000)  /* longest wait for a slice to be stored, and longest pause after it */
#define POLL_NS UINT64_C(500000)
#define SMALL_RECORD_BYTES 64u /* about the size of the record of an 8-byte write */

/** A job's records for all stripes below `stripe` are before `position`. */
struct milestone {
    uint32_t stripe;
    uint64_t position;
};

struct journal_base {
    struct segment *segment; /* borrowed */
    struct feed *feed;       /* borrowed */
    void (*recorded)(void *arg);
    void *arg;
    uint32_t stripes;
    _Atomic uint32_t visited; /* stripes that the current job has visited */
    _Atomic bool stopping;
    _Atomic bool is_paced;
    _Atomic uint64_t growth; /* argument of the last journal_base_report_growth() */
    uint64_t first_request;  /* feed_request_count() when the current job began; used only by the thread */
    pthread_t thread;
    pthread_mutex_t lock; /* guards the fields below */
    pthread_cond_t changed;
    enum journal_job job;
    bool done, has_stopped;
    uint64_t end;
    uint32_t first_stripe;
    struct milestone milestones[MILESTONES];
    uint32_t milestone_count;
};

/** Throttles clients to the rate of this thread, plus LEAD_BYTES. This bounds how much the journal grows before the
 *  base is complete. */
static void throttle_clients(struct segment *segment, uint64_t begin, uint64_t own, bool *held)
{
    uint64_t all = segment_changes_end(segment) - begin, others = all > own ? all - own : 0;
    bool hold = others > own + (*held ? LEAD_BYTES / 2 : LEAD_BYTES);
    if (hold != *held)
        segment_changes_block_writers(segment, hold);
    *held = hold;
}

/** Returns an upper bound for the padding in the backup's journal, given the bytes of the clients' records. If its disk
 *  is faster than ours, it may sync a page for each confirmation request that follows a record. */
static uint64_t max_backup_padding(const struct journal_base *base, uint64_t others)
{
    uint64_t syncs = feed_request_count(base->feed) - base->first_request, records = others / SMALL_RECORD_BYTES;
    return MIN(syncs, records) * JOURNAL_PAGE;
}

/** Returns true if the base may wait for the clients' sake. It stops waiting well before they could use up the space
 *  that either journal has reserved. */
static bool may_pause(struct journal_base *base, uint64_t begin, uint64_t own)
{
    uint64_t all = segment_changes_end(base->segment) - begin, limit = 2 * own + LEAD_BYTES / 4;
    return atomic_load(&base->is_paced) && !atomic_load(&base->stopping) && all <= limit &&
           atomic_load(&base->growth) <= limit &&
           max_backup_padding(base, all > own ? all - own : 0) <= segment_size(base->segment) / 2 + LEAD_BYTES;
}

/** Sleeps for POLL_NS, or until the thread must stop. */
static void pause_briefly(struct journal_base *base)
{
    LOCK_GUARD(&base->lock);
    if (!atomic_load(&base->stopping))
        (void)clock_cond_wait(&base->changed, &base->lock, clock_mono_ns() + POLL_NS);
}

/** Waits until the slice just recorded is stored, and then as long again. It polls, because each change of a client can
 *  end the wait. */
static void yield_to_clients(struct journal_base *base, uint64_t begin, uint64_t own)
{
    if (!may_pause(base, begin, own))
        return;
    const struct feed_ticket ticket = feed_request_all(base->feed, feed_position(base->feed), false);
    uint64_t start_ns = clock_mono_ns();
    while (!feed_has_confirmed(base->feed, &ticket) && clock_mono_ns() < start_ns + SLICE_WAIT_NS &&
           may_pause(base, begin, own))
        pause_briefly(base);
    uint64_t now_ns = clock_mono_ns(), until_ns = now_ns + MIN(now_ns - start_ns, SLICE_WAIT_NS);
    while (clock_mono_ns() < until_ns && may_pause(base, begin, own))
        pause_briefly(base);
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
    base->first_request = feed_request_count(base->feed);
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
        if (!(job == JOURNAL_JOB_GAP ? segment_journal_record_missing(segment, stripe)
                                     : segment_journal_record_base_stripe(segment, stripe)))
            continue;
        own += stripe_bytes;
        throttle_clients(segment, begin, own, &held);
        if (own % SLICE_BYTES < stripe_bytes)
            yield_to_clients(base, begin, own);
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

static void begin_job(struct journal_base *base, enum journal_job job, uint32_t first_stripe, bool is_paced)
{
    pthread_mutex_lock(&base->lock);
    atomic_store(&base->is_paced, is_paced);
    atomic_store(&base->growth, 0);
    base->job = job;
    base->done = false;
    base->first_stripe = first_stripe;
    base->milestone_count = 0;
    atomic_store(&base->visited, first_stripe);
    pthread_cond_signal(&base->changed);
    pthread_mutex_unlock(&base->lock);
}

void journal_base_begin(struct journal_base *base, enum journal_job job, uint32_t first_stripe)
{
    begin_job(base, job, first_stripe, false);
}

void journal_base_begin_paced(struct journal_base *base)
{
    begin_job(base, JOURNAL_JOB_BASE, 0, true);
}

void journal_base_expedite(struct journal_base *base)
{
    atomic_store(&base->is_paced, false);
}

void journal_base_report_growth(struct journal_base *base, uint64_t bytes)
{
    atomic_store(&base->growth, bytes);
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

enum mcomp_status journal_base_start(struct journal_base **out, struct segment *segment, struct feed *feed,
                                     void (*recorded)(void *arg), void *arg, struct err *err)
{
    struct journal_base *base = calloc(1, sizeof *base);
    if (!base)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the journal");
    base->segment = segment;
    base->feed = feed;
    base->recorded = recorded;
    base->arg = arg;
    base->stripes = segment_stripe_count(segment);
    pthread_mutex_init(&base->lock, NULL);
    clock_cond_init(&base->changed);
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
