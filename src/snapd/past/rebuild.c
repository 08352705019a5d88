/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/past/rebuild.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/priority.h"
#include "base/steady_clock.h"
#include "base/time_units.h"
#include "config/config.h"
#include "snapd/past/block_keys.h"
#include "snapd/past/journal_source.h"
#include "snapd/snapd.h"
#include "storage/journal/journal.h"
#include "storage/segment/changes/apply_data.h"
#include "storage/snapshot/chunk.h"

#define LAG_NS UINT64_C(1000000000) /* with journal = "1s", acknowledged changes reach the disk within this time */
/* marks, which multi-node grids need, reach the disk within this time */
#define MARK_LAG_NS (JOURNAL_MARK_NS + LAG_NS)
#define MARK_POLL_NS UINT64_C(1250000000)    /* interval for checking whether a mark has reached the disk */
#define NEW_MARK_POLL_NS UINT64_C(250000000) /* interval for checking whether a wait for marks can stop early */
#define STALL_SAMPLE_NS UINT64_C(1000000000) /* interval between samples of the thread's CPU time */
#define STALL_SAMPLES 30u                    /* samples without CPU use after which the thread counts as hung */

_Static_assert(PAST_SEGMENT_PART_BYTES == SNAPSHOT_CHUNK_BYTES, "a chunk for each part");

struct rebuild {
    struct snapd *snapd;         /* borrowed */
    struct journal_index *index; /* borrowed */
    const struct config *config; /* borrowed */
    uint32_t node;
    struct timeline_query query;
    struct snapshot_ranges ranges;
    void (*ended_cb)(void *arg);
    void *arg;
    pthread_t thread;
    pthread_mutex_t lock; /* protects `stop`; the thread that sets it may read it without the lock */
    pthread_cond_t changed;
    bool stop;
    uint64_t cpu_ns, sampled_ns; /* the last sample of the thread's CPU time, and when it was taken */
    uint32_t equal_samples;      /* consecutive samples in which the CPU time has not advanced */
    _Atomic uint32_t percent;
    _Atomic bool ended;
    /* The fields below belong to the thread until `ended` is set. */
    struct journal_source source;
    struct journal_growth growth;
    bool by_marks;            /* the grid had several nodes at the queried time */
    struct journal_time time; /* the query, resolved against the journal */
    struct journal_mark mark; /* the journal mark that was reached: an interval in which the data did not change */
    uint64_t restore_ns;      /* if the data is in the middle of a restore, the time of the block that started it */
    uint64_t last_block_ns;   /* time of the last block that was applied */
    struct past_segment past;
    struct window_store *store; /* owned */
    struct journal_keys keys;   /* selects the blocks that must be applied */
    uint64_t pages, windows;
    struct err err; /* code is MCOMP_OK on success */
};

/* ---- memory ---- */

static uint8_t *get_window_cb(void *store, uint64_t index)
{
    return window_store_get(store, index);
}

static enum mcomp_status open_store(struct rebuild *rebuild, struct err *err)
{
    const struct config *config = rebuild->config;
    enum mcomp_status code =
        window_store_open(&rebuild->store, config->snapshot.directory, config->segment_size * rebuild->node,
                          config->segment_size, &rebuild->ranges, err);
    rebuild->past.get_part = get_window_cb;
    rebuild->past.arg = rebuild->store;
    return code;
}

/* ---- the thread ---- */

/** Sleeps for `duration_ns`, which may be 0. Returns false if the thread has been told to stop. */
static bool sleep_unless_stopped(struct rebuild *rebuild, uint64_t duration_ns)
{
    uint64_t until_ns = duration_ns ? clock_mono_ns() + duration_ns : 0;
    pthread_mutex_lock(&rebuild->lock);
    for (bool waits = duration_ns > 0; waits && !rebuild->stop;)
        waits = clock_cond_wait(&rebuild->changed, &rebuild->lock, until_ns);
    bool proceed = !rebuild->stop;
    pthread_mutex_unlock(&rebuild->lock);
    return proceed;
}

