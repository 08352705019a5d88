/* SPDX-License-Identifier: Apache-2.0 */
#include "server/replication/resync.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/random.h"
#include "base/time_units.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/segment.h"

#define COMPARE_BATCH 64u /* Stripes compared per step. */
#define SEND_BATCH 16u    /* Stripes considered for sending per step. */
#define PAUSE_FACTOR 12u  /* Initial pause after a step, as a multiple of the step's duration. */
/* Pause allowed per concurrent write. With few writes, it is no longer than the step. */
#define PAUSE_PER_WRITE_NS UINT64_C(50000)
/* Caps the pause, since a stall or a slow network can make a step very long. */
#define PAUSE_MAX_NS UINT64_C(100000000)
#define BITS 64u
_Static_assert(BITS % SEND_BATCH == 0, "they are in one word of differs");

struct resync {
    struct segment *segment; /* borrowed */
    void (*recorded)(void *arg);
    void *arg;
    uint32_t stripes;
    /* Stripes whose changes are replicated: those that were found equal or have been sent. */
    _Atomic uint32_t replicated_stripes;
    /* Start time of the current step, and segment_write_activity() at that time. */
    uint64_t step_ns, step_write_activity;
    pthread_t thread;
    pthread_mutex_t lock; /* Guards the fields below. */
    pthread_cond_t changed;
    bool stopping;
    bool requested;         /* A resync is requested. */
    bool busy;              /* The thread is running a resync, or has not noticed its cancellation yet. */
    uint64_t applied;       /* The copy has all records before this position. */
    uint64_t end;           /* The copy is complete once it reaches this position. UINT64_MAX if not known yet. */
    _Atomic bool comparing; /* True while the other copy may still report stripes that differ from ours. */
    /* segment_stripe_write_count() of each stripe at the start. Stored after `differs`; private to the thread. */
    uint32_t *written;
    uint64_t differs[]; /* One bit per stripe. Private to the thread once `comparing` is cleared. */
};

/** Waits until the copy has all records before `end` and `until_ns` has passed. Returns false if the resync was
 *  cancelled. */
static bool wait_for_partner(struct resync *resync, uint64_t end, uint64_t until_ns)
{
    LOCK_GUARD(&resync->lock);
    while (resync->requested && !resync->stopping && (resync->applied < end || clock_mono_ns() < until_ns))
        (void)clock_cond_wait(&resync->changed, &resync->lock, resync->applied < end ? UINT64_MAX : until_ns);
    return resync->requested && !resync->stopping;
}

static void begin_step(struct resync *resync)
{
    resync->step_ns = clock_mono_ns();
    resync->step_write_activity = segment_write_activity(resync->segment);
}

/** Returns how long to yield the CPUs after a step during which clients made `changes` writes. Writes cost more as more
 *  stripes are replicated, so the pauses are longest at the start and shrink to zero. */
static uint64_t compute_pause_ns(const struct resync *resync, uint64_t took_ns, uint64_t changes)
{
    uint64_t all = resync->stripes, followed = atomic_load(&resync->replicated_stripes),
             left = followed < all ? all - followed : 0;
    uint64_t scaled_ns = took_ns * PAUSE_FACTOR * left / all * left / all;
    uint64_t most_ns = MAX(changes * PAUSE_PER_WRITE_NS, took_ns);
    most_ns = MIN(most_ns, PAUSE_MAX_NS);
    return MIN(scaled_ns, most_ns);
}

/** If clients wrote during the step, waits for the copy to catch up and then pauses. Returns false if the resync was
 *  cancelled. */
static bool end_step(struct resync *resync)
{
    uint64_t changes = segment_write_activity(resync->segment) - resync->step_write_activity;
    if (changes == 0)
        return wait_for_partner(resync, 0, 0);
    if (!wait_for_partner(resync, segment_changes_end(resync->segment), 0))
        return false;
    uint64_t now_ns = clock_mono_ns();
    return wait_for_partner(resync, 0, now_ns + compute_pause_ns(resync, now_ns - resync->step_ns, changes));
}

