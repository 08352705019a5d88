/* SPDX-License-Identifier: Apache-2.0 */
#include "server/replication/comparer.h"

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
#include "server/replication/difference.h"
#include "server/request/feed.h"
#include "storage/segment/changes/changes.h"

#define PAUSE_FACTOR 4u                      /* Pause after a step under load, as a multiple of its duration. */
#define PAUSE_MAX_NS UINT64_C(20000000)      /* Caps the pause, since a stall can make a step very long. */
#define POLL_NS UINT64_C(1000000)            /* Interval for checking whether a repair's records are confirmed. */
#define REPAIR_GRACE_NS UINT64_C(3000000000) /* Time for the requester of a repair to fetch its result. */

struct stripe_list {
    uint32_t count;
    uint32_t stripe[COMPARER_BATCH];
};

/** One pass over all stripes. Private to the thread. */
struct pass {
    struct comparer *comparer;
    uint64_t number, key;
    uint64_t generation; /* comparer.generation at its start. */
    bool repairs;
    uint64_t repaired_bytes;
    struct copy_difference difference; /* The stripes that differ, without those that were repaired. */
};

struct comparer {
    struct comparer_options options;
    pthread_t thread;
    bool has_thread;
    _Atomic bool has_unsent; /* Lets the sender skip the lock while no checksum is waiting. */
    pthread_mutex_t lock;    /* Guards the fields below. May be acquired while holding a stripe's permit. */
    pthread_cond_t changed;
    bool stopping;
    enum comparer_backup backup;
    uint64_t generation; /* Advances to cancel the running pass. */
    /* Passes are numbered consecutively from a random base, and a ticket is the number of the pass that it waits for.
     * Tickets of other primaries are thus out of range. */
    uint64_t base, started, completed;
    uint64_t repaired;            /* Number of the last complete repair. */
    bool wants_pass;              /* Another pass is due. */
    bool wants_repair;            /* Set from the request of a repair until it is complete or cancelled. */
    bool has_result, is_equal;    /* Result of the last complete pass with the current backup. */
    uint64_t completed_ns;        /* Monotonic time at which that pass ended. */
    uint64_t repair_grace_end_ns; /* See comparer_is_repairing(). */
    uint64_t repaired_bytes;      /* Size of the stripes that the last complete repair has overwritten. */
    /* The current step: its checksums, how many of them are computed, sent and answered, and the mismatches. */
    struct data_checksum checksums[COMPARER_BATCH];
    uint32_t computed, sent, answered;
    struct stripe_list mismatches;
};

/* ---- the thread ---- */

static bool is_live_locked(const struct pass *pass)
{
    return !pass->comparer->stopping && pass->generation == pass->comparer->generation;
}

/** Sleeps for `duration_ns`. Returns false as soon as the pass is cancelled, or superseded by a repair. */
static bool pause_pass(const struct pass *pass, uint64_t duration_ns)
{
    struct comparer *comparer = pass->comparer;
    const uint64_t until_ns = clock_mono_ns() + duration_ns;
    LOCK_GUARD(&comparer->lock);
    while (is_live_locked(pass) && duration_ns > 0 && clock_cond_wait(&comparer->changed, &comparer->lock, until_ns))
        continue;
    return is_live_locked(pass) && (pass->repairs || !comparer->wants_repair);
}

static void publish_checksum_cb(void *arg, const struct data_checksum *checksum)
{
    const struct pass *pass = arg;
    struct comparer *comparer = pass->comparer;
    LOCK_GUARD(&comparer->lock);
    if (!is_live_locked(pass))
        return;
    comparer->checksums[comparer->computed++] = *checksum;
    atomic_store(&comparer->has_unsent, true);
}

static void clear_step_locked(struct comparer *comparer)
{
    comparer->computed = comparer->sent = comparer->answered = comparer->mismatches.count = 0;
    atomic_store(&comparer->has_unsent, false);
}

/** Compares the stripes with the backup's, and leaves those that differ in the list. Returns false if the pass was
 *  cancelled. */
