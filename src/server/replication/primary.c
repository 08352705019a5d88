/* SPDX-License-Identifier: Apache-2.0 */
/* State machine (docs/internals/replication.md has the rules):
 *
 *              handshake            copy complete            caught up
 *    ALONE ──────────────▶ FILLING ──────────────▶ HOLDING ──────────────▶ HOLDING, BACKUP proposed ── row with a
 *    backup ──▶ PAIRED
 *      ▲                      │                       │                                │ │ └──────────────────────┴─
 * lost, or too slow ───┘                                └─────────── row without one ────────────┘
 *
 * Once BACKUP is proposed, only a newer row may change the state: the council may have granted it, and the partner may
 * even be the primary.
 * So replies wait and unconfirmed records are retained, even if the connection is lost. */
#include "server/replication/primary.h"

#include <ev.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/priority.h"
#include "base/test_defects.h"
#include "server/journal/detached.h"
#include "server/journal/replicated.h"
#include "server/replication/comparer.h"
#include "server/replication/disk_watch.h"
#include "server/replication/record_sender.h"
#include "server/replication/resync.h"
#include "server/request/feed.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/segment.h"

#define POLL_RECORDS_S 0.001               /* Polling interval for new records when no writer notifies us. */
#define PAUSE_FIRST_NS UINT64_C(50000000)  /* Initial reconnect delay. It doubles until something is confirmed. */
#define PAUSE_LAST_NS UINT64_C(2000000000) /* Maximum reconnect delay. */
#define PAUSE_HELD_NS UINT64_C(100000000)  /* Maximum reconnect delay while replies are waiting. */
/* Failures are not logged below this delay: the partner may still be reading the table. */
#define PAUSE_QUIET_NS UINT64_C(400000000)
#define LOST_MEMORY_POLL_S 1.                      /* Interval for checking whether lost memory has been recovered. */
#define HEALTH_CHECK_S (DISK_WATCH_CHECK_NS / 1e9) /* Interval between health checks of the partner. */
#define CHECKS_LOST 20u          /* Checks without a response before the backup's removal is proposed. */
#define CHECKS_SLOW 10u          /* Checks in which writers or replies were delayed before a resync is postponed. */
#define CHECKS_UNRESPONSIVE 100u /* Checks without a response before a resync that delays no one is postponed. */
#define SLOW_BYTES (UINT64_C(8) << 20)    /* A partner that consumes this much during those checks is not slow. */
#define RECENT_NS UINT64_C(3600000000000) /* Period for which resyncs are counted. */
#define SLOW_PAUSE_NS UINT64_C(5000000000)

struct primary {
    struct receiver receiver; /* Must be first, for casts. The partner has all records before receiver.consumed. */
    struct primary_options options;
    struct resync *resync;     /* owned */
    struct comparer *comparer; /* owned */
    /* Held by the thread except while it sleeps. Another thread that acquires it may use the fields below. */
    pthread_mutex_t awake_lock;
    /* Owned by the replication thread until it exits. */
    struct ev_loop *loop; /* owned */
    ev_async wake;
    ev_timer retry_timer, health_timer;
    struct record_sender sender;
    pthread_t thread;
    bool started;
    enum { WARNED_NOTHING, WARNED_COPY, WARNED_WAITING } last_warning;
    bool recording;                  /* Changes are being recorded. */
    bool has_exited;                 /* The thread has exited, so the ring may no longer have the records to send. */
    bool has_checked_partner;        /* The partner was found not to be ahead of the fork, or is its backup. */
    uint64_t subscribed_at;          /* Position of the first record that the partner got in this resync. */
    uint64_t hold_at;                /* HOLDING: the partner can become the backup once it reaches this position. */
    uint64_t entry;                  /* Log entry of the last council row that was acted on. */
    bool removal_proposed;           /* The backup's removal (OUT) has been proposed. */
    uint64_t reconnect_ns, pause_ns; /* Reconnect backoff. */
    uint64_t acks;                   /* Acknowledgements that made progress. Repeated handshakes alone do not count. */
    uint64_t checked_acks, checked_position, checked_taken_ns; /* Values at the last health check. */
    /* Consecutive health checks that found the partner unresponsive, or slow. */
    uint32_t unresponsive_checks, slow_checks;
    struct disk_watch disks;
    bool partner_disk_hangs;
    bool handshake_done;   /* The handshake on this connection has succeeded. */
    bool partner_rejected; /* The partner rejected records after the handshake, and must be removed as backup. */
    bool must_wake;        /* The retry timer was started while the thread was asleep, so it must be woken. */

