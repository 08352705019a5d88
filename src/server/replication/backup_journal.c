/* SPDX-License-Identifier: Apache-2.0 */
#include "server/replication/backup_journal.h"

#include <inttypes.h>
#include <string.h>

#include "base/clock.h"
#include "base/test_defects.h"
#include "base/time_units.h"
#include "server/journal/comparison.h"
#include "server/journal/follower.h"
#include "server/journal/evidence.h"
#include "server/monitor/metrics.h"
#include "server/request/feed.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/journaled.h"
#include "storage/segment/changes/relay.h"

#define HUNG_NS UINT64_C(1900000000) /* a sync that takes this long gets a backup removed */

/* ---- opening and closing ---- */

enum mcomp_status backup_journal_prepare(struct backup_journal *self, const struct segment_options *options,
                                         struct err *err)
{
    self->node = (struct node_journal){.follows = true};
    if (self->config->journal.mode == CONFIG_JOURNAL_OFF)
        return MCOMP_OK;
    return node_journal_prepare(&self->node, self->config, options, self->state, NULL, err);
}

enum mcomp_status backup_journal_start(struct backup_journal *self, struct segment *segment, bool is_equal,
                                       struct err *err)
{
    const struct feed_options feed = {
        .config = self->config, .segment = segment, .ring = self->ring, .confirmed = self->changed, .arg = self->arg};
    if (!self->node.file) {
        segment_journal_detach(segment); /* any old journal was marked as outdated when the process started */
        return MCOMP_OK;
    }
    self->segment = segment;
    self->start = (struct journal_stamp){0};
    self->starts_in_sync = is_equal;
    self->epoch = 0;
    enum mcomp_status code = feed_open(&self->feed, &feed, err);
    if (code == MCOMP_OK)
        code = node_journal_open(&self->node, self->config, segment, self->feed, self->state, err);
    if (code != MCOMP_OK)
        return code;
    metrics_set_standby_journal(self->metrics, self->node.writer, false);
    return journal_writer_start(self->node.writer, false, err);
}

void backup_journal_close(struct backup_journal *self)
{
    metrics_set_standby_journal(self->metrics, NULL, false);
    journal_writer_stop(self->node.writer);
    node_journal_close(&self->node);
    feed_close(self->feed);
    self->feed = NULL;
    self->segment = NULL;
}

/* ---- messages ---- */

static enum mcomp_status fail_disk(const struct backup_journal *self, struct err *err)
{
    struct journal_writer_status status;
    journal_writer_get_status(self->node.writer, &status);
    return err_set(err, MCOMP_FAILED_PRECONDITION, "its journal fails: %.400s", status.problem);
}

/** Returns true if the disk fails. A journal that is merely full does not count, because the next resync empties it. */
static bool is_broken(const struct backup_journal *self)
{
    return journal_writer_refuses_changes(self->node.writer) && !journal_follower_is_full(self->node.writer);
}

/** Continues the journal with the primary's record at `position`. If the primary has no journal, ours would be
 *  incomplete, so it ends. */
static void attach(struct backup_journal *self, enum journal_follower_start how, uint64_t epoch, uint64_t position)
{
    const struct journal_stamp stamp = {
        .history = self->start.history, .predecessor = self->start.predecessor, .lsn = self->start.lsn + position};
    self->starts_in_sync = false;
    self->epoch = epoch;
    journal_follower_attach(self->node.writer, stamp.history ? how : JOURNAL_FOLLOWER_END, &stamp);
}

void backup_journal_watch_disk(struct backup_journal *self)
{
    if (!self->node.writer)
        return;
    journal_writer_check_disk(self->node.writer);
    if (is_broken(self) || journal_writer_busy_ns(self->node.writer) >= HUNG_NS)
        disk_probation_report_failure(&self->probation, clock_mono_ns());
}

