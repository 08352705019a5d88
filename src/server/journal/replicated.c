/* SPDX-License-Identifier: Apache-2.0 */
#include "server/journal/replicated.h"

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/minmax.h"
#include "base/test_defects.h"
#include "base/time_units.h"
#include "net/daemon/deadline.h"
#include "server/journal/writer_internal.h"
#include "storage/segment/changes/changes.h"

#define FINISH_POLL_NS UINT64_C(1000000) /* interval for checking whether the jobs have finished */
/* how long a resync waits for a stalled disk to clear JOURNAL_FLAG_FORKED */
#define FORK_WAIT_NS NS_PER_S

/* ---- flags ---- */

static uint32_t flags_of(const struct journal_info *info)
{
    return (info->replicated ? JOURNAL_FLAG_REPLICATED : 0u) | (info->stale ? JOURNAL_FLAG_STALE : 0u) |
           (info->grown ? JOURNAL_FLAG_GROWN : 0u) | (info->fork.history ? JOURNAL_FLAG_FORKED : 0u) |
           (info->salvaged ? JOURNAL_FLAG_SALVAGED : 0u) | (info->doubt ? JOURNAL_FLAG_DOUBTED : 0u);
}

void writer_init_flags(struct journal_writer *writer)
{
    uint32_t flags = flags_of(journal_get_info(writer->options.journal));
    atomic_store(&writer->wanted_flags, flags);
    atomic_store(&writer->stored_flags, flags);
}

void writer_store_flags(struct journal_writer *writer)
{
    uint32_t flags = atomic_load(&writer->wanted_flags);
    if (flags == atomic_load(&writer->stored_flags))
        return;
    struct journal_info info = *journal_get_info(writer->options.journal);
    struct err err;
    info.replicated = flags & JOURNAL_FLAG_REPLICATED;
    info.stale = flags & JOURNAL_FLAG_STALE;
    info.salvaged = flags & JOURNAL_FLAG_SALVAGED;
    info.grown = flags & JOURNAL_FLAG_GROWN;
    if (!(flags & JOURNAL_FLAG_DOUBTED))
        info.doubt = JOURNAL_DOUBT_NONE;
    if (!(flags & JOURNAL_FLAG_FORKED))
        info.fork = (struct journal_fork){0};
    if (writer_write_header(writer, &info, &err) == MCOMP_OK)
        atomic_store(&writer->stored_flags, flags);
}

void writer_clear_old_flags(struct journal_writer *writer)
{
    if (writer->options.follows || !writer->options.async) {
        writer_clear_lag_flag(writer);
        (void)journal_writer_set_flag(writer, JOURNAL_FLAG_STALE, false);
    }
    (void)journal_writer_set_flag(writer, JOURNAL_FLAG_SALVAGED, false);
    writer_store_flags(writer);
}

bool journal_writer_set_flag(struct journal_writer *writer, enum journal_flag flag, bool on)
{
    uint32_t before = on ? atomic_fetch_or(&writer->wanted_flags, (uint32_t)flag)
                         : atomic_fetch_and(&writer->wanted_flags, ~(uint32_t)flag);
    if (((before & flag) != 0) == on)
        return ((atomic_load(&writer->stored_flags) & flag) != 0) == on;
    writer_request_work(writer);
    return false;
}

/* ---- LSNs ---- */

struct journal_stamp journal_writer_get_stamp(struct journal_writer *writer)
{
    LOCK_GUARD(&writer->lock);
    return writer->stamp;
}

struct journal_stamp journal_writer_start_stamp(const struct journal_writer *writer)
{
    return writer->options.start;
}

uint64_t journal_writer_lsn_at(const struct journal_writer *writer, uint64_t position)
{
    return position + writer->lsn_offset;
}

uint64_t journal_writer_committed(const struct journal_writer *writer)
{
    return journal_writer_lsn_at(writer,
                                 feed_confirmed_position(writer->options.feed, atomic_load(&writer->receiver.stored)));
}