    pthread_mutex_t lock;                        /* Guards the next five fields, and changes of `mode`. */
    uint64_t resync_ns[PRIMARY_RESYNCS_COUNTED]; /* When the last resyncs started, newest first; monotonic. */
    char refusal[ERR_TEXT_BYTES];
    enum reason refusal_reason;
    bool partner_has_journal;
    struct council_row row; /* Newest row of the council's table. */
    bool proposed;          /* HOLDING: BACKUP has been proposed to the council. */
    _Atomic enum primary_mode mode;
    _Atomic bool stopping, stopped, has_resigned;
    /* RESYNCING: the stripes are compared only once the partner's journal has a checkpoint. */
    _Atomic bool awaits_checkpoint;
    _Atomic bool is_behind;                   /* See primary_is_behind_partner(). */
    _Atomic bool partner_grants_lease;        /* Copy of sender.partner.grants_lease, for other threads. */
    _Atomic bool partner_computes_updates;    /* Likewise. It outlasts the connection. */
    _Atomic bool must_notify;                 /* Waiting replies must check again whether they are confirmed. */
    _Atomic bool disable_requested, disabled; /* Disabling replication was requested, and has completed. */
};

/* ---- queries and wakeups ---- */

static bool is_deposed(const struct primary *primary)
{
    return feed_is_deposed(primary->options.feed);
}

/** Returns the position before which the partner has all records: on its disk if it has a journal, otherwise in its
 *  memory. */
static uint64_t stored_position(const struct primary *primary)
{
    return atomic_load(&primary->receiver.consumed);
}

static bool can_send(const struct primary *primary)
{
    return primary->recording && record_sender_state(&primary->sender) == DIAL_OPEN && !is_deposed(primary) &&
           !primary->has_exited;
}

/** Feed callback. If the replication thread is asleep, sends on the calling thread, which is faster than waking it. */
static void flush_cb(struct receiver *receiver, bool polls)
{
    struct primary *primary = (struct primary *)receiver;
    bool wake = true;
    if (pthread_mutex_trylock(&primary->awake_lock) == 0) {
        if (can_send(primary))
            wake = record_sender_send_inline(&primary->sender, feed_request_count(primary->options.feed), polls);
        pthread_mutex_unlock(&primary->awake_lock);
    }
    if (wake)
        ev_async_send(primary->loop, &primary->wake);
}

void primary_poll_acks(struct primary *primary)
{
    if (pthread_mutex_trylock(&primary->awake_lock) != 0) /* another thread is already reading */
        return;
    bool wake = false;
    primary->must_wake = false;
    if (can_send(primary) && atomic_load(&primary->mode) == PARTNER_PAIRED)
        wake = record_sender_poll(&primary->sender) || primary->must_wake;
    pthread_mutex_unlock(&primary->awake_lock);
    if (wake)
        ev_async_send(primary->loop, &primary->wake);
}

void primary_stop_polling(struct primary *primary)
{
    flush_cb(&primary->receiver, false);
}

enum primary_mode primary_mode(const struct primary *primary)
{
    return atomic_load(&primary->mode);
}

bool primary_gets_leases(const struct primary *primary)
{
    return primary_mode(primary) == PARTNER_PAIRED && atomic_load(&primary->partner_grants_lease);
}

bool primary_partner_computes_updates(const struct primary *primary)
{
    return atomic_load(&primary->partner_computes_updates);
}

void primary_disable_replication(struct primary *primary)
{
    atomic_store(&primary->disable_requested, true);
    ev_async_send(primary->loop, &primary->wake);
}

bool primary_replication_is_disabled(const struct primary *primary)
{
    return atomic_load(&primary->disabled);
}

bool primary_has_resigned(const struct primary *primary)
{
    return atomic_load(&primary->has_resigned);
}

bool primary_is_behind_partner(const struct primary *primary)
{
    return atomic_load(&primary->is_behind);
}

void primary_get_partner_status(struct primary *primary, struct primary_partner_status *status)
{
    LOCK_GUARD(&primary->lock);
    uint64_t now_ns = clock_mono_ns();
    *status = (struct primary_partner_status){.has_journal = primary->partner_has_journal};
    status->reason = primary->refusal_reason;
    memcpy(status->refusal, primary->refusal, sizeof status->refusal);
    for (uint32_t i = 0; i < PRIMARY_RESYNCS_COUNTED; i++)
        status->recent_resyncs += primary->resync_ns[i] && now_ns - primary->resync_ns[i] < RECENT_NS;
}

uint64_t primary_resynced_bytes(const struct primary *primary)
{
    return primary_mode(primary) == PARTNER_RESYNCING && !atomic_load(&primary->awaits_checkpoint)
               ? resync_progress_bytes(primary->resync)
               : 0;
}

struct comparer *primary_comparer(const struct primary *primary)
{
    return primary->comparer;
}

/* ---- state changes; the lock is held ---- */

/** Switches to ALONE, which releases all waiting replies. */
static void enter_alone_state(struct primary *primary)
{
    atomic_store(&primary->mode, PARTNER_ALONE);
    primary->proposed = false;
    feed_stop_awaiting(&primary->receiver);
    atomic_store(&primary->must_notify, true);
}

static bool can_drop_partner(const struct primary *primary)
{
    enum primary_mode mode = atomic_load(&primary->mode);
    return !is_deposed(primary) && (mode == PARTNER_RESYNCING || (mode == PARTNER_HOLDING && !primary->proposed));
}

static bool is_deposed_by(const struct primary *primary, const struct council_row *row)
{
    return row->side != primary->options.side ||
           (primary->row.primary_epoch != 0 && row->primary_epoch != primary->row.primary_epoch);
}