enum mcomp_status backup_journal_connect(struct backup_journal *self, const Mcomp__Copies__V1__Records *handshake,
                                         bool is_backup, struct err *err)
{
    const Mcomp__Copies__V1__JournalStart *start = handshake->journal;
    uint64_t epoch;
    if (!self->node.writer)
        return MCOMP_OK;
    backup_journal_watch_disk(self);
    if (is_broken(self))
        return fail_disk(self, err);
    if (!is_backup && disk_probation_remaining_ns(&self->probation, clock_mono_ns()) > 0)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "its disk has failed recently, and must first work for %" PRIu64 " s",
                       self->probation.length_ns / NS_PER_S);
    if (journal_follower_is_attaching(self->node.writer))
        return err_set(err, MCOMP_UNAVAILABLE, "it is still preparing its journal");
    self->start = start ? (struct journal_stamp){.history = start->history,
                                                 .predecessor = start->predecessor,
                                                 .lsn = start->start_lsn}
                        : (struct journal_stamp){0};
    if (self->starts_in_sync && segment_applied_position(self->segment, &epoch) == 0 && epoch == handshake->reign)
        attach(self, JOURNAL_FOLLOWER_IN_SYNC, epoch, 0);
    return MCOMP_OK;
}

enum mcomp_status backup_journal_receive(struct backup_journal *self, const Mcomp__Copies__V1__Records *records,
                                         struct err *err)
{
    if (!self->node.writer)
        return MCOMP_OK;
    if (records->mark_timeline.len == sizeof(struct timeline)) {
        struct timeline timeline;
        memcpy(&timeline, records->mark_timeline.data, sizeof timeline);
        journal_follower_set_timeline(self->node.writer, &timeline);
    }
    if (records->evidence.len == sizeof(struct journal_evidence)) {
        struct journal_evidence evidence;
        memcpy(&evidence, records->evidence.data, sizeof evidence);
        evidence_follow(&evidence);
        comparison_set_doubt(JOURNAL_DOUBT_NONE); /* the primary was accepted, or has taken part in a mark */
    }
    if (records->anew)
        attach(self, JOURNAL_FOLLOWER_RESYNC, records->reign, records->first);
    if (records->mark_last_ns && self->epoch == records->reign)
        journal_follower_set_mark(self->node.writer, &(struct journal_mark){records->mark_first_ns,
                                                                            records->mark_last_ns, records->mark_lsn});
    if (records->records.len == 0)
        return MCOMP_OK;
    if (self->epoch != records->reign)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "it has restarted, and its journal needs a resync");
    if (journal_writer_refuses_changes(self->node.writer))
        return fail_disk(self, err);
    if (journal_follower_is_attaching(self->node.writer) ||
        !segment_relay_has_space(self->segment, records->records.len))
        return err_set(err, MCOMP_UNAVAILABLE, "its journal is not ready for more records");
    journal_follower_set_committed(self->node.writer, records->committed);
    return MCOMP_OK;
}

enum mcomp_status backup_journal_check(struct backup_journal *self, struct err *err)
{
    struct journal_writer *writer = self->node.writer;
    backup_journal_watch_disk(self);
    bool fails = journal_writer_refuses_changes(writer) && (is_broken(self) || !journal_follower_is_attaching(writer));
    return fails ? fail_disk(self, err) : MCOMP_OK;
}

bool backup_journal_is_busy(const struct backup_journal *self, uint64_t message_bytes)
{
    struct journal_writer *writer = self->node.writer;
    if (!writer)
        return false;
    return journal_follower_is_attaching(writer) ||
           (!journal_writer_refuses_changes(writer) && !segment_relay_has_space(self->segment, message_bytes));
}

Mcomp__Copies__V1__JournalReport *backup_journal_report(const struct backup_journal *self, uint64_t applied,
                                                        bool for_handshake, Mcomp__Copies__V1__JournalReport *report)
{
    if (!self->node.writer || !self->start.history)
        return NULL;
    const struct journal_follower_status status = journal_follower_get_status(self->node.writer);
    *report = (Mcomp__Copies__V1__JournalReport)MCOMP__COPIES__V1__JOURNAL_REPORT__INIT;
    report->synced = self->epoch && status.unsynced_bytes < applied ? applied - status.unsynced_bytes : 0;
    if (DEFECT(GAP_HOLDS_RING) && segment_is_resyncing(self->segment))
        report->synced = 0;
    report->has_checkpoint = status.has_checkpoint;
    report->wants_checkpoint = status.wants_checkpoint;
    if (for_handshake && !segment_lost_s(self->segment)) { /* a placeholder for lost memory has nothing to protect */
        const struct journal_stamp stamp = journal_writer_get_stamp(self->node.writer);
        report->history = stamp.history;
        report->committed = stamp.committed;
    }
    return report;
}
