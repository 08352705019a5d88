/* SPDX-License-Identifier: Apache-2.0 */
/* What a primary's and a follower's writer share: syncing, and tracking whether the disk works. */
#include <inttypes.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/log.h"
#include "base/time_units.h"
#include "net/daemon/deadline.h"
#include "base/test_defects.h"
#include "server/journal/downgrade.h"
#include "server/journal/sync_record.h"
#include "server/journal/writer_internal.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/journaled.h"

#define HANG_STOP_NS UINT64_C(3000000000) /* replaces HANG_NS during shutdown */

void writer_wake(struct journal_writer *writer)
{
    pthread_mutex_lock(&writer->lock);
    pthread_cond_signal(&writer->work);
    pthread_mutex_unlock(&writer->lock);
}

void writer_request_work(struct journal_writer *writer)
{
    atomic_store(&writer->has_request, true);
    writer_wake(writer);
}

bool writer_has_records(const struct journal_writer *writer)
{
    return segment_changes_end(writer->options.segment) != atomic_load(&writer->receiver.consumed);
}

enum mcomp_status writer_append(struct journal_writer *writer, uint32_t flags, const uint8_t *records, size_t bytes,
                                struct err *err)
{
    struct journal *journal = writer->options.journal;
    uint64_t updates_end = segment_changes_updates_end(writer->options.segment);
    if (updates_end > journal_next_location(journal)->position && !DEFECT(UPDATES_UNANNOUNCED)) {
        writer->updates_end = updates_end;
        atomic_store(&writer->has_updates, true);
        journal_require_updates(journal);
    }
    return journal_append(journal, flags, records, bytes, err);
}

bool writer_must_replace_updates(const struct journal_writer *writer)
{
    const struct journal_info *info = journal_get_info(writer->options.journal);
    return downgrade_is_requested() && info->has_updates && info->base.position < writer->updates_end &&
           !DEFECT(DOWNGRADE_KEEPS_BASE);
}

bool writer_has_usable_base(const struct journal_writer *writer)
{
    return atomic_load(&writer->is_complete) && !atomic_load(&writer->damaged);
}

void writer_publish_stamp(struct journal_writer *writer)
{
    const struct journal *journal = writer->options.journal;
    const struct journal_info *info = journal_get_info(journal);
    LOCK_GUARD(&writer->lock);
    writer->stamp = info->base.offset && !info->outdated ? journal_get_stamp(journal) : (struct journal_stamp){0};
}

/* ---- failures ---- */

void writer_report_failure(struct journal_writer *writer, const struct err *err)
{
    pthread_mutex_lock(&writer->lock);
    bool is_new = writer->problem.code == MCOMP_OK;
    writer->problem = *err;
    atomic_store(&writer->refuses_changes, true);
    pthread_cond_broadcast(&writer->changed);
    pthread_mutex_unlock(&writer->lock);
    if (is_new)
        log_line(LOG_ERROR, "journal", "write", "", "%s: changes are refused until the disk takes them", err->text);
    if (writer->options.follows) /* the primary must be told */
        feed_notify(writer->options.feed);
}

void writer_clear_failure(struct journal_writer *writer)
{
    if (!atomic_load_explicit(&writer->refuses_changes, memory_order_relaxed))
        return;
    LOCK_GUARD(&writer->lock);
    if (atomic_load(&writer->is_detached))
        return;
    writer->problem = (struct err){.code = MCOMP_OK};
    atomic_store(&writer->refuses_changes, false);
    log_line(LOG_INFO, "journal", "write", "", "the disk takes changes again");
}

static void drop_waiting_replies(struct journal_writer *writer)
{
    if (atomic_exchange(&writer->given_up, true))
        return;
    log_line(LOG_ERROR, "journal", "stop", "",
             "cannot write the last changes to disk: clients get no response for them. They are in memory, "
             "and the next server adds them to the journal");
    pthread_mutex_lock(&writer->lock);
    atomic_store(&writer->is_detached, true);
    pthread_mutex_unlock(&writer->lock);
    feed_set_deposed(writer->options.feed);
    feed_abandon(writer->options.feed, &writer->receiver);
    feed_notify(writer->options.feed);
}

