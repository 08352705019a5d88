/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/past/rebuild.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/priority.h"
#include "base/steady_clock.h"
#include "config/config.h"
#include "snapd/past/journal_source.h"
#include "snapd/snapd.h"
#include "storage/journal/journal.h"
#include "storage/segment/changes/apply_data.h"
#include "storage/snapshot/chunk.h"

#define LAG_NS UINT64_C(1000000000) /* journal = "1s": what was said before is on the disk after that */
#define MARK_LAG_NS (JOURNAL_MARK_NS + LAG_NS) /* the same for marks, which grids of several nodes need */

_Static_assert(SEGMENT_PAST_PART_BYTES == SNAPSHOT_CHUNK_BYTES, "a chunk for each part");

struct replay {
    const struct snapd *snapd;   /* borrowed */
    const struct config *config; /* borrowed */
    uint32_t node;
    struct timeline_query query;
    struct snapshot_ranges ranges;
    void (*ended_cb)(void *arg);
    void *arg;
    pthread_t thread;
    pthread_mutex_t lock; /* guards: stop */
    pthread_cond_t changed;
    bool stop;
    _Atomic uint32_t percent;
    _Atomic bool ended;
    /* The thread's until it has ended. */
    struct journal_source source;
    struct journal_time time; /* of the query */
    struct journal_mark mark; /* nothing has changed between its times */
    uint64_t restore_ns;      /* if the data is in the middle of a restore: the time of the block at which that began */
    uint64_t last_block_ns;   /* time of the last block that was applied */
    struct segment_past past;
    struct window_store *store; /* owned */
    uint64_t pages;
    struct err err; /* code MCOMP_OK: there is none */
};

/* ---- memory ---- */

static uint8_t *get_part(void *store, uint64_t index)
{
    return window_store_get(store, index);
}

static enum mcomp_status get_memory(struct replay *replay, struct err *err)
{
    const struct config *config = replay->config;
    enum mcomp_status code = window_store_open(&replay->store, config->snapshot.directory, config->segment_size * replay->node, config->segment_size,
                                               &replay->ranges, err);
    replay->past.get_part = get_part;
    replay->past.arg = replay->store;
    return code;
}

/* ---- the thread ---- */

/** Returns false if the thread is to stop. */
static bool wait_for(struct replay *replay, uint64_t duration_ns)
{
    uint64_t until_ns = duration_ns ? clock_mono_ns() + duration_ns : 0;
    pthread_mutex_lock(&replay->lock);
    for (bool waits = duration_ns > 0; waits && !replay->stop;)
        waits = clock_cond_wait(&replay->changed, &replay->lock, until_ns);
    bool goes_on = !replay->stop;
    pthread_mutex_unlock(&replay->lock);
    return goes_on;
}

static void note_progress(struct replay *replay, uint64_t first_ns, uint64_t now_ns)
{
    uint64_t all_ns = replay->time.steady_ns > first_ns ? replay->time.steady_ns - first_ns : 1, done_ns = now_ns > first_ns ? now_ns - first_ns : 0;
    uint32_t percent = (uint32_t)((double)done_ns * 100 / (double)all_ns);
    atomic_store(&replay->percent, percent < 1 ? 1 : percent > 99 ? 99 : percent);
}

static enum mcomp_status apply_all(struct replay *replay, struct journal *journal, struct err *err)
{
    struct journal_block block;
    uint64_t first_ns = 0;
    for (bool end = false;;) {
        enum mcomp_status code = journal_read(journal, &block, &end, err);
        if (code != MCOMP_OK || end)
            return code;
        first_ns = first_ns ? first_ns : block.time_ns;
        replay->last_block_ns = block.time_ns;
        note_progress(replay, first_ns, block.time_ns);
        if (segment_past_is_whole(&replay->past))
            replay->restore_ns = block.time_ns;
        code = segment_past_apply(&replay->past, block.records, block.bytes, err);
        if (code == MCOMP_OK)
            code = window_store_check(replay->store, err);
        if (code != MCOMP_OK)
            return code;
        if (!wait_for(replay, 0))
            return err_set(err, MCOMP_CANCELLED, "the snapshot process ends");
    }
}

static void free_memory(struct replay *replay)
{
    window_store_close(replay->store);
    replay->store = NULL;
    replay->past = (struct segment_past){0};
}

static enum mcomp_status refuse_future(const struct replay *replay, struct err *err)
{
    return err_set(err, MCOMP_INVALID_ARGUMENT, "this time has not come yet, by the clock of node %" PRIu32, replay->node);
}