void primary_set_row(struct primary *primary, const struct council_row *row)
{
    LOCK_GUARD(&primary->lock);
    if (row->entry > primary->row.entry && !is_deposed(primary)) {
        /* a backup that we did not propose has a copy in an unknown state */
        bool expected = primary->proposed || atomic_load(&primary->mode) == PARTNER_PAIRED;
        if (is_deposed_by(primary, row) || (row->has_backup && !expected))
            feed_set_deposed(primary->options.feed);
        else if (row->has_backup)
            atomic_store(&primary->mode, PARTNER_PAIRED);
        else
            enter_alone_state(primary);
        primary->row = *row;
    }
    ev_async_send(primary->loop, &primary->wake);
}

/* ---- the thread ---- */

static void schedule_retry(struct primary *primary, double seconds)
{
    ev_timer_stop(primary->loop, &primary->retry_timer);
    ev_timer_set(&primary->retry_timer, seconds, 0.);
    ev_timer_start(primary->loop, &primary->retry_timer);
    primary->must_wake = true;
}

/** Sends all pending records. Writers do not notify this thread, but a reply normally requests their records soon. That
 *  is not so during a resync or shutdown, so poll then. */
static void send_all(struct primary *primary)
{
    /* the ring keeps a resync's records until our journal has them, too */
    if (primary->options.journal && atomic_load(&primary->mode) == PARTNER_RESYNCING)
        feed_wake_others(primary->options.feed, &primary->receiver);
    if (primary->recording && (record_sender_send(&primary->sender, feed_request_count(primary->options.feed)) ||
                               atomic_load(&primary->mode) == PARTNER_RESYNCING || atomic_load(&primary->stopping)))
        schedule_retry(primary, POLL_RECORDS_S);
}

static void update_comparer(struct primary *primary)
{
    enum comparer_backup backup = primary->sender.partner.compares ? COMPARER_CONNECTED : COMPARER_UNSUPPORTED;
    if (atomic_load(&primary->mode) != PARTNER_PAIRED)
        backup = COMPARER_NO_BACKUP;
    else if (!primary->handshake_done || atomic_load(&primary->stopping) || is_deposed(primary))
        backup = COMPARER_DISCONNECTED;
    comparer_set_backup(primary->comparer, backup);
}

static void stop_recording(struct primary *primary)
{
    if (!primary->recording)
        return;
    primary->recording = false;
    resync_cancel(primary->resync);
    feed_unsubscribe(primary->options.feed, &primary->receiver);
}

/** Drops a partner that is not the backup yet. Returns false if it is, or may already be. */
static bool drop_partner(struct primary *primary)
{
    LOCK_GUARD(&primary->lock);
    bool can = can_drop_partner(primary);
    if (can)
        enter_alone_state(primary);
    return can;
}

/** Connects to the partner, unless that must be postponed. There must be no connection. */
static void connect_to_partner(struct primary *primary, const struct council_row *row)
{
    uint64_t now_ns = clock_mono_ns();
    bool alone = atomic_load(&primary->mode) == PARTNER_ALONE;
    if (row->primary_epoch == 0 ||
        (alone && (atomic_load(&primary->stopping) || atomic_load(&primary->disable_requested))))
        return;
    if (alone && segment_lost_s(primary->options.segment)) /* the partner's copy may be more valuable than ours */
        schedule_retry(primary, LOST_MEMORY_POLL_S);
    else if (now_ns < primary->reconnect_ns)
        schedule_retry(primary, (double)(primary->reconnect_ns - now_ns) / 1e9);
    else if (!record_sender_connect(&primary->sender, row))
        schedule_retry(primary, POLL_RECORDS_S);
}

/** Resets the backoff once the partner has accepted records. A handshake or a partial resync is not enough. */
static void reset_backoff(struct primary *primary)
{
    primary->pause_ns = PAUSE_FIRST_NS;
    primary->partner_rejected = false;
    if (primary->last_warning != WARNED_NOTHING)
        log_line(LOG_INFO, "copies", "partner", "", "the node's other process at %s follows again",
                 record_sender_partner_address(&primary->sender));
    primary->last_warning = WARNED_NOTHING;
}

/** Switches to HOLDING after the resync has completed. Replies wait for the partner from now on. */
static void enter_holding_state(struct primary *primary)
{
    LOCK_GUARD(&primary->lock);
    if (atomic_load(&primary->mode) == PARTNER_RESYNCING) {
        atomic_store(&primary->mode, PARTNER_HOLDING);
        primary->hold_at = feed_start_awaiting(primary->options.feed, &primary->receiver);
    }
}

/** Proposes the partner as backup. By now it has the records of all replies that were sent without waiting for it. */
static void propose_backup(struct primary *primary)
{
    LOCK_GUARD(&primary->lock);
    if (atomic_load(&primary->mode) != PARTNER_HOLDING || primary->proposed)
        return;
    primary->proposed = true;
    /* set the flag first: from now on, only the council decides whether this copy is served */
    segment_mark_replicated(primary->options.segment);
    primary->options.propose(primary->options.arg, COUNCIL_BACKUP, primary->row.entry);
}