static bool find_mismatches(struct pass *pass, struct stripe_list *stripes)
{
    struct comparer *comparer = pass->comparer;
    for (uint32_t i = 0; i < stripes->count; i++)
        segment_checksum_stripe(comparer->options.segment, stripes->stripe[i], pass->key, publish_checksum_cb, pass);
    comparer->options.wake(comparer->options.arg);
    LOCK_GUARD(&comparer->lock);
    while (is_live_locked(pass) && comparer->answered < stripes->count)
        pthread_cond_wait(&comparer->changed, &comparer->lock);
    if (!is_live_locked(pass)) /* the sender may still be using the step */
        return false;
    *stripes = comparer->mismatches;
    clear_step_locked(comparer);
    return true;
}

/** Waits until the backup and the journals have all records so far, and the backup has answered a new message. Returns
 *  false if the pass was cancelled. */
static bool await_confirmation(const struct pass *pass)
{
    struct feed *feed = pass->comparer->options.feed;
    const struct feed_ticket ticket = feed_request_all(feed, feed_position(feed), false);
    while (pause_pass(pass, POLL_NS))
        if (feed_has_confirmed(feed, &ticket))
            return true;
    return false;
}

/** Overwrites the backup's stripes, and leaves those in the list that differ even then. Returns false if the pass was
 *  cancelled. */
static bool repair_stripes(struct pass *pass, struct stripe_list *stripes)
{
    struct segment *segment = pass->comparer->options.segment;
    for (uint32_t i = 0; i < stripes->count; i++) {
        while (!segment_rewrite_stripe(segment, stripes->stripe[i]))
            if (!await_confirmation(pass))
                return false;
        pass->repaired_bytes += segment_stripe_extent(segment, stripes->stripe[i]).bytes;
    }
    return await_confirmation(pass) && find_mismatches(pass, stripes);
}

static void add_mismatch(struct pass *pass, uint32_t stripe)
{
    const struct stripe_extent extent = segment_stripe_extent(pass->comparer->options.segment, stripe);
    if (pass->difference.bytes == 0)
        pass->difference = (struct copy_difference){.first_offset = extent.offset, .found_ns = clock_utc_ns()};
    pass->difference.bytes += extent.bytes;
    pthread_mutex_lock(&pass->comparer->lock);
    pass->comparer->is_equal = false; /* the result of the last pass is obsolete */
    pthread_mutex_unlock(&pass->comparer->lock);
    if (difference_get().bytes == 0) /* at once, because a change of role may cancel the pass */
        difference_set(&pass->difference);
}

/** Compares all stripes. Returns false if the pass was cancelled. */
static bool compare_stripes(struct pass *pass)
{
    const struct comparer_options *options = &pass->comparer->options;
    const uint32_t count = segment_stripe_count(options->segment);
    uint64_t requests = feed_request_count(options->feed);
    for (uint32_t next = 0; next < count;) {
        const uint64_t begin_ns = clock_mono_ns(), earlier_requests = requests;
        struct stripe_list stripes = {0};
        while (stripes.count < COMPARER_BATCH && next < count)
            stripes.stripe[stripes.count++] = next++;
        if (!find_mismatches(pass, &stripes) || (pass->repairs && stripes.count > 0 && !repair_stripes(pass, &stripes)))
            return false;
        for (uint32_t i = 0; i < stripes.count; i++)
            add_mismatch(pass, stripes.stripe[i]);
        requests = feed_request_count(options->feed);
        const uint64_t pause_ns = requests == earlier_requests ? 0 : PAUSE_FACTOR * (clock_mono_ns() - begin_ns);
        if (!pause_pass(pass, MIN(pause_ns, PAUSE_MAX_NS)))
            return false;
    }
    return true;
}