/** Opens the journal at the moment of the query. *is_final is false if a better mark may still be on its way to the file. */
static enum mcomp_status open_moment(struct replay *replay, struct journal **journal, bool *is_final, struct err *err)
{
    const struct journal_source *source = &replay->source;
    const struct journal_time *time = &replay->time;
    bool by_marks = replay->config->nodes > 1;
    *is_final = true;
    enum mcomp_status code = journal_find_time(source->directory, source->name, by_marks, snapd_grid_utc_ns(replay->snapd), replay->query, &replay->time, err);
    if (code != MCOMP_OK)
        return code == MCOMP_NOT_FOUND ? err_wrap(err, code, "the snapshot process needs access to the server's journal") : code;
    replay->mark = (struct journal_mark){time->steady_ns, time->steady_ns, 0};
    if (!by_marks)
        return time->is_future ? refuse_future(replay, err) : journal_open_past(journal, source->directory, source->name, time->steady_ns, err);
    code = journal_open_mark(journal, source->directory, source->name, time->steady_ns, &replay->mark, is_final, err);
    if (code == MCOMP_OK && time->is_future && replay->mark.last_ns + MARK_LAG_NS < time->steady_ns) { /* nor by the clock of the leader */
        journal_close(*journal);
        return refuse_future(replay, err);
    }
    return code;
}

/** Waits for the journal. A relative time was computed from the wall clock, so a step of that clock meanwhile would change its meaning. */
static enum mcomp_status wait_for_journal(struct replay *replay, uint64_t duration_ns, struct err *err)
{
    struct steady_clock clock;
    (void)steady_clock_start(&clock, 0, 0);
    if (!wait_for(replay, duration_ns))
        return err_set(err, MCOMP_CANCELLED, "the snapshot process ends");
    (void)steady_clock_read(&clock, 0);
    if (replay->query.relative && clock.shift_ns != 0)
        return err_set(err, MCOMP_OUT_OF_RANGE, "the clock of node %" PRIu32 " was stepped just now: run the command again", replay->node);
    return MCOMP_OK;
}

/** As open_moment(), once all that belongs to a recent moment is in the file. */
static enum mcomp_status await_moment(struct replay *replay, struct journal **journal, struct err *err)
{
    uint64_t lag_ns = replay->config->nodes > 1 ? MARK_LAG_NS : replay->source.mode == CONFIG_JOURNAL_1S ? LAG_NS : 0;
    int64_t ahead_ns = (int64_t)(replay->query.utc_ns - clock_utc_ns());
    bool is_recent = ahead_ns > -(int64_t)lag_ns && ahead_ns <= (int64_t)TIMELINE_AHEAD_NS, is_final;
    enum mcomp_status code = wait_for_journal(replay, is_recent ? lag_ns + (uint64_t)ahead_ns : 0, err);
    if (code == MCOMP_OK)
        code = open_moment(replay, journal, &is_final, err);
    /* The moment may be recent by the clock of the leader, or the mark that tells of a clock step may still be on its way. */
    bool awaits_marks = replay->config->nodes > 1 && (replay->time.just_stepped || (code == MCOMP_OK && !is_final));
    if (is_recent || !awaits_marks)
        return code;
    if (code == MCOMP_OK)
        journal_close(*journal);
    code = wait_for_journal(replay, lag_ns, err);
    return code == MCOMP_OK ? open_moment(replay, journal, &is_final, err) : code;
}

/** Builds the data from an open journal, and closes that. */
static enum mcomp_status build(struct replay *replay, struct journal *journal, struct err *err)
{
    const struct config *config = replay->config;
    free_memory(replay);
    enum mcomp_status code = segment_past_begin(&replay->past, journal_facts(journal)->segment, err);
    if (code == MCOMP_OK && (replay->past.size != config->segment_size || replay->past.nodes != config->nodes))
        code = err_set(err, MCOMP_FAILED_PRECONDITION, "the journal is of a grid with another segment_size or number of nodes");
    if (code == MCOMP_OK)
        code = get_memory(replay, err);
    if (code == MCOMP_OK)
        code = apply_all(replay, journal, err);
    /* Only a running server vouches that nothing has changed since the last block. Otherwise the file may be an old copy. */
    if (code == MCOMP_OK && config->nodes == 1 && !journal_has_later_block(journal) && replay->last_block_ns < replay->mark.last_ns &&
        !segment_is_served(config->grid, replay->node))
        replay->mark = (struct journal_mark){replay->last_block_ns, replay->last_block_ns, 0};
    journal_close(journal);
    return code;
}