static void update_progress(struct rebuild *rebuild, uint64_t first_ns, uint64_t now_ns)
{
    uint64_t all_ns = rebuild->time.steady_ns > first_ns ? rebuild->time.steady_ns - first_ns : 1,
             done_ns = now_ns > first_ns ? now_ns - first_ns : 0;
    uint32_t percent = (uint32_t)((double)done_ns * 100 / (double)all_ns);
    atomic_store(&rebuild->percent, MAX(1, MIN(percent, 99)));
}

static void select_blocks(struct rebuild *rebuild)
{
    uint64_t size = rebuild->config->segment_size;
    rebuild->keys =
        block_keys_select(&rebuild->ranges, size * rebuild->node, size, !past_segment_is_consistent(&rebuild->past));
}

static enum mcomp_status apply_all(struct rebuild *rebuild, struct journal *journal, struct err *err)
{
    struct journal_block block;
    uint64_t first_ns = 0;
    select_blocks(rebuild);
    journal_set_index(journal, rebuild->index, &rebuild->keys);
    for (bool end = false;;) {
        enum mcomp_status code = journal_read(journal, &block, &end, err);
        if (code != MCOMP_OK || end)
            return code;
        first_ns = first_ns ? first_ns : block.time_ns;
        rebuild->last_block_ns = block.time_ns;
        update_progress(rebuild, first_ns, block.time_ns);
        bool was_consistent = past_segment_is_consistent(&rebuild->past);
        if (was_consistent)
            rebuild->restore_ns = block.time_ns;
        code = past_segment_apply(&rebuild->past, block.records, block.bytes, err);
        if (was_consistent != past_segment_is_consistent(&rebuild->past))
            select_blocks(rebuild);
        if (code == MCOMP_OK)
            code = window_store_check(rebuild->store, err);
        if (code != MCOMP_OK)
            return code;
        if (!sleep_unless_stopped(rebuild, 0))
            return err_set(err, MCOMP_CANCELLED, "the snapshot process is stopping");
    }
}

static void close_store(struct rebuild *rebuild)
{
    window_store_close(rebuild->store);
    rebuild->store = NULL;
    rebuild->past = (struct past_segment){0};
}

static enum mcomp_status reject_future_time(const struct rebuild *rebuild, struct err *err)
{
    return err_set(err, MCOMP_INVALID_ARGUMENT, "this time has not come yet, by the clock of node %" PRIu32,
                   rebuild->node);
}

/** Opens the journal at the queried time. Clears *is_final if a closer mark may not have been written yet. */
static enum mcomp_status open_at_time(struct rebuild *rebuild, struct journal **journal, bool *is_final,
                                      struct err *err)
{
    const struct journal_source *source = &rebuild->source;
    const struct journal_time *time = &rebuild->time;
    bool by_marks = rebuild->by_marks;
    *is_final = true;
    enum mcomp_status code = journal_find_time(source->directory, source->name, by_marks,
                                               snapd_grid_utc_ns(rebuild->snapd), rebuild->query, &rebuild->time, err);
    if (code != MCOMP_OK)
        return code == MCOMP_NOT_FOUND
                   ? err_wrap(err, code, "the snapshot process needs access to the server's journal")
                   : code;
    rebuild->mark = (struct journal_mark){time->steady_ns, time->steady_ns, 0};
    if (!by_marks)
        return time->is_future ? reject_future_time(rebuild, err)
                               : journal_open_at_time(journal, source->directory, source->name, time->steady_ns, err);
    code = journal_open_at_last_mark(journal, source->directory, source->name, rebuild->index, time->steady_ns,
                                     &rebuild->mark, is_final, err);
    /* the time is in the future by the leader's clock too */
    if (code == MCOMP_OK && time->is_future && rebuild->mark.last_ns + MARK_LAG_NS < time->steady_ns) {
        journal_close(*journal);
        return reject_future_time(rebuild, err);
    }
    return code;
}

/** Returns true if the journal has reached both the mark at `mark_ns` and the queried time. */
static bool has_caught_up(struct rebuild *rebuild, uint64_t mark_ns)
{
    struct journal *journal;
    struct journal_mark found;
    struct err ignored;
    bool is_final;
    if (journal_open_at_last_mark(&journal, rebuild->source.directory, rebuild->source.name, rebuild->index, mark_ns,
                                  &found, &is_final, &ignored) != MCOMP_OK)
        return false;
    journal_close(journal);
    if (!is_final || open_at_time(rebuild, &journal, &is_final, &ignored) != MCOMP_OK)
        return false;
    journal_close(journal);
    return is_final;
}