/** Sends the checksums of all stripes and waits for the partner to compare them. Returns false on cancellation or
 *  error. */
static bool compare_stripes(struct resync *resync)
{
    uint64_t key = random_nonzero();
    struct err err;
    for (uint32_t first = 0; first < resync->stripes; first += COMPARE_BATCH) {
        uint32_t count = MIN(resync->stripes - first, COMPARE_BATCH);
        begin_step(resync);
        /* before sending, since resync_mark_differing() decrements it */
        atomic_fetch_add(&resync->replicated_stripes, count);
        if (segment_resync_checksums(resync->segment, key, first, count, &err) != MCOMP_OK) {
            log_err(LOG_ERROR, "copies", "fill", "", &err);
            return false;
        }
        if (!end_step(resync))
            return false;
    }
    return wait_for_partner(resync, segment_changes_end(resync->segment), 0);
}

/** Sends the differing stripes in one group that have had at most `writes` writes. Returns their number. */
static uint32_t send_batch(struct resync *resync, uint32_t first, uint32_t writes)
{
    struct segment *segment = resync->segment;
    uint32_t sent = 0;
    for (uint64_t bits = resync->differs[first / BITS] >> first % BITS & ((UINT64_C(1) << SEND_BATCH) - 1); bits;
         bits &= bits - 1) {
        uint32_t stripe = first + (uint32_t)__builtin_ctzll(bits);
        if (segment_stripe_write_count(segment, stripe) - resync->written[stripe] > writes)
            continue;
        segment_resync_stripe(segment, stripe);
        resync->differs[first / BITS] &= ~(UINT64_C(1) << stripe % BITS);
        atomic_fetch_add(&resync->replicated_stripes, 1);
        sent++;
    }
    return sent;
}

/** Sends each differing stripe once, and returns their number. The busiest go last, because every write to a stripe
 *  that was sent must be replicated. */
static uint32_t send_stripes(struct resync *resync)
{
    uint32_t sent = 0, differ = resync->stripes - atomic_load(&resync->replicated_stripes);
    /* the threshold grows until it reaches UINT32_MAX */
    for (uint32_t writes = 0; sent < differ; writes = 16 * writes + 15) {
        for (uint32_t first = 0; first < resync->stripes; first += SEND_BATCH) {
            begin_step(resync);
            uint32_t now = send_batch(resync, first, writes);
            sent += now;
            if (now > 0 && !end_step(resync))
                return sent;
        }
    }
    return sent;
}

static void run_resync(struct resync *resync)
{
    struct segment *segment = resync->segment;
    uint64_t begin_ns = clock_mono_ns();
    char keys[96];
    atomic_store(&resync->replicated_stripes, 0);
    for (uint32_t stripe = 0; stripe < resync->stripes; stripe++)
        resync->written[stripe] = segment_stripe_write_count(segment, stripe);
    segment_resync_begin(segment);
    if (!compare_stripes(resync))
        return;
    pthread_mutex_lock(&resync->lock);
    resync->comparing = false;
    pthread_mutex_unlock(&resync->lock);
    uint32_t sent = send_stripes(resync);
    segment_record_sessions(segment);
    if (!wait_for_partner(resync, 0, 0))
        return;
    segment_resync_end(segment);
    uint64_t end = segment_changes_end(segment);
    pthread_mutex_lock(&resync->lock);
    resync->end = end;
    pthread_mutex_unlock(&resync->lock);
    resync->recorded(resync->arg);
    snprintf(keys, sizeof keys, "stripes=%" PRIu32 " sent=%" PRIu32 " took_ms=%" PRIu64, resync->stripes, sent,
             (clock_mono_ns() - begin_ns) / NS_PER_MS);
    log_line(LOG_INFO, "copies", "fill", keys, "sending the final changes to the second copy");
}