/** Runs a pass, and records its result in both processes. Returns false if it was cancelled. */
static bool run_pass(struct pass *pass)
{
    const uint64_t begin_ns = clock_mono_ns();
    char keys[128];
    if (!compare_stripes(pass))
        return false;
    if (pass->difference.bytes > 0 || pass->repairs) {
        difference_set(&pass->difference);
        if (!await_confirmation(pass))
            return false;
    }
    snprintf(keys, sizeof keys, "differing_bytes=%" PRIu64 " repaired_bytes=%" PRIu64 " took_ms=%" PRIu64,
             pass->difference.bytes, pass->repaired_bytes, (clock_mono_ns() - begin_ns) / NS_PER_MS);
    log_line(LOG_INFO, "compare", "result", keys, "%s",
             pass->difference.bytes > 0 ? "the copies are not equal"
             : pass->repairs            ? "an operator has chosen this copy, and the other one now equals it"
                                        : "the copies are equal");
    return true;
}

static void complete_pass_locked(const struct pass *pass)
{
    struct comparer *comparer = pass->comparer;
    comparer->completed = pass->number;
    comparer->completed_ns = clock_mono_ns();
    comparer->has_result = true;
    comparer->is_equal = pass->difference.bytes == 0;
    if (!pass->repairs)
        return;
    comparer->wants_repair = false;
    comparer->repaired = pass->number;
    comparer->repaired_bytes = pass->repaired_bytes;
    comparer->repair_grace_end_ns = comparer->completed_ns + REPAIR_GRACE_NS;
}

static void *comparer_main(void *arg)
{
    struct comparer *comparer = arg;
    (void)pthread_setname_np(pthread_self(), "comparer");
    pthread_mutex_lock(&comparer->lock);
    while (!comparer->stopping) {
        if (comparer->backup != COMPARER_CONNECTED || (!comparer->wants_pass && !comparer->wants_repair)) {
            pthread_cond_wait(&comparer->changed, &comparer->lock);
            continue;
        }
        struct pass pass = {.comparer = comparer,
                            .number = ++comparer->started,
                            .key = random_nonzero(),
                            .generation = comparer->generation,
                            .repairs = comparer->wants_repair};
        comparer->wants_pass = false;
        pthread_mutex_unlock(&comparer->lock);
        const bool is_complete = run_pass(&pass);
        pthread_mutex_lock(&comparer->lock);
        if (is_complete && is_live_locked(&pass))
            complete_pass_locked(&pass);
    }
    pthread_mutex_unlock(&comparer->lock);
    return NULL;
}

/* ---- called by the owner of the record sender ---- */

void comparer_set_backup(struct comparer *comparer, enum comparer_backup backup)
{
    LOCK_GUARD(&comparer->lock);
    if (backup == comparer->backup)
        return;
    comparer->backup = backup;
    comparer->generation++;
    comparer->wants_pass = true;
    comparer->wants_repair = false; /* a requester that still waits asks again */
    comparer->has_result = false;
    clear_step_locked(comparer);
    pthread_cond_signal(&comparer->changed);
}

uint32_t comparer_get_unsent(struct comparer *comparer, uint64_t end, struct data_checksum out[COMPARER_BATCH])
{
    uint32_t count = 0;
    if (!atomic_load(&comparer->has_unsent))
        return 0;
    LOCK_GUARD(&comparer->lock);
    for (uint32_t i = comparer->sent; i < comparer->computed && comparer->checksums[i].position <= end; i++)
        out[count++] = comparer->checksums[i];
    return count;
}

void comparer_mark_sent(struct comparer *comparer, uint32_t count)
{
    LOCK_GUARD(&comparer->lock);
    comparer->sent += count;
    atomic_store(&comparer->has_unsent, comparer->sent < comparer->computed);
}

void comparer_report(struct comparer *comparer, uint32_t count, const uint32_t *mismatches, size_t mismatch_count)
{
    LOCK_GUARD(&comparer->lock);
    for (; count > 0 && comparer->answered < comparer->sent; count--) {
        const uint32_t stripe = comparer->checksums[comparer->answered++].stripe;
        bool differs = false;
        for (size_t i = 0; i < mismatch_count; i++)
            differs |= mismatches[i] == stripe;
        if (differs)
            comparer->mismatches.stripe[comparer->mismatches.count++] = stripe;
    }
    pthread_cond_signal(&comparer->changed);
}