uint64_t journal_writer_busy_ns(const struct journal_writer *writer)
{
    uint64_t began_ns = atomic_load(&writer->io_started_ns), now_ns = clock_mono_ns();
    uint64_t synced_ns = journal_last_sync_ns(writer->options.journal);
    if (began_ns && synced_ns > began_ns) /* an update of the header, for example, has two syncs */
        began_ns = synced_ns;
    return began_ns && now_ns > began_ns ? now_ns - began_ns : 0;
}

uint64_t journal_writer_slow_sync_ns(const struct journal_writer *writer)
{
    return atomic_load(&writer->slow_history) & 1 ? atomic_load(&writer->slow_sync_ns) : 0;
}

void journal_writer_check_disk(struct journal_writer *writer)
{
    bool stopping = atomic_load(&writer->stopping);
    uint64_t elapsed_ns = journal_writer_busy_ns(writer);
    if (elapsed_ns > (stopping ? HANG_STOP_NS : HANG_NS) && !atomic_load(&writer->refuses_changes)) {
        struct err err;
        err_set(&err, MCOMP_UNAVAILABLE, "the disk of the journal has not answered for %" PRIu64 " s",
                elapsed_ns / NS_PER_S);
        writer_report_failure(writer, &err);
    }
    if (stopping && atomic_load(&writer->refuses_changes))
        drop_waiting_replies(writer);
}

void writer_watch_stop(struct journal_writer *writer, uint64_t *consumed)
{
    uint64_t before = *consumed;
    *consumed = atomic_load(&writer->receiver.consumed);
    if (*consumed != before)
        deadline_report_progress();
    journal_writer_check_disk(writer);
    if (journal_writer_busy_ns(writer) > HANG_STOP_NS) /* clients have already waited for that long */
        deadline_set_stall_limit(0);
}

/* ---- writing ---- */

enum mcomp_status writer_sync(struct journal_writer *writer, struct err *err)
{
    uint64_t begin_ns = atomic_load_explicit(&writer->io_started_ns, memory_order_relaxed);
    enum mcomp_status code = journal_sync(writer->options.journal, err);
    uint64_t took_ns = clock_mono_ns() - begin_ns;
    atomic_fetch_add_explicit(&writer->syncs, 1, memory_order_relaxed);
    atomic_fetch_add_explicit(&writer->sync_ns, took_ns, memory_order_relaxed);
    atomic_fetch_add_explicit(&writer->slow_syncs, took_ns > JOURNAL_SLOW_NS, memory_order_relaxed);
    if (took_ns > JOURNAL_SLOW_NS) {
        atomic_store(&writer->slow_sync_ns, took_ns);
        atomic_store(&writer->slow_at_ns, begin_ns + took_ns);
    }
    atomic_store_explicit(&writer->slow_history,
                          (uint8_t)(atomic_load(&writer->slow_history) << 1 | (took_ns > JOURNAL_SLOW_NS)),
                          memory_order_relaxed);
    /* the ring may have dropped the records while they were being written */
    if (code == MCOMP_OK && atomic_load(&writer->given_up))
        return err_set(err, MCOMP_UNAVAILABLE, "the disk of the journal has answered too late");
    if (code == MCOMP_OK) {
        segment_journal_set_last(writer->options.segment, journal_synced_offset(writer->options.journal));
        atomic_store(&writer->durable_position, journal_durable_position(writer->options.journal));
        sync_recorder_update(writer->options.recorder, writer->options.journal);
    }
    if (code == MCOMP_OK && (writer->options.follows || writer->options.start.history))
        writer_publish_stamp(writer);
    return code;
}

enum mcomp_status writer_write_header(struct journal_writer *writer, const struct journal_info *info, struct err *err)
{
    atomic_store(&writer->io_started_ns, clock_mono_ns());
    enum mcomp_status code = journal_write_info(writer->options.journal, info, err);
    atomic_store(&writer->io_started_ns, 0);
    if (code != MCOMP_OK)
        writer_report_failure(writer, err);
    return code;
}

void writer_clear_lag_flag(struct journal_writer *writer)
{
    struct journal_info info = *journal_get_info(writer->options.journal);
    struct err err;
    if (!info.may_lag)
        return;
    info.may_lag = false;
    if (journal_write_info(writer->options.journal, &info, &err) != MCOMP_OK)
        log_err(LOG_WARN, "journal", "write", "", &err);
}