/** Like sleep_unless_stopped(), but returns early once the journal covers the queried time, and has a mark that began
 *  after this call. An older mark would not report a recent step of the leader's clock. */
static bool sleep_until_marked(struct rebuild *rebuild, uint64_t duration_ns)
{
    uint64_t start_ns = clock_mono_ns(), mark_ns = 0;
    while (clock_mono_ns() - start_ns < duration_ns && !(mark_ns && has_caught_up(rebuild, mark_ns))) {
        if (!sleep_unless_stopped(rebuild, NEW_MARK_POLL_NS))
            return false;
        if (!mark_ns && atomic_load(&rebuild->snapd->mark_began_ns) > start_ns)
            mark_ns = atomic_load(&rebuild->snapd->mark_time_ns);
    }
    return true;
}

/** Sleeps so that the journal can catch up. Fails if the wall clock is stepped meanwhile, which would change the
 *  meaning of a relative time. */
static enum mcomp_status wait_for_journal(struct rebuild *rebuild, uint64_t duration_ns, struct err *err)
{
    struct steady_clock clock;
    (void)steady_clock_start(&clock, 0, 0);
    atomic_store(&rebuild->snapd->awaits_marks, duration_ns > 0);
    if (!(rebuild->by_marks ? sleep_until_marked(rebuild, duration_ns) : sleep_unless_stopped(rebuild, duration_ns)))
        return err_set(err, MCOMP_CANCELLED, "the snapshot process is stopping");
    (void)steady_clock_read(&clock, 0);
    if (rebuild->query.relative && clock.shift_ns != 0)
        return err_set(err, MCOMP_OUT_OF_RANGE,
                       "the clock of node %" PRIu32 " was stepped just now: run the command again", rebuild->node);
    return MCOMP_OK;
}

/** Like open_at_time(), but first waits until the journal file covers a recent time. */
static enum mcomp_status open_when_time_is_covered(struct rebuild *rebuild, struct journal **journal, struct err *err)
{
    uint64_t lag_ns = rebuild->by_marks ? MARK_LAG_NS : rebuild->source.mode == CONFIG_JOURNAL_1S ? LAG_NS : 0;
    int64_t ahead_ns = (int64_t)(rebuild->query.utc_ns - clock_utc_ns());
    bool is_recent = ahead_ns > -(int64_t)lag_ns && ahead_ns <= (int64_t)TIMELINE_AHEAD_NS, is_final;
    enum mcomp_status code = wait_for_journal(rebuild, is_recent ? lag_ns + (uint64_t)ahead_ns : 0, err);
    if (code == MCOMP_OK)
        code = open_at_time(rebuild, journal, &is_final, err);
    if (is_recent || !rebuild->by_marks)
        return code;
    /* An idle grid may have deferred its marks, the time may be recent by the leader's clock, or the mark that reports
     * a clock step may not have been written yet. */
    bool just_stepped = rebuild->time.just_stepped;
    uint64_t pause_ns = just_stepped ? lag_ns : MARK_POLL_NS;
    for (uint64_t waited_ns = 0; waited_ns < lag_ns && (just_stepped || (code == MCOMP_OK && !is_final));
         waited_ns += pause_ns) {
        if (code == MCOMP_OK)
            journal_close(*journal);
        code = wait_for_journal(rebuild, pause_ns, err);
        if (code == MCOMP_OK)
            code = open_at_time(rebuild, journal, &is_final, err);
    }
    return code;
}