struct journal_point journal_writer_durable_point(struct journal_writer *writer)
{
    if (!writer->options.start.history)
        return (struct journal_point){writer->journal_id, atomic_load(&writer->durable_position)};
    /* A takeover may drop what only this process has stored. */
    const struct journal_stamp stamp = journal_writer_get_stamp(writer);
    if (stamp.history != writer->options.start.history)
        return (struct journal_point){0};
    uint64_t committed = journal_writer_committed(writer);
    return (struct journal_point){stamp.history, MIN(committed, stamp.lsn)};
}

/* ---- the fork ---- */

struct journal_fork journal_writer_get_fork(const struct journal_writer *writer)
{
    struct journal_fork fork = writer->fork;
    fork.supersedes &= (atomic_load(&writer->wanted_flags) & JOURNAL_FLAG_FORKED) != 0;
    return fork;
}

bool journal_writer_clear_fork(struct journal_writer *writer)
{
    return journal_writer_set_flag(writer, JOURNAL_FLAG_FORKED, false) || journal_writer_refuses_changes(writer) ||
           journal_writer_busy_ns(writer) >= FORK_WAIT_NS;
}

uint64_t journal_writer_committed_for_partner(const struct journal_writer *writer)
{
    return atomic_load(&writer->stored_flags) & JOURNAL_FLAG_FORKED ? writer->fork.lsn
                                                                    : journal_writer_committed(writer);
}

/* ---- marks and their timeline ---- */

bool journal_writer_get_mark(struct journal_writer *writer, uint64_t after_ns, struct journal_mark *mark)
{
    if (atomic_load(&writer->shared_mark_ns) <= after_ns)
        return false;
    LOCK_GUARD(&writer->lock);
    *mark = writer->shared_mark;
    return true;
}

uint64_t journal_writer_timeline_version(const struct journal_writer *writer)
{
    return atomic_load(&writer->timeline_version);
}

void journal_writer_get_timeline(struct journal_writer *writer, struct timeline *timeline)
{
    LOCK_GUARD(&writer->lock);
    *timeline = writer->mark_timeline;
}

/* ---- checkpoints ---- */

void journal_writer_request_checkpoint(struct journal_writer *writer, uint64_t position)
{
    if (atomic_load(&writer->is_detached))
        detached_request_checkpoint(writer, position);
    else if (atomic_exchange(&writer->checkpoint_request, position + 1) == 0)
        writer_request_work(writer);
}

void journal_writer_expedite_checkpoint(struct journal_writer *writer)
{
    atomic_store(&writer->expedites_checkpoint, true);
}

bool journal_writer_has_earlier_checkpoint(const struct journal_writer *writer, uint64_t position)
{
    uint64_t end;
    return atomic_load(&writer->checkpoint_from) <= position &&
           !(atomic_load(&writer->is_detached) && journal_base_is_idle(writer->base, &end));
}

/* ---- stopping ---- */

void journal_writer_finish_jobs(struct journal_writer *writer)
{
    uint64_t end = UINT64_MAX, consumed = 0;
    if (!writer || !writer->started)
        return;
    deadline_enter_wait("interrupting the journal's checkpoint");
    journal_base_interrupt(writer->base);
    while (!atomic_load(&writer->given_up)) {
        if (end == UINT64_MAX && journal_base_has_stopped(writer->base)) {
            end = segment_changes_end(writer->options.segment);
            writer_request_work(writer);
        }
        if (atomic_load(&writer->receiver.consumed) >= end)
            return;
        pthread_mutex_lock(&writer->lock);
        (void)clock_cond_wait(&writer->changed, &writer->lock, clock_mono_ns() + FINISH_POLL_NS);
        pthread_mutex_unlock(&writer->lock);
        writer_watch_stop(writer, &consumed);
    }
}

bool journal_writer_has_everything(const struct journal_writer *writer)
{
    if (DEFECT(SWITCH_UNSYNCED))
        return true;
    return writer_has_usable_base(writer) && writer->job != JOURNAL_JOB_GAP && !atomic_load(&writer->refuses_changes) &&
           !writer_has_records(writer);
}