/** Returns true if the partner's journal is fit for a backup, which must have the space to complete a checkpoint. That
 *  is not certain while it wants one, or gets the records of one whose start it has missed. */
static bool is_partner_journal_ready(const struct primary *primary)
{
    const struct partner_report *partner = &primary->sender.partner;
    return !partner->has_journal ||
           (partner->has_checkpoint && !partner->wants_checkpoint &&
            !journal_writer_has_earlier_checkpoint(primary->options.journal, primary->subscribed_at));
}

/** Acts on the state of the partner's journal. */
static void check_partner_journal(struct primary *primary)
{
    const struct partner_report *partner = &primary->sender.partner;
    if (partner->wants_checkpoint)
        journal_writer_request_checkpoint(primary->options.journal, partner->synced);
    /* it may have to wait for a checkpoint to become the backup */
    if (primary->options.journal && atomic_load(&primary->mode) != PARTNER_PAIRED)
        journal_writer_expedite_checkpoint(primary->options.journal);
    if (partner->has_checkpoint && atomic_load(&primary->mode) == PARTNER_RESYNCING &&
        atomic_load(&primary->awaits_checkpoint) && journal_writer_clear_fork(primary->options.journal)) {
        atomic_store(&primary->awaits_checkpoint, false);
        resync_begin(primary->resync);
    }
}

/** Advances the state machine after the resync or the partner has made progress. */
static void check_progress(struct primary *primary)
{
    if (primary->options.journal &&
        (atomic_load(&primary->mode) == PARTNER_RESYNCING || atomic_load(&primary->mode) == PARTNER_HOLDING))
        journal_writer_detach_if_failing(primary->options.journal);
    if (primary->sender.partner.has_journal)
        check_partner_journal(primary);
    if (atomic_load(&primary->mode) == PARTNER_RESYNCING &&
        resync_report_applied(primary->resync, primary->sender.partner.applied)) {
        enter_holding_state(primary);
        reset_backoff(primary);
    }
    uint64_t reached = DEFECT(BACKUP_UNSYNCED) ? primary->sender.partner.applied : stored_position(primary);
    if (atomic_load(&primary->mode) == PARTNER_HOLDING && reached >= primary->hold_at &&
        is_partner_journal_ready(primary) && record_sender_has_delivered_names(&primary->sender))
        propose_backup(primary);
}

/** Returns true if the thread may exit. A responsive backup first gets all remaining records. */
static bool may_exit(const struct primary *primary)
{
    return atomic_load(&primary->stopped) &&
           (atomic_load(&primary->mode) != PARTNER_PAIRED || is_deposed(primary) ||
            record_sender_state(&primary->sender) != DIAL_OPEN || primary->unresponsive_checks >= CHECKS_SLOW ||
            stored_position(primary) == feed_position(primary->options.feed));
}

/** Turns the segment into an unreplicated one. The partner has no copy, and only this thread could start one. */
static void finish_disabling_copies(struct primary *primary)
{
    if (atomic_load(&primary->disabled))
        return;
    if (primary->options.journal &&
        !journal_writer_set_flag(primary->options.journal, JOURNAL_FLAG_REPLICATED, false)) {
        schedule_retry(primary, HEALTH_CHECK_S);
        return;
    }
    segment_unmark_replicated(primary->options.segment);
    atomic_store(&primary->disabled, true);
    log_line(LOG_INFO, "copies", "off", "",
             "this process has the only copy of the node's bytes, until it is started again with copies = 2");
}

/** Takes the next action for the current state, row and connection. Must not be called from a sender callback. */
static void run_state_machine(struct primary *primary)
{
    bool ends = atomic_load(&primary->disable_requested);
    if (ends)
        (void)drop_partner(primary);
    pthread_mutex_lock(&primary->lock);
    const struct council_row row = primary->row;
    pthread_mutex_unlock(&primary->lock);
    bool deposed = is_deposed(primary), alone = atomic_load(&primary->mode) == PARTNER_ALONE;
    if (row.entry != primary->entry) { /* a partner that rejected us may accept now */
        primary->entry = row.entry;
        primary->removal_proposed = false;
        primary->partner_rejected = false;
        primary->unresponsive_checks = 0;
        primary->reconnect_ns = 0;
        primary->pause_ns = PAUSE_FIRST_NS;
    }
    if (atomic_exchange(&primary->must_notify, false) || deposed)
        feed_notify(primary->options.feed);
    if (deposed || (alone && (primary->recording || ends)))
        record_sender_disconnect(&primary->sender, "the council's table has changed");
    update_comparer(primary);
    if (may_exit(primary))
        ev_break(primary->loop, EVBREAK_ALL);
    if (deposed)
        return;
    if (alone)
        stop_recording(primary);
    if (alone && ends)
        finish_disabling_copies(primary);
    if (record_sender_state(&primary->sender) == DIAL_OPEN) {
        check_progress(primary);
        record_sender_resume_reading(&primary->sender);
        send_all(primary);
    } else if (record_sender_state(&primary->sender) == DIAL_CLOSED) {
        connect_to_partner(primary, &row);
    }
}