/** Builds the data from an open journal, then closes the journal. */
static enum mcomp_status apply_journal(struct rebuild *rebuild, struct journal *journal, struct err *err)
{
    const struct config *config = rebuild->config;
    close_store(rebuild);
    enum mcomp_status code = past_segment_init(&rebuild->past, journal_get_info(journal)->segment, err);
    if (code == MCOMP_OK && (rebuild->past.size != config->segment_size || rebuild->past.nodes != config->nodes))
        code = err_set(err, MCOMP_FAILED_PRECONDITION,
                       "the journal is of a grid with another segment_size or number of nodes");
    if (code == MCOMP_OK)
        code = open_store(rebuild, err);
    if (code == MCOMP_OK)
        code = apply_all(rebuild, journal, err);
    /* Only a running server guarantees that nothing has changed since the last block. Otherwise the file may be an old
     * copy. */
    if (code == MCOMP_OK && !rebuild->by_marks && !journal_has_later_block(journal) &&
        rebuild->last_block_ns < rebuild->mark.last_ns && !segment_is_served(config->grid, rebuild->node))
        rebuild->mark = (struct journal_mark){rebuild->last_block_ns, rebuild->last_block_ns, 0};
    journal_close(journal);
    return code;
}

/** Yields zeros for an added node that has no mark up to the queried time. The other nodes then use their last mark
 *  before it joined. */
static enum mcomp_status use_state_before_join(struct rebuild *rebuild, struct err *err)
{
    uint64_t time_ns = MIN(rebuild->query.utc_ns, rebuild->growth.joined_ns);
    rebuild->time = (struct journal_time){.steady_ns = time_ns};
    rebuild->mark = (struct journal_mark){time_ns, time_ns, 0};
    return open_store(rebuild, err);
}

static enum mcomp_status run_rebuild(struct rebuild *rebuild, struct err *err)
{
    struct journal *journal;
    enum mcomp_status code = journal_source_find(&rebuild->source, rebuild->config, snapd_memory(rebuild->snapd), err);
    if (code == MCOMP_OK)
        code = journal_growth_find(&rebuild->growth, rebuild->snapd, err);
    rebuild->by_marks = rebuild->growth.nodes > 1 && rebuild->query.utc_ns >= rebuild->growth.marks_from_ns;
    if (code == MCOMP_OK)
        code = open_when_time_is_covered(rebuild, &journal, err);
    atomic_store(&rebuild->snapd->awaits_marks, false);
    if (code == MCOMP_OUT_OF_RANGE && rebuild->growth.joined_ns &&
        rebuild->query.utc_ns <= rebuild->growth.joined_ns + JOURNAL_JOIN_LAG_NS)
        return use_state_before_join(rebuild, err);
    if (code == MCOMP_OK)
        code = apply_journal(rebuild, journal, err);
    /* A time during a restore resolves to the last point before the restore. Journal marks follow the same rule. */
    while (code == MCOMP_OK && !past_segment_is_consistent(&rebuild->past)) {
        rebuild->mark = (struct journal_mark){rebuild->restore_ns - 1, rebuild->restore_ns - 1, 0};
        if (rebuild->by_marks || journal_open_at_time(&journal, rebuild->source.directory, rebuild->source.name,
                                                      rebuild->mark.last_ns, err) != MCOMP_OK)
            return err_set(
                err, MCOMP_FAILED_PRECONDITION,
                "at that time the node had no data that it could serve: it had lost its memory, or a restore was "
                "in progress");
        code = apply_journal(rebuild, journal, err);
    }
    if (code == MCOMP_OK)
        rebuild->pages = window_store_count_pages(rebuild->store, &rebuild->windows);
    if (code == MCOMP_DATA_LOSS)
        err_append(err, ". Choose another time: 'mcomp snapshot list' shows from when on all can be read");
    return code;
}

static void *rebuild_main(void *arg)
{
    struct rebuild *rebuild = arg;
    (void)pthread_setname_np(pthread_self(), "replay");
    priority_low();
    if (run_rebuild(rebuild, &rebuild->err) == MCOMP_OK)
        rebuild->err.code = MCOMP_OK;
    atomic_store(&rebuild->ended, true);
    rebuild->ended_cb(rebuild->arg);
    return NULL;
}

/* ---- public functions ---- */

bool rebuild_matches(const struct rebuild *rebuild, struct timeline_query query)
{
    if (rebuild->stop)
        return false;
    if (rebuild->query.utc_ns == query.utc_ns && rebuild->query.relative == query.relative)
        return true;
    if (!atomic_load(&rebuild->ended) || rebuild->err.code != MCOMP_OK || rebuild->time.has_steps)
        return false;
    uint64_t steady_ns = query.utc_ns + rebuild->time.shift_ns;
    return rebuild->mark.first_ns <= steady_ns && steady_ns <= rebuild->mark.last_ns;
}