static enum mcomp_status make(struct replay *replay, struct err *err)
{
    struct journal *journal;
    enum mcomp_status code = journal_source_find(&replay->source, replay->config, replay->node, err);
    if (code == MCOMP_OK)
        code = await_moment(replay, &journal, err);
    if (code == MCOMP_OK)
        code = build(replay, journal, err);
    /* A time during a restore shows the last moment before it, as the marks of several nodes do. */
    while (code == MCOMP_OK && !segment_past_is_whole(&replay->past)) {
        replay->mark = (struct journal_mark){replay->restore_ns - 1, replay->restore_ns - 1, 0};
        if (replay->config->nodes > 1 || journal_open_past(&journal, replay->source.directory, replay->source.name, replay->mark.last_ns, err) != MCOMP_OK)
            return err_set(err, MCOMP_FAILED_PRECONDITION, "at that time the node had no data that it could serve: it had lost its memory, or a restore was "
                           "under way");
        code = build(replay, journal, err);
    }
    if (code == MCOMP_OK)
        replay->pages = window_store_count_pages(replay->store);
    if (code == MCOMP_DATA_LOSS)
        err_append(err, ". Choose another time: 'mcomp snapshot list' shows from when on all can be read");
    return code;
}

static void *replay_main(void *arg)
{
    struct replay *replay = arg;
    (void)pthread_setname_np(pthread_self(), "replay");
    priority_low();
    if (make(replay, &replay->err) == MCOMP_OK)
        replay->err.code = MCOMP_OK;
    atomic_store(&replay->ended, true);
    replay->ended_cb(replay->arg);
    return NULL;
}

/* ---- called by others ---- */

bool replay_is_for(const struct replay *replay, struct timeline_query query)
{
    if (replay->query.utc_ns == query.utc_ns && replay->query.relative == query.relative)
        return true;
    if (!atomic_load(&replay->ended) || replay->err.code != MCOMP_OK || replay->time.has_steps)
        return false;
    uint64_t steady_ns = query.utc_ns + replay->time.shift_ns;
    return replay->mark.first_ns <= steady_ns && steady_ns <= replay->mark.last_ns;
}

uint64_t replay_time_ns(const struct replay *replay, uint64_t time_ns)
{
    uint64_t last_ns = replay->mark.last_ns - replay->time.shift_ns;
    return time_ns < last_ns ? time_ns : last_ns;
}

bool replay_has_ended(const struct replay *replay, uint32_t *percent)
{
    *percent = atomic_load(&replay->percent);
    return atomic_load(&replay->ended);
}

enum mcomp_status replay_result(const struct replay *replay, const struct window_store **store, struct err *err)
{
    *store = replay->store;
    if (replay->err.code != MCOMP_OK)
        *err = replay->err;
    return replay->err.code;
}

uint64_t replay_pages(const struct replay *replay)
{
    return replay->pages;
}

const struct snapshot_ranges *replay_ranges(const struct replay *replay)
{
    return &replay->ranges;
}

enum mcomp_status replay_start(struct replay **out, const struct snapd *snapd, struct timeline_query query,
                               const struct snapshot_ranges *ranges, void (*ended)(void *arg), void *arg, struct err *err)
{
    struct replay *replay = calloc(1, sizeof *replay);
    *out = NULL;
    if (!replay)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    replay->snapd = snapd;
    replay->config = snapd->config;
    replay->node = snapd->node;
    replay->query = query;
    replay->ranges = *ranges;
    replay->ended_cb = ended;
    replay->arg = arg;
    atomic_store(&replay->percent, 1);
    pthread_mutex_init(&replay->lock, NULL);
    clock_cond_init(&replay->changed);
    int rc = pthread_create(&replay->thread, NULL, replay_main, replay);
    if (rc != 0) {
        free(replay);
        return err_thread(err, rc, "start the thread that makes earlier data");
    }
    *out = replay;
    return MCOMP_OK;
}

void replay_free(struct replay *replay)
{
    if (!replay)
        return;
    pthread_mutex_lock(&replay->lock);
    replay->stop = true;
    pthread_cond_signal(&replay->changed);
    pthread_mutex_unlock(&replay->lock);
    pthread_join(replay->thread, NULL);
    free_memory(replay);
    pthread_cond_destroy(&replay->changed);
    pthread_mutex_destroy(&replay->lock);
    free(replay);
}