static void wake_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    run_state_machine(watcher->data);
}

static void retry_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    run_state_machine(watcher->data);
}

/* ---- responses from the partner ---- */

/** Returns true if `position` is the boundary of a record that is still in the ring. */
static bool is_record_boundary(const struct primary *primary, uint64_t position)
{
    struct segment *segment = primary->options.segment;
    const uint8_t *records;
    uint64_t at = stored_position(primary);
    if (position > segment_changes_end(segment))
        return false;
    for (size_t bytes = 1; at < position && bytes > 0; at += bytes)
        bytes = segment_changes_get(segment, at, position - at, &records);
    return at == position;
}

static enum mcomp_status resume_stream(struct primary *primary, struct err *err)
{
    uint64_t next = primary->sender.partner.applied;
    if (!primary->sender.partner.follows || next < stored_position(primary) || !is_record_boundary(primary, next))
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "it is the backup, but does not have the records that it has confirmed");
    record_sender_seek(&primary->sender, next, false);
    return MCOMP_OK;
}

/** Returns true if a resync would overwrite acknowledged changes that only the partner has. That takes an old disk, or
 *  one that has lost synced data. LSNs are compared only at the first contact, because from then on the partner's
 *  journal has records of this epoch. */
static bool is_behind_partner(struct primary *primary)
{
    const struct partner_report *partner = &primary->sender.partner;
    if (!partner->has_journal || !partner->history || DEFECT(NEWER_COPY_OVERWRITTEN))
        return false;
    const struct journal_stamp start = journal_writer_start_stamp(primary->options.journal);
    const struct journal_fork fork = journal_writer_get_fork(primary->options.journal);
    if (partner->history != start.history)
        return partner->history != start.predecessor && !fork.supersedes && !DEFECT(HISTORY_OVERWRITTEN);
    return (!primary->has_checked_partner || DEFECT(FALSELY_BEHIND)) && partner->committed > fork.lsn;
}

static enum mcomp_status start_resync(struct primary *primary, struct err *err)
{
    bool is_behind = is_behind_partner(primary);
    if (!atomic_exchange(&primary->is_behind, is_behind) && is_behind)
        log_line(LOG_ERROR, "copies", "partner", "", PRIMARY_BEHIND_TEXT);
    if (is_behind)
        return err_set(err, MCOMP_DATA_LOSS, "it has newer data, which a resync would overwrite");
    pthread_mutex_lock(&primary->lock);
    bool can = atomic_load(&primary->mode) == PARTNER_ALONE && primary->row.entry == primary->sender.row &&
               !is_deposed(primary) && !primary->recording && !resync_is_busy(primary->resync) &&
               !atomic_load(&primary->disable_requested);
    if (can) {
        atomic_store(&primary->mode, PARTNER_RESYNCING);
        memmove(&primary->resync_ns[1], &primary->resync_ns[0],
                sizeof primary->resync_ns - sizeof primary->resync_ns[0]);
        primary->resync_ns[0] = clock_mono_ns();
    }
    pthread_mutex_unlock(&primary->lock);
    if (!can)
        return err_set(err, MCOMP_UNAVAILABLE, "this process is not ready yet to fill its copy");
    primary->recording = primary->has_checked_partner = true;
    primary->unresponsive_checks = primary->slow_checks = 0;
    primary->subscribed_at = feed_subscribe(primary->options.feed, &primary->receiver, false);
    record_sender_seek(&primary->sender, primary->subscribed_at, true);
    atomic_store(&primary->awaits_checkpoint, primary->sender.partner.has_journal);
    if (!primary->sender.partner.has_journal)
        resync_begin(primary->resync);
    return MCOMP_OK;
}

static enum mcomp_status handshake_cb(void *arg, struct err *err)
{
    struct primary *primary = arg;
    bool alone = atomic_load(&primary->mode) == PARTNER_ALONE;
    atomic_store(&primary->partner_computes_updates, primary->sender.partner.computes_updates);
    enum mcomp_status code = alone ? start_resync(primary, err) : resume_stream(primary, err);
    primary->handshake_done = code == MCOMP_OK;
    if (primary->sender.partner.difference.bytes > 0 && difference_get().bytes == 0)
        difference_set(&primary->sender.partner.difference);
    update_comparer(primary);
    atomic_store(&primary->partner_grants_lease, primary->sender.partner.grants_lease);
    LOCK_GUARD(&primary->lock);
    primary->partner_has_journal = primary->sender.partner.has_journal;
    primary->refusal[0] = 0;
    return code;
}