uint64_t rebuild_time_ns(const struct rebuild *rebuild, uint64_t time_ns)
{
    uint64_t last_ns = rebuild->mark.last_ns - rebuild->time.shift_ns;
    return MIN(time_ns, last_ns);
}

bool rebuild_is_done(const struct rebuild *rebuild, uint32_t *percent)
{
    *percent = atomic_load(&rebuild->percent);
    return atomic_load(&rebuild->ended);
}

/* A thread that hangs in any system call or page fault uses no CPU time. Samples are counted instead of seconds, so
 * that a suspended process does not look stalled when it resumes. */
enum mcomp_status rebuild_check_progress(struct rebuild *rebuild, uint64_t now_ns, struct err *err)
{
    clockid_t clock;
    struct timespec used;
    if (atomic_load(&rebuild->ended) || pthread_getcpuclockid(rebuild->thread, &clock) != 0 ||
        clock_gettime(clock, &used) != 0)
        return MCOMP_OK;
    uint64_t cpu_ns = (uint64_t)used.tv_sec * NS_PER_S + (uint64_t)used.tv_nsec;
    if (cpu_ns != rebuild->cpu_ns || now_ns >= rebuild->sampled_ns + STALL_SAMPLE_NS) {
        rebuild->equal_samples = cpu_ns == rebuild->cpu_ns ? rebuild->equal_samples + 1 : 0;
        rebuild->cpu_ns = cpu_ns;
        rebuild->sampled_ns = now_ns;
    }
    if (rebuild->equal_samples < STALL_SAMPLES)
        return MCOMP_OK;
    return err_set(err, MCOMP_UNAVAILABLE,
                   "it has waited for a disk for over %u s: check the disks of journal_directory and "
                   "snapshot.directory on that machine",
                   STALL_SAMPLES);
}

enum mcomp_status rebuild_result(const struct rebuild *rebuild, const struct window_store **store, struct err *err)
{
    *store = rebuild->store;
    if (rebuild->err.code != MCOMP_OK)
        *err = rebuild->err;
    return rebuild->err.code;
}

uint64_t rebuild_page_count(const struct rebuild *rebuild, uint64_t *windows)
{
    *windows = rebuild->windows;
    return rebuild->pages;
}

const struct snapshot_ranges *rebuild_ranges(const struct rebuild *rebuild)
{
    return &rebuild->ranges;
}

enum mcomp_status rebuild_start(struct rebuild **out, struct snapd *snapd, struct journal_index *index,
                                struct timeline_query query, const struct snapshot_ranges *ranges,
                                void (*ended)(void *arg), void *arg, struct err *err)
{
    struct rebuild *rebuild = calloc(1, sizeof *rebuild);
    *out = NULL;
    if (!rebuild)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    rebuild->snapd = snapd;
    rebuild->index = index;
    rebuild->config = snapd->config;
    rebuild->node = snapd->node;
    rebuild->query = query;
    rebuild->ranges = *ranges;
    rebuild->ended_cb = ended;
    rebuild->arg = arg;
    atomic_store(&rebuild->percent, 1);
    pthread_mutex_init(&rebuild->lock, NULL);
    clock_cond_init(&rebuild->changed);
    int rc = pthread_create(&rebuild->thread, NULL, rebuild_main, rebuild);
    if (rc != 0) {
        free(rebuild);
        return err_thread(err, rc, "start the thread that rebuilds past data");
    }
    *out = rebuild;
    return MCOMP_OK;
}

bool rebuild_cancel(struct rebuild *rebuild)
{
    pthread_mutex_lock(&rebuild->lock);
    rebuild->stop = true;
    pthread_cond_signal(&rebuild->changed);
    pthread_mutex_unlock(&rebuild->lock);
    return atomic_load(&rebuild->ended);
}

void rebuild_free(struct rebuild *rebuild)
{
    if (!rebuild)
        return;
    (void)rebuild_cancel(rebuild);
    pthread_join(rebuild->thread, NULL);
    close_store(rebuild);
    pthread_cond_destroy(&rebuild->changed);
    pthread_mutex_destroy(&rebuild->lock);
    free(rebuild);
}