static void *resync_main(void *arg)
{
    struct resync *resync = arg;
    (void)pthread_setname_np(pthread_self(), "filler");
    pthread_mutex_lock(&resync->lock);
    while (!resync->stopping) {
        if (!resync->busy) {
            pthread_cond_wait(&resync->changed, &resync->lock);
            continue;
        }
        pthread_mutex_unlock(&resync->lock);
        run_resync(resync);
        pthread_mutex_lock(&resync->lock);
        resync->busy = false;
    }
    pthread_mutex_unlock(&resync->lock);
    return NULL;
}

uint64_t resync_progress_bytes(const struct resync *resync)
{
    uint64_t size = segment_size(resync->segment),
             part = size / resync->stripes * atomic_load(&resync->replicated_stripes);
    return atomic_load(&resync->comparing) ? 0 : MIN(part, size);
}

/* ---- called on the replication thread ---- */

bool resync_is_busy(struct resync *resync)
{
    LOCK_GUARD(&resync->lock);
    return resync->busy;
}

void resync_begin(struct resync *resync)
{
    LOCK_GUARD(&resync->lock);
    MC_ASSERT(!resync->busy);
    resync->comparing = resync->requested = resync->busy = true;
    resync->applied = 0;
    resync->end = UINT64_MAX;
    memset(resync->differs, 0, (resync->stripes / BITS + 1) * sizeof *resync->differs);
    pthread_cond_signal(&resync->changed);
}

void resync_mark_differing(struct resync *resync, const uint32_t *stripes, size_t count)
{
    LOCK_GUARD(&resync->lock);
    for (size_t i = 0; i < count && resync->requested && resync->comparing; i++) {
        uint64_t *word = &resync->differs[stripes[i] / BITS], bit = UINT64_C(1) << stripes[i] % BITS;
        if (stripes[i] >= resync->stripes || *word & bit)
            continue;
        *word |= bit;
        atomic_fetch_sub(&resync->replicated_stripes, 1);
        segment_resync_mark_mismatch(resync->segment, stripes[i]);
    }
}

bool resync_report_applied(struct resync *resync, uint64_t applied)
{
    LOCK_GUARD(&resync->lock);
    resync->applied = applied;
    bool complete = resync->requested && applied >= resync->end;
    pthread_cond_signal(&resync->changed);
    return complete;
}

void resync_cancel(struct resync *resync)
{
    LOCK_GUARD(&resync->lock);
    resync->requested = false;
    pthread_cond_signal(&resync->changed);
}

/* ---- startup and shutdown ---- */

static void resync_free(struct resync *resync)
{
    pthread_cond_destroy(&resync->changed);
    pthread_mutex_destroy(&resync->lock);
    free(resync);
}

enum mcomp_status resync_start(struct resync **out, struct segment *segment, void (*recorded)(void *arg), void *arg,
                               struct err *err)
{
    uint32_t stripes = segment_stripe_count(segment), words = stripes / BITS + 1;
    struct resync *resync =
        calloc(1, sizeof *resync + words * sizeof *resync->differs + stripes * sizeof *resync->written);
    if (!resync)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for resyncing the second copy");
    *resync = (struct resync){.segment = segment,
                              .recorded = recorded,
                              .arg = arg,
                              .stripes = stripes,
                              .written = (uint32_t *)(resync->differs + words)};
    pthread_mutex_init(&resync->lock, NULL);
    clock_cond_init(&resync->changed);
    int rc = pthread_create(&resync->thread, NULL, resync_main, resync);
    if (rc != 0) {
        resync_free(resync);
        return err_thread(err, rc, "start the thread that resyncs the second copy");
    }
    *out = resync;
    return MCOMP_OK;
}

void resync_stop(struct resync *resync)
{
    if (!resync)
        return;
    pthread_mutex_lock(&resync->lock);
    resync->stopping = true;
    pthread_cond_signal(&resync->changed);
    pthread_mutex_unlock(&resync->lock);
    pthread_join(resync->thread, NULL);
    resync_free(resync);
}