static void ack_cb(void *arg, uint64_t confirmation)
{
    struct primary *primary = arg;
    uint64_t position = primary->sender.partner.synced;
    struct receiver *receiver = &primary->receiver;
    /* the position may be old if this acknowledges the message that was queued before connecting */
    bool more = primary->recording && position > stored_position(primary);
    bool acks = confirmation > atomic_load(&receiver->answered);
    primary->acks += more || acks;
    if (more) {
        atomic_store(&receiver->consumed, position);
        atomic_store(&receiver->stored, position);
        if (atomic_load(&primary->mode) >= PARTNER_HOLDING)
            reset_backoff(primary);
    }
    if (primary->sender.partner.grants_lease && atomic_load(&primary->mode) == PARTNER_PAIRED)
        atomic_store(&receiver->lease_until_ns, primary->sender.partner.lease_until_ns);
    if (acks)
        atomic_store(&receiver->answered, confirmation);
    if (more || acks)
        feed_advance(primary->options.feed, receiver);
    check_progress(primary);
    if (atomic_load(&primary->mode) == PARTNER_RESYNCING && !record_sender_has_full_message(&primary->sender))
        schedule_retry(primary, POLL_RECORDS_S); /* no reply is waiting, and fewer messages slow writers less */
    else
        send_all(primary);
}

static void differing_stripes_cb(void *arg, const uint32_t *stripes, size_t count)
{
    struct primary *primary = arg;
    resync_mark_differing(primary->resync, stripes, DEFECT(RESYNC_ENDS_WITH_CHECKPOINT) ? 0 : count);
}

static void connection_lost_cb(void *arg, const struct err *err)
{
    struct primary *primary = arg;
    primary->partner_rejected |= primary->handshake_done && err->code == MCOMP_FAILED_PRECONDITION;
    primary->handshake_done = false;
    if (err->code != MCOMP_DATA_LOSS) /* do not advise a reset while the partner is unreachable */
        atomic_store(&primary->is_behind, false);
    update_comparer(primary);
    atomic_store(&primary->receiver.lease_until_ns, 0);
    atomic_store(&primary->partner_grants_lease, false);
    pthread_mutex_lock(&primary->lock);
    primary->refusal_reason = err->reason;
    snprintf(primary->refusal, sizeof primary->refusal, "%s", err->code == MCOMP_FAILED_PRECONDITION ? err->text : "");
    pthread_mutex_unlock(&primary->lock);
    if (drop_partner(primary) || atomic_load(&primary->mode) == PARTNER_ALONE)
        stop_recording(primary);
    bool alone = atomic_load(&primary->mode) == PARTNER_ALONE, soon = alone && primary->pause_ns < PAUSE_QUIET_NS;
    if (!soon && primary->last_warning != (alone ? WARNED_COPY : WARNED_WAITING) && !is_deposed(primary)) {
        log_line(LOG_WARN, "copies", "partner", "", "%s the node's other process at %s: %s",
                 alone ? "there is no second copy in" : "all answers wait for",
                 record_sender_partner_address(&primary->sender), err->text);
        primary->last_warning = alone ? WARNED_COPY : WARNED_WAITING;
    }
    if (!alone && primary->pause_ns > PAUSE_HELD_NS)
        primary->pause_ns = PAUSE_HELD_NS;
    primary->reconnect_ns = clock_mono_ns() + primary->pause_ns;
    primary->pause_ns = MIN(2 * primary->pause_ns, PAUSE_LAST_NS);
    ev_async_send(primary->loop, &primary->wake);
}

/* ---- health checks ---- */

static bool has_waiting_replies(const struct primary *primary)
{
    return atomic_load(&primary->mode) >= PARTNER_HOLDING &&
           atomic_load(&primary->receiver.answered) < feed_request_count(primary->options.feed);
}

/** Postpones the resync if the partner is delaying clients or not responding, and is not the backup yet. */
static void check_slow_partner(struct primary *primary, uint64_t moved)
{
    bool writers = segment_changes_has_waiters(primary->options.segment) && moved < SLOW_BYTES / CHECKS_SLOW;
    primary->slow_checks =
        writers || (primary->unresponsive_checks > 0 && has_waiting_replies(primary)) ? primary->slow_checks + 1 : 0;
    /* it answers, but replies wait for its disk */
    if (primary->partner_disk_hangs && atomic_load(&primary->mode) == PARTNER_HOLDING)
        primary->slow_checks = CHECKS_SLOW;
    if ((primary->slow_checks < CHECKS_SLOW && primary->unresponsive_checks < CHECKS_UNRESPONSIVE) ||
        !drop_partner(primary))
        return;
    const char *reason = primary->slow_checks < CHECKS_SLOW ? "it does not answer"
                                                            : "it receives the records too slowly, and delays clients";
    primary->slow_checks = 0;
    primary->pause_ns = SLOW_PAUSE_NS;
    record_sender_disconnect(&primary->sender, reason);
}

/** Proposes removing the backup if we cannot reach it (even if the leader can), if it rejects records, or if copies are
 *  being switched off.
 *  Withdraws the proposal if it recovers. */
static void check_lost_backup(struct primary *primary)
{
    bool lost = primary->unresponsive_checks >= CHECKS_LOST + primary->disks.partner_grace ||
                primary->partner_rejected || primary->partner_disk_hangs || atomic_load(&primary->disable_requested);
    if (lost == primary->removal_proposed || atomic_load(&primary->mode) != PARTNER_PAIRED)
        return;
    primary->removal_proposed = lost;
    primary->options.propose(primary->options.arg, lost ? COUNCIL_OUT : COUNCIL_NOTHING, primary->entry);
}