/* ---- requests and status ---- */

enum comparer_backup comparer_get_backup(struct comparer *comparer)
{
    LOCK_GUARD(&comparer->lock);
    return comparer->backup;
}

void comparer_request(struct comparer *comparer, uint64_t ticket, bool repair, Mcomp__V1__CompareCopiesResult *result)
{
    LOCK_GUARD(&comparer->lock);
    if (ticket <= comparer->base || ticket > comparer->started + 1)
        ticket = comparer->started + 1;
    if ((repair ? comparer->repaired : comparer->completed) >= ticket) {
        result->repaired_bytes = repair ? comparer->repaired_bytes : 0;
        return;
    }
    result->ticket = ticket;
    comparer->wants_pass |= ticket > comparer->started;
    comparer->wants_repair |= repair;
    pthread_cond_signal(&comparer->changed);
}

bool comparer_is_repairing(struct comparer *comparer)
{
    LOCK_GUARD(&comparer->lock);
    return (comparer->wants_repair && comparer->backup == COMPARER_CONNECTED) ||
           clock_mono_ns() < comparer->repair_grace_end_ns;
}

void comparer_fill_status(struct comparer *comparer, Mcomp__V1__StatusResult *status)
{
    LOCK_GUARD(&comparer->lock); /* first, so that the record is at least as new as the result */
    difference_fill_status(status);
    Mcomp__V1__CopyComparison *comparison = status->comparison;
    if (comparer->has_result) {
        comparison->state = comparer->is_equal ? MCOMP__V1__COPY_COMPARISON__STATE__STATE_EQUAL
                                               : MCOMP__V1__COPY_COMPARISON__STATE__STATE_DIFFERENT;
        comparison->age_ms = (clock_mono_ns() - comparer->completed_ns) / NS_PER_MS;
    } else if (comparer->backup == COMPARER_UNSUPPORTED) {
        comparison->state = MCOMP__V1__COPY_COMPARISON__STATE__STATE_UNSUPPORTED;
    } else if (status->copies > 1) {
        comparison->state = MCOMP__V1__COPY_COMPARISON__STATE__STATE_PENDING;
    }
}

/* ---- startup and shutdown ---- */

enum mcomp_status comparer_open(struct comparer **out, const struct comparer_options *options, struct err *err)
{
    enum mcomp_status code = segment_compare_prepare(options->segment, err);
    if (code != MCOMP_OK)
        return code;
    struct comparer *comparer = malloc(sizeof *comparer);
    if (!comparer)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for comparing the copies");
    const uint64_t base = random_nonzero() / 2; /* halved, so that the numbers cannot wrap around */
    *comparer = (struct comparer){.options = *options, .base = base, .started = base};
    pthread_mutex_init(&comparer->lock, NULL);
    clock_cond_init(&comparer->changed);
    *out = comparer;
    return MCOMP_OK;
}

enum mcomp_status comparer_start(struct comparer *comparer, struct err *err)
{
    int rc = pthread_create(&comparer->thread, NULL, comparer_main, comparer);
    comparer->has_thread = rc == 0;
    return rc == 0 ? MCOMP_OK : err_thread(err, rc, "start the thread that compares the copies");
}

void comparer_stop(struct comparer *comparer)
{
    if (!comparer->has_thread)
        return;
    pthread_mutex_lock(&comparer->lock);
    comparer->stopping = true;
    pthread_cond_signal(&comparer->changed);
    pthread_mutex_unlock(&comparer->lock);
    pthread_join(comparer->thread, NULL);
    comparer->has_thread = false;
}

void comparer_free(struct comparer *comparer)
{
    if (!comparer)
        return;
    comparer_stop(comparer);
    pthread_cond_destroy(&comparer->changed);
    pthread_mutex_destroy(&comparer->lock);
    free(comparer);
}