static void abandon_partner(struct primary *primary)
{
    feed_set_deposed(primary->options.feed);
    /* first, because unsent messages point into the ring */
    record_sender_disconnect(&primary->sender, "this process stops serving");
    feed_abandon(primary->options.feed, &primary->receiver);
    feed_notify(primary->options.feed);
}

/** Notices a partner whose disk hangs although it still answers, and resigns if the partner has the better disk. A
 *  primary that is alone resigns only to continue a detached journal, and keeps the node. */
static void check_disks(struct primary *primary, uint64_t moved)
{
    struct journal_writer *journal = primary->options.journal;
    const struct partner_report *partner = &primary->sender.partner;
    enum primary_mode mode = atomic_load(&primary->mode);
    const struct disk_sample sample = {.own_fails = journal_writer_refuses_changes(journal),
                                       .own_busy_ns = journal_writer_busy_ns(journal),
                                       .own_sync_ns = journal_writer_slow_sync_ns(journal),
                                       .partner_is_behind = primary->recording && partner->has_journal &&
                                                            partner->synced < primary->sender.next,
                                       .partner_has_moved = moved > 0};
    enum disk_verdict verdict = disk_watch_check(&primary->disks, &sample);
    primary->partner_disk_hangs = verdict == DISK_OF_PARTNER_HANGS;
    bool has_successor =
        mode == PARTNER_PAIRED && partner->has_journal && primary->handshake_done && !primary->removal_proposed;
    bool steps_down = (has_successor || DEFECT(RESIGNS_AGAIN)) &&
                      (verdict == DISK_OF_PRIMARY_HANGS || verdict == DISK_OF_PRIMARY_FAILS);
    if (is_deposed(primary) || primary_has_resigned(primary) || atomic_load(&primary->stopping) ||
        !(steps_down || (mode == PARTNER_ALONE && journal_writer_needs_restart(journal))))
        return;
    log_line(LOG_WARN, "copies", "resign", "", "%s",
             steps_down ? "the disk of this process fails or hangs: the node's other process takes over"
                        : "the disk works again: this process restarts its role, to bring its journal up to date");
    /* A slow disk still lets this process serve, and the council may be unable to replace it. */
    if (!steps_down || verdict == DISK_OF_PRIMARY_FAILS) {
        feed_set_deposed(primary->options.feed);
        feed_notify(primary->options.feed);
    }
    atomic_store(&primary->has_resigned, true);
    primary->options.resign(primary->options.arg);
}

static void health_check_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct primary *primary = watcher->data;
    bool waited_for = record_sender_state(&primary->sender) != DIAL_OPEN || record_sender_is_waiting(&primary->sender);
    uint64_t moved = stored_position(primary) - primary->checked_position,
             taken_ns = record_sender_last_progress_ns(&primary->sender);
    if (primary->options.journal)
        check_disks(primary, moved);
    if (primary->disks.own_is_late && record_sender_state(&primary->sender) == DIAL_OPEN &&
        !atomic_load(&primary->stopping))
        waited_for = false; /* both disks may stall. If the partner is dead, the council notices it */
    bool takes = taken_ns > primary->checked_taken_ns; /* a single large record may take long to send */
    primary->unresponsive_checks =
        waited_for && !takes && primary->acks == primary->checked_acks ? primary->unresponsive_checks + 1 : 0;
    primary->checked_taken_ns = taken_ns;
    primary->checked_acks = primary->acks;
    primary->checked_position = stored_position(primary);
    if (primary->unresponsive_checks > 0 && record_sender_state(&primary->sender) == DIAL_OPEN)
        /* the thread that was polling for the response may have stopped */
        record_sender_resume_reading(&primary->sender);
    /* HOLDING may wait for a checkpoint of our own journal, whose completion does not wake this thread. */
    if (atomic_load(&primary->stopped) || atomic_load(&primary->mode) == PARTNER_HOLDING)
        run_state_machine(primary);
    if (!primary->recording)
        return;
    pthread_mutex_lock(&primary->lock);
    bool can = can_drop_partner(primary);
    pthread_mutex_unlock(&primary->lock);
    if (can)
        check_slow_partner(primary, moved);
    else
        check_lost_backup(primary);
    bool is_futile =
        is_deposed(primary) || (atomic_load(&primary->stopping) && primary->unresponsive_checks >= CHECKS_SLOW);
    /* with a journal, the thread that records checkpoints may be waiting, too */
    if (is_futile && (segment_changes_has_waiters(primary->options.segment) || has_waiting_replies(primary) ||
                      primary->options.journal))
        abandon_partner(primary);
}

/* ---- startup and shutdown ---- */

/** Starts in the PAIRED state, because the council's table already names a backup. */
static void start_paired(struct primary *primary)
{
    atomic_store(&primary->mode, PARTNER_PAIRED);
    primary->recording = primary->has_checked_partner = true;
    segment_mark_replicated(primary->options.segment);
    primary->sender.origin = primary->sender.next = feed_subscribe(primary->options.feed, &primary->receiver, true);
    (void)feed_start_awaiting(primary->options.feed, &primary->receiver);
}

/** libev calls this and after_poll_cb() just before and after it blocks. */
static void before_poll_cb(struct ev_loop *loop)
{
    pthread_mutex_unlock(ev_userdata(loop));
}

static void after_poll_cb(struct ev_loop *loop)
{
    pthread_mutex_lock(ev_userdata(loop));
}

/** Wakes the replication thread, because the resync or the comparer has something to send. */
static void wake_sender_cb(void *arg)
{
    struct primary *primary = arg;
    ev_async_send(primary->loop, &primary->wake);
}

enum mcomp_status primary_open(struct primary **out, const struct primary_options *options, struct err *err)
{
    struct primary *primary = aligned_alloc(_Alignof(struct primary), sizeof *primary);
    if (!primary)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the connection to the node's other process");
    *primary = (struct primary){.receiver.wake = flush_cb,
                                .options = *options,
                                .row = options->row,
                                .entry = options->row.entry,
                                .disable_requested = options->copies_disabled,
                                .pause_ns = PAUSE_FIRST_NS};
    primary->sender = (struct record_sender){.config = options->config,
                                             .node = options->node,
                                             .side = options->side,
                                             .segment = options->segment,
                                             .journal = options->journal,
                                             .on_handshake = handshake_cb,
                                             .on_ack = ack_cb,
                                             .on_differing = differing_stripes_cb,
                                             .on_lost = connection_lost_cb,
                                             .arg = primary};
    primary->loop = ev_loop_new(EVFLAG_AUTO);
    pthread_mutex_init(&primary->awake_lock, NULL);
    pthread_mutex_init(&primary->lock, NULL);
    enum mcomp_status code =
        primary->loop ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot create an event loop");
    const struct comparer_options comparer = {options->segment, options->feed, wake_sender_cb, primary};
    if (code == MCOMP_OK)
        code = comparer_open(&primary->comparer, &comparer, err);
    primary->sender.comparer = primary->comparer;
    if (code == MCOMP_OK)
        code = record_sender_open(&primary->sender, primary->loop, err);
    if (code != MCOMP_OK) {
        primary_free(primary);
        return code;
    }
    feed_add_receiver(options->feed, &primary->receiver);
    if (options->row.has_backup)
        start_paired(primary);
    update_comparer(primary);
    ev_set_userdata(primary->loop, &primary->awake_lock);
    ev_set_loop_release_cb(primary->loop, before_poll_cb, after_poll_cb);
    ev_async_init(&primary->wake, wake_cb);
    ev_timer_init(&primary->retry_timer, retry_cb, 0., 0.);
    ev_timer_init(&primary->health_timer, health_check_cb, HEALTH_CHECK_S, HEALTH_CHECK_S);
    primary->wake.data = primary->retry_timer.data = primary->health_timer.data = primary;
    ev_async_start(primary->loop, &primary->wake);
    ev_timer_start(primary->loop, &primary->health_timer);
    *out = primary;
    return MCOMP_OK;
}

static void *primary_main(void *arg)
{
    struct primary *primary = arg;
    (void)pthread_setname_np(pthread_self(), "partner");
    priority_prompt(); /* clients wait for this thread */
    LOCK_GUARD(&primary->awake_lock);
    run_state_machine(primary);
    ev_run(primary->loop, 0);
    primary->has_exited = true;
    return NULL;
}

enum mcomp_status primary_start(struct primary *primary, struct err *err)
{
    enum mcomp_status code = resync_start(&primary->resync, primary->options.segment, wake_sender_cb, primary, err);
    if (code == MCOMP_OK)
        code = comparer_start(primary->comparer, err);
    if (code != MCOMP_OK)
        return code;
    int rc = pthread_create(&primary->thread, NULL, primary_main, primary);
    primary->started = rc == 0;
    return rc == 0 ? MCOMP_OK : err_thread(err, rc, "start the thread for the node's other process");
}

void primary_begin_stop(struct primary *primary)
{
    if (!primary)
        return;
    atomic_store(&primary->stopping, true);
    ev_async_send(primary->loop, &primary->wake);
}

void primary_stop(struct primary *primary)
{
    if (!primary || !primary->started)
        return;
    comparer_stop(primary->comparer); /* first, so that the backup gets the records of a repair */
    atomic_store(&primary->stopped, true);
    ev_async_send(primary->loop, &primary->wake);
    pthread_join(primary->thread, NULL);
    primary->started = false;
    /* keep counting changes, for primary_partner_is_identical() */
    feed_abandon(primary->options.feed, &primary->receiver);
    resync_stop(primary->resync);
    primary->resync = NULL;
}

bool primary_partner_is_identical(const struct primary *primary)
{
    return primary->recording && atomic_load(&primary->mode) == PARTNER_PAIRED &&
           stored_position(primary) == feed_position(primary->options.feed);
}

void primary_free(struct primary *primary)
{
    if (!primary)
        return;
    MC_ASSERT(!primary->started);
    resync_stop(primary->resync);
    record_sender_close(&primary->sender);
    comparer_free(primary->comparer);
    if (primary->loop)
        ev_loop_destroy(primary->loop);
    pthread_mutex_destroy(&primary->lock);
    pthread_mutex_destroy(&primary->awake_lock);
    free(primary);
}
