/* SPDX-License-Identifier: Apache-2.0 */
#include "base/time_units.h"
#include "server/gateway/gateway.h"
#include "server/journal/comparison.h"
#include "server/replication/failover.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/signals.h"
#include "base/test_defects.h"
#include "config/addresses.h"
#include "net/daemon/deadline.h"
#include "net/daemon/notify.h"
#include "server/conn/listeners.h"
#include "server/council/member.h"
#include "server/join/lobby.h"
#include "server/journal/loader.h"
#include "server/journal/replicated.h"
#include "server/process.h"
#include "server/recovery/lost_memory.h"
#include "server/replication/backup.h"
#include "server/replication/comparer.h"
#include "server/replication/difference.h"
#include "server/replication/partner_address.h"
#include "server/replication/primary.h"
#include "server/request/feed.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/segment.h"

#define FAILBACK_DELAY_S 10. /* Time that a node must have had two copies before it fails back. */
#define FAILBACK_POLL_S .05  /* Interval for checking whether a delayed failback may start. */
#define ADDRESS_POLL_S 1.    /* Interval for resolving the name of a home process that restarts. */
#define SWITCH_TIMEOUT_S 3.  /* Timeout for the council to swap primary and backup. */
#define ALLOCATE_RETRY_S 5.  /* Interval between attempts to allocate the copy. */
#define REPORT_S .5          /* Interval at which a primary without a backup reports the end of its journal. */
#define STOP_GRACE_S .5 /* Time between SIGTERM and leaving the pair, in which the partner may get the signal too. */
#define STOP_POLL_S .02 /* Interval at which a backup checks whether its stopping primary has disconnected. */
#define COMPARISON_POLL_S .02 /* Interval at which a process checks whether the journals have been compared. */
#define EXIT_DELAY_S .2       /* Delay before exit, so that others learn the new row even if we lead the council. */

#define SWITCHING_TEXT "the node's two processes are switching roles: try again"
#define COMPARISON_TEXT "this process is comparing its journal with the others: try again"
#define TAKEOVER_TEXT "this process takes over the node within half a second: try again"

/** Owned by failover_run(), and used only on the main loop. */
struct failover {
    struct failover_options options;
    struct node stub_node; /* Minimal node for encoding refusals while there is no server. */
    struct listeners listeners;
    bool exposed; /* listeners_are_exposed() */
    struct process process;
    struct ev_loop *loop;           /* borrowed */
    struct council_member *council; /* owned */
    struct backup backup;
    struct lost_memory lost;
    struct server *server;        /* owned; NULL while not serving */
    struct changes_ring ring;     /* owned; reused by each role */
    struct journal_loader loader; /* While it is started, the process has no role. */
    ev_async loader_changed;
    struct journal_stamp stamp; /* End of the journal when it was last closed. */
    struct council_row row; /* Last row of the council's table that was acted on. Its entry is 0 if there is none. */
    uint64_t served_epoch;  /* Last epoch in which this process was the primary. */
    bool is_equal;          /* Both copies were identical when this process stopped serving. */
    bool copies_ended;      /* Replication has been disabled. */
    bool switching;       /* This process has stopped serving, and is waiting for the council to promote the partner. */
    bool stopping;        /* A shutdown was requested. */
    bool exiting;         /* The main loop is exiting. */
    ev_async row_changed; /* Signalled when the council has a newer row for this node. */
    ev_async failback_now; /* Requests an immediate failback, because copies are being switched off. */
    ev_async switch_now;   /* Requests a switchover, because an operator has chosen the backup's copy. */
    ev_async resign;       /* The server's disk fails, hangs or has recovered. */
    ev_async hand_over;    /* The node's data is lost, and an operator has chosen the other process's older copy. */
    ev_async found_old;    /* The node's journals have proved to be old after this process was allowed to serve. */
    ev_timer failback_timer, switch_timer, report_timer, rescue_timer;
    struct partner_address partner;
    enum address_state partner_state;
    ev_timer address_timer; /* Runs in a second process until the partner's address is settled. */
    ev_timer stop_timer;    /* Runs while a stopping process still keeps its role. */
    ev_timer retry;         /* Runs while the copy cannot be allocated, or a read lease delays a takeover. */
    bool logged_error;      /* The allocation failure has been logged. */
    enum mcomp_status code; /* Exit status. */
    struct err *err;        /* borrowed */
};

static void exit_loop(struct failover *failover, enum mcomp_status code)
{
    if (failover->exiting) /* keep the first exit status */
        return;
    failover->code = code;
    failover->exiting = true;
    /* stop these first: libev still runs pending watchers after ev_break() */
    ev_async_stop(failover->loop, &failover->row_changed);
    ev_async_stop(failover->loop, &failover->failback_now);
    ev_async_stop(failover->loop, &failover->switch_now);
    ev_async_stop(failover->loop, &failover->loader_changed);
    ev_async_stop(failover->loop, &failover->resign);
    ev_async_stop(failover->loop, &failover->hand_over);
    ev_async_stop(failover->loop, &failover->found_old);
    ev_timer_stop(failover->loop, &failover->rescue_timer);
    ev_timer_stop(failover->loop, &failover->failback_timer);
    ev_timer_stop(failover->loop, &failover->switch_timer);
    ev_timer_stop(failover->loop, &failover->stop_timer);
    ev_timer_stop(failover->loop, &failover->retry);
    ev_timer_stop(failover->loop, &failover->report_timer);
    ev_timer_stop(failover->loop, &failover->address_timer);
    ev_break(failover->loop, EVBREAK_ALL);
}

static void start_timer(struct failover *failover, ev_timer *timer, double seconds)
{
    ev_timer_stop(failover->loop, timer);
    ev_now_update(failover->loop); /* a change of role may have blocked the loop for seconds */
    ev_timer_set(timer, seconds, 0.);
    ev_timer_start(failover->loop, timer);
}

/* ---- serving ---- */

/** Signals the ev_async watcher in `arg`. Called on any thread. */
static void wake_cb(void *arg)
{
    const struct failover *failover = ((ev_async *)arg)->data;
    ev_async_send(failover->loop, arg);
}

/** Starts a server as the primary named in the council's table. The row is all zero if the council has not answered
 *  yet. */
static enum mcomp_status start_serving(struct failover *failover, struct err *err)
{
    const struct failover_options *options = &failover->options;
    const struct council_row *row = &failover->row;
    uint64_t begin_ns = clock_mono_ns();
    char keys[96];
    struct server *server = aligned_alloc(_Alignof(struct server), sizeof *server);
    if (!server)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the server");
    /* only the previous primary may have been told to reload rights */
    if (options->config->security.on && row->primary_epoch != 0)
        (void)rights_reload();
    *server = (struct server){.config = *options->config,
                              .side = options->side,
                              .row = *row,
                              .council = failover->council,
                              .ring = &failover->ring,
                              .listen_at = options->listen_at,
                              .restore_path = options->restore_path,
                              .copies_ended = failover->copies_ended,
                              .resign = wake_cb,
                              .resign_arg = &failover->resign,
                              .journal.is_loaded = failover->loader.result.was_replayed};
    server->node = (struct node){.number = options->node,
                                 .unix_socket = failover->listeners.unix_socket,
                                 .unix_key = failover->listeners.unix_key,
                                 .lost = &failover->lost,
                                 .fail_back = options->side == COUNCIL_SECOND ? wake_cb : NULL,
                                 .fail_back_arg = &failover->failback_now,
                                 .switch_over = wake_cb,
                                 .switch_over_arg = &failover->switch_now};
    deadline_enter_work("starting the server");
    enum mcomp_status code = server_start(server, err);
    if (code != MCOMP_OK) {
        server_stop(server);
        free(server);
        return code;
    }
    failover->options.restore_path = NULL; /* restore only once */
    atomic_store(&server->exposed, failover->exposed);
    failover->server = failover->process.server = server;
    failover->served_epoch = row->primary_epoch;
    backup_hand_over_clients(&failover->backup, server);
    metrics_set_server(failover->listeners.metrics, server);
    metrics_set_standby_journal(failover->listeners.metrics, NULL, false);
    snprintf(keys, sizeof keys, "entry=%" PRIu64 " reign=%016" PRIx64 " took_us=%" PRIu64, row->entry,
             row->primary_epoch, (clock_mono_ns() - begin_ns) / NS_PER_US);
    log_line(LOG_INFO, "copies", "serve", keys, "serving node %" PRIu32 " of grid \"%s\" on %s, %s", options->node,
             options->config->grid, options->listen_at->text, row->has_backup ? "with a backup" : "alone");
    return MCOMP_OK;
}

static void stop_serving(struct failover *failover)
{
    uint64_t begin_ns = clock_mono_ns();
    char keys[48];
    /* the timer refers to this server, and may expire while it stops */
    ev_timer_stop(failover->loop, &failover->failback_timer);
    deadline_begin_change();
    const bool has_resigned = primary_has_resigned(failover->server->node.primary);
    if (has_resigned) /* until the journal has been opened again */
        metrics_set_standby_journal(failover->listeners.metrics, NULL, true);
    metrics_set_server(failover->listeners.metrics, NULL);
    failover->process.server = NULL;
    server_stop(failover->server);
    if (has_resigned)
        disk_probation_report_failure(&failover->backup.journal.probation, clock_mono_ns());
    failover->is_equal = failover->server->primary_partner_is_identical;
    failover->copies_ended = failover->server->copies_ended;
    failover->stamp = failover->server->journal.stamp;
    free(failover->server);
    failover->server = NULL;
    snprintf(keys, sizeof keys, "took_us=%" PRIu64, (clock_mono_ns() - begin_ns) / NS_PER_US);
    log_line(LOG_INFO, "copies", "stop", keys, "this process does not serve the node any more");
    deadline_end_change();
}

/* ---- the council ---- */

static struct council_copy copy_at(struct journal_stamp stamp, bool exists, bool replayed)
{
    return (struct council_copy){.exists = exists,
                                 .replayed = replayed,
                                 .lsn = stamp.lsn,
                                 .history = stamp.history,
                                 .predecessor = stamp.predecessor};
}

/** Describes this process's data for a START proposal. No server may be running. */
static struct council_copy describe_copy(struct failover *failover)
{
    const struct backup *backup = &failover->backup;
    if (backup->journal.node.writer)
        failover->stamp = journal_writer_get_stamp(backup->journal.node.writer);
    return copy_at(failover->stamp, !backup->segment || backup_is_complete(backup), false);
}

/** Rejoins the council as if after a restart, because its table does not match the state of our memory. */
static void rejoin_council(struct failover *failover)
{
    const struct council_copy copy = describe_copy(failover);
    deadline_begin_change();
    backup_stop_following(&failover->backup);
    deadline_end_change();
    backup_set_reason(&failover->backup, SWITCHING_TEXT);
    council_member_restart(failover->council, copy);
}

static void report_journal_cb(struct ev_loop *loop, ev_timer *watcher, int events UNUSED)
{
    struct failover *failover = watcher->data;
    struct journal_stamp stamp = {0};
    if (failover->server && failover->server->journal.writer && !failover->row.has_backup)
        stamp = journal_writer_get_stamp(failover->server->journal.writer);
    else
        ev_timer_stop(loop, watcher);
    council_member_report_journal(failover->council, stamp.history, stamp.lsn);
}

/** Drops the --restore option. A snapshot must never replace newer data, which this process may take over at any
 *  time. */
static void cancel_restore(struct failover *failover)
{
    if (failover->options.restore_path)
        log_line(LOG_WARN, "segment", "restore", "",
                 "--restore=%s is ignored: the node's other process serves it, and has newer bytes. To restore "
                 "the grid nevertheless, run 'mcomp snapshot restore FILE'",
                 failover->options.restore_path);
    failover->options.restore_path = NULL;
}

/** Returns true if the process must not serve yet, because the grid's journals may be of different times. */
static bool awaits_comparison(struct failover *failover)
{
    char refusal[ERR_TEXT_BYTES];
    if (comparison_allows_serving())
        return false;
    if (failover->backup.segment)
        backup_stop_following(&failover->backup);
    backup_set_reason(&failover->backup, comparison_copy_refusal(refusal)[0] ? refusal : COMPARISON_TEXT);
    failover->backup.wait_code = refusal[0] ? REASON_JOURNALS_DIFFER : REASON_NONE;
    start_timer(failover, &failover->retry, refusal[0] ? REPORT_S : COMPARISON_POLL_S);
    return true;
}

/** Becomes primary or backup, as the council's table requires. No server may be running. */
static enum mcomp_status apply_row(struct failover *failover, struct err *err)
{
    const struct council_row *row = &failover->row;
    struct backup *backup = &failover->backup;
    if (row->side == failover->options.side) {
        /* a new server would restart the record positions of this epoch */
        if (row->primary_epoch == failover->served_epoch) {
            rejoin_council(failover);
            return MCOMP_OK;
        }
        if (awaits_comparison(failover))
            return MCOMP_OK;
        backup_stop_following(backup);
        uint64_t wait_ns = backup_lease_wait_ns(backup, row);
        if (wait_ns == 0)
            return start_serving(failover, err);
        backup_set_reason(backup, TAKEOVER_TEXT);
        start_timer(failover, &failover->retry, (double)wait_ns / 1e9);
        return MCOMP_OK;
    }
    cancel_restore(failover);
    uint64_t epoch = 0;
    if (backup->segment)
        epoch = backup->row.primary_epoch;
    else if (failover->is_equal && row->has_backup)
        epoch = row->primary_epoch;
    if (row->has_backup && (epoch != row->primary_epoch || (backup->segment && !backup_is_complete(backup)))) {
        rejoin_council(failover);
        return MCOMP_OK;
    }
    failover->copies_ended = false;
    if (!backup->segment) {
        enum mcomp_status code = backup_follow(backup, row, epoch != 0, err);
        failover->logged_error = failover->logged_error && code != MCOMP_OK;
        return code;
    }
    backup->row = *row;
    backup->sweeps_without_primary = 0;
    return MCOMP_OK;
}

/** Keeps running after the copy could not be allocated or its journal not be opened, since this process may be a voter.
 *  Retries later. */
static void continue_without_copy(struct failover *failover)
{
    if (!failover->logged_error)
        log_err(LOG_ERROR, "copies", "follow", "", failover->err);
    failover->logged_error = true;
    backup_set_reason(&failover->backup, failover->err->text);
    failover->backup.wait_code = failover->err->reason;
    if (failover->options.config->journal.mode != CONFIG_JOURNAL_OFF && failover->err->sys_errno != 0) {
        disk_probation_report_failure(&failover->backup.journal.probation, clock_mono_ns());
        metrics_set_standby_journal(failover->listeners.metrics, NULL, true);
    }
    start_timer(failover, &failover->retry, ALLOCATE_RETRY_S);
}

/** Takes the role that the council's table assigns. Blocks signals meanwhile, so that new threads inherit the mask.
 *  Allocating new memory takes up to a second per GiB; a signal during that time aborts it and stops the process. */
static void assume_role(struct failover *failover)
{
    sigset_t before;
    signals_block(&before);
    notify_long_work(true);
    metrics_expect_long_work(failover->listeners.metrics);
    deadline_begin_change();
    deadline_enter_work("opening the journal and the memory");
    enum mcomp_status code = apply_row(failover, failover->err);
    deadline_end_change();
    notify_long_work(false);
    if (code == MCOMP_ABORTED && signals_stop_pending())
        code = MCOMP_OK;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    bool can_retry = code == MCOMP_RESOURCE_EXHAUSTED ||
                     (code != MCOMP_OK && failover->options.config->journal.mode != CONFIG_JOURNAL_OFF);
    if (can_retry && failover->row.side != failover->options.side)
        continue_without_copy(failover);
    else if (code != MCOMP_OK)
        exit_loop(failover, code);
}

/** Schedules a failback after `seconds` if the second process is the primary and has a backup. */
static void schedule_failback(struct failover *failover, double seconds)
{
    ev_timer_stop(failover->loop, &failover->failback_timer);
    if (failover->server && failover->options.side == COUNCIL_SECOND && failover->row.has_backup)
        start_timer(failover, &failover->failback_timer, seconds);
}

static void check_address_cb(struct ev_loop *loop, ev_timer *watcher, int events UNUSED)
{
    struct failover *failover = watcher->data;
    const struct config_endpoint *home = &config_addresses(failover->options.config, failover->options.node)->address;
    enum address_state state = partner_address_check(&failover->partner, home, &failover->row, clock_mono_ns());
    if (state == ADDRESS_NEW && failover->partner_state != ADDRESS_NEW && failover->server)
        log_line(LOG_INFO, "copies", "address", "",
                 "%s has a new IP address: the failback waits until %u s after its start, for DNS caches to expire",
                 home->host, ADDRESS_SETTLE_S);
    failover->partner_state = state;
    if (state == ADDRESS_SETTLED)
        ev_timer_stop(loop, watcher);
    else
        ev_timer_again(loop, watcher);
}

/** Prepares to exit. A backup sends another START, so that the council removes it without waiting for a timeout. It
 *  keeps following until that is applied. */
static void start_exit(struct failover *failover)
{
    bool is_backup = failover->row.has_backup && failover->row.side != failover->options.side;
    failover->switching = true;
    if (is_backup)
        council_member_restart(failover->council, describe_copy(failover));
    start_timer(failover, &failover->switch_timer, is_backup ? SWITCH_TIMEOUT_S : EXIT_DELAY_S);
}

/** Stops serving, because another process has started in this one's place. Exits if this one is superseded. */
static void handle_eviction(struct failover *failover)
{
    ev_timer_stop(failover->loop, &failover->retry); /* it would act on the last row */
    if (failover->server) {
        log_line(LOG_ERROR, "copies", "stop", "", "another process has started in this one's place");
        feed_set_deposed(failover->server->node.feed);
        atomic_store(&failover->server->is_deposed, true);
        stop_serving(failover);
    }
    enum mcomp_status code = council_member_check_incarnation(failover->council, failover->err);
    if (code != MCOMP_OK)
        exit_loop(failover, code);
}

static void row_changed_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    struct failover *failover = watcher->data;
    struct council_row row;
    char text[ERR_TEXT_BYTES], waits[ERR_TEXT_BYTES];
    if (council_member_is_evicted(failover->council))
        handle_eviction(failover);
    if (failover->loader.started || failover->exiting)
        return;
    if (!council_member_row(failover->council, &row, text)) {
        snprintf(waits, sizeof waits, "this process does not know yet who serves node %" PRIu32 ": %.400s",
                 failover->options.node, text);
        if (!failover->server && !failover->switching && !failover->backup.segment)
            backup_set_reason(&failover->backup, waits);
        return;
    }
    /* a new council restarts the entry numbers */
    if (failover->row.entry == row.entry && failover->row.primary_epoch == row.primary_epoch)
        return;
    failover->row = row;
    ev_timer_again(failover->loop, &failover->report_timer);
    if (failover->options.side == COUNCIL_SECOND)
        check_address_cb(failover->loop, &failover->address_timer, 0);
    if (failover->switching && failover->stopping) {
        start_exit(failover);
        return;
    }
    failover->switching = false;
    ev_timer_stop(failover->loop, &failover->switch_timer);
    ev_timer_stop(failover->loop, &failover->retry);
    if (failover->server && failover->served_epoch == 0 && row.side != failover->options.side) {
        /* Memory that is served before the council answers holds the node's only copy. A table that names the other
         * process predates that, so only an operator can decide which data to keep. */
        uint32_t node = failover->options.node;
        exit_loop(
            failover,
            err_set(
                failover->err, MCOMP_FAILED_PRECONDITION,
                "both processes of node %" PRIu32 " have bytes that the other one never saw: 'mcomp copies 1' "
                "was left out when copies were switched off. To keep those of the second process, check with 'mcomp copies' "
                "that it serves the node, and only then run 'mcompd --node %" PRIu32 " --reset' here; for "
                "the others see docs/reference/recovery.md",
                node, node));
        return;
    }
    bool serves = failover->server && server_set_row(failover->server, &row);
    if (serves)
        /* the first epoch, if we started serving before the council answered */
        failover->served_epoch = row.primary_epoch;
    else if (failover->server)
        stop_serving(failover);
    if (!serves)
        assume_role(failover);
    if (!failover->exiting)
        schedule_failback(failover, FAILBACK_DELAY_S);
}

static void retry_cb(struct ev_loop *loop, ev_timer *watcher, int events UNUSED)
{
    struct failover *failover = watcher->data;
    ev_timer_again(loop, &failover->report_timer); /* it stops while there is no server */
    if (!failover->switching && !failover->server && !failover->backup.segment)
        assume_role(failover);
}

/* ---- switchover ---- */

/** Hands the node over to the backup without failing requests: finishes those in flight, then proposes a switch to the
 *  council. */
static void switch_over(struct failover *failover)
{
    stop_serving(failover);
    backup_set_reason(&failover->backup, SWITCHING_TEXT);
    failover->switching = true;
    if (failover->is_equal)
        council_member_propose(failover->council, COUNCIL_SWITCH, failover->row.entry);
    start_timer(failover, &failover->switch_timer, failover->is_equal ? SWITCH_TIMEOUT_S : 0.);
}

static void failback_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct failover *failover = watcher->data;
    /* a failback would restart this node's part of a restore, or a repair */
    if (restore_gate_has_active_restore(failover->server->node.gate) ||
        comparer_is_repairing(primary_comparer(failover->server->node.primary)) ||
        failover->partner_state == ADDRESS_NEW) {
        schedule_failback(failover, FAILBACK_POLL_S);
        return;
    }
    log_line(LOG_INFO, "copies", "switch", "", "the home process has all data again, and takes over");
    switch_over(failover);
}

static void failback_now_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    struct failover *failover = watcher->data;
    if (!failover->server || !failover->row.has_backup || failover->stopping)
        return;
    log_line(LOG_INFO, "copies", "switch", "", "two copies are being switched off: the home process takes over");
    switch_over(failover);
}

static void switch_now_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    struct failover *failover = watcher->data;
    if (!failover->server || !failover->row.has_backup || failover->stopping ||
        restore_gate_has_active_restore(failover->server->node.gate)) /* the requester asks again */
        return;
    log_line(LOG_INFO, "copies", "switch", "", "an operator has chosen the backup's copy: the backup takes over");
    switch_over(failover);
}

/** Gives up the role of a primary because of its disk. START comes first, because stopping the server may block on the
 *  disk. It claims a copy, so that the node stays here if the partner turns out to be dead. A primary that still
 *  acknowledges serves until the council has applied the START: as after OUT, its replies need the backup or a lease.
 */
static void resign_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    struct failover *failover = watcher->data;
    if (!failover->server ||
        !primary_has_resigned(failover->server->node.primary)) /* that server has stopped already */
        return;
    struct journal_stamp stamp = failover->server->journal.stamp;
    stamp.lsn = 0; /* if the partner starts too, it has the better disk */
    council_member_restart(failover->council, copy_at(stamp, !DEFECT(RESIGNS_WITHOUT_COPY), false));
    if (!feed_is_deposed(failover->server->node.feed))
        return;
    atomic_store(&failover->server->is_deposed, true);
    stop_serving(failover);
    backup_set_reason(&failover->backup, SWITCHING_TEXT);
}

/** Makes the partner the backup of a node whose data is lost here. The new row makes this process rejoin, which gives
 *  the node to the partner. */
static void hand_over_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    struct failover *failover = watcher->data;
    if (!failover->server || failover->row.has_backup || !segment_lost_s(failover->server->node.segment))
        return;
    stop_serving(failover);
    backup_set_reason(&failover->backup, SWITCHING_TEXT);
    failover->switching = true;
    council_member_propose(failover->council, COUNCIL_BACKUP, failover->row.entry);
    start_timer(failover, &failover->switch_timer, SWITCH_TIMEOUT_S);
}

/** Gives up the role of a process whose journal has proved to be old. awaits_comparison() keeps it from serving
 *  again. */
static void found_old_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    struct failover *failover = watcher->data;
    const struct failover_options *options = &failover->options;
    const struct segment_options segment = server_segment_options(options->config, options->node, options->side);
    if (!comparison_get_doubt() || failover->loader.started)
        return;
    if (failover->server)
        stop_serving(failover);
    rejoin_council(failover);
    node_journal_mark_old(options->config, &segment);
}

/** Closes memory whose files were deleted, which creates them again, and then takes a new role. */
static void rescue_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct failover *failover = watcher->data;
    struct server *server = failover->server;
    if (failover->stopping || failover->switching ||
        !segment_needs_rescue(server ? server->node.segment : failover->backup.segment))
        return;
    log_line(LOG_WARN, "copies", "switch", "", "files in /dev/shm were deleted: this process rejoins with new ones");
    if (server)
        switch_over(failover);
    else
        rejoin_council(failover);
}

/** Handles a timeout of the council: exits if stopping, otherwise rejoins as if after a restart. */
static void switch_timeout_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct failover *failover = watcher->data;
    failover->switching = false;
    if (failover->stopping) {
        exit_loop(failover, MCOMP_OK);
        return;
    }
    rejoin_council(failover);
}

/** Leaves the node to the partner, if that is in sync, and then exits. */
static void leave_pair(struct failover *failover)
{
    if (failover->server && failover->row.has_backup)
        switch_over(failover);
    else if (failover->backup.segment && failover->row.has_backup && !failover->switching)
        start_exit(failover);
    else if (!failover->switching)
        exit_loop(failover, MCOMP_OK);
}

/** Ends the grace period of a shutdown. If the partner is stopping too, the row stays as it is, so that either disk can
 *  restart the node. The backup then exits last, because the primary's responses wait for it. */
static void stop_timer_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct failover *failover = watcher->data;
    if (!council_member_partner_is_stopping(failover->council)) {
        leave_pair(failover);
    } else if (!failover->backup.partner) {
        log_line(LOG_INFO, "copies", "stop", "", "the node's other process stops too, so both stay in sync");
        exit_loop(failover, MCOMP_OK);
    } else {
        if (!ev_is_active(&failover->switch_timer)) /* the primary first stops its gateway */
            start_timer(failover, &failover->switch_timer, GATEWAY_STOP_S + SWITCH_TIMEOUT_S);
        start_timer(failover, &failover->stop_timer, STOP_POLL_S);
    }
}

/** Tells the partner of a shutdown without waiting for the gateway, so that two processes that get the signal together
 *  both learn of it in time. */
static void announce_stop_cb(void *arg)
{
    struct failover *failover = arg;
    if (failover->options.config->journal.mode != CONFIG_JOURNAL_OFF && failover->row.has_backup)
        council_member_announce_stop(failover->council);
}

/** Handles a termination signal. A second one skips the handover. */
static void stop_cb(void *arg)
{
    struct failover *failover = arg;
    bool repeated = failover->stopping;
    failover->stopping = true;
    deadline_begin_change();
    if (repeated) {
        exit_loop(failover, MCOMP_OK);
    } else if (failover->options.config->journal.mode != CONFIG_JOURNAL_OFF && failover->row.has_backup) {
        council_member_announce_stop(failover->council);
        start_timer(failover, &failover->stop_timer, STOP_GRACE_S);
    } else {
        leave_pair(failover);
    }
    deadline_end_change();
}

/* ---- connections ---- */

static const struct listener_refusal *serve_cb(void *arg, struct channel *channel)
{
    struct failover *failover = arg;
    return failover->server ? server_serve(failover->server, channel) : backup_serve(&failover->backup, channel);
}

/** Listener callback that sends a refusal. May run on another thread. */
static void refuse_cb(void *arg, struct channel *channel, enum mcomp_status code, const char *reason)
{
    const struct failover *failover = arg;
    server_tell_refused(&failover->stub_node, channel, code, reason);
}

/* ---- startup and shutdown ---- */

static enum mcomp_status find_memory(const struct failover *failover, struct segment_found *found, struct err *err)
{
    const struct failover_options *options = &failover->options;
    return segment_find(options->config->grid, options->node | (options->side == COUNCIL_SECOND ? SEGMENT_SECOND : 0),
                        found, err);
}

/** Serves at once if the memory is the node's only copy. */
static enum mcomp_status serve_if_unmarked(struct failover *failover, const struct segment_found *found,
                                           struct err *err)
{
    return found->exists && !found->marked ? start_serving(failover, err) : MCOMP_OK;
}

/** Proposes START once the journal is loaded. Until then, tells clients why the process waits. */
static void loader_changed_cb(struct ev_loop *loop, ev_async *watcher, int events UNUSED)
{
    struct failover *failover = watcher->data;
    const struct node_journal *result = &failover->loader.result;
    struct segment_found found;
    struct err status;
    sigset_t before;
    if (!failover->loader.started)
        return;
    bool has_failed, is_done = journal_loader_is_done(&failover->loader, &has_failed, &status);
    failover->backup.replay = is_done || has_failed ? NULL : &failover->loader.progress;
    metrics_set_standby_journal(failover->listeners.metrics, NULL, has_failed);
    if (!is_done) {
        backup_set_reason(&failover->backup, status.text);
        failover->backup.wait_code = status.reason;
        return;
    }
    journal_loader_stop(&failover->loader);
    failover->stamp = result->stamp;
    signals_block(&before);
    enum mcomp_status code = find_memory(failover, &found, failover->err);
    if (code == MCOMP_OK) {
        council_member_restart(failover->council, copy_at(failover->stamp, found.whole, result->was_replayed));
        deadline_begin_change();
        code = serve_if_unmarked(failover, &found, failover->err);
        deadline_end_change();
    }
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (code != MCOMP_OK)
        exit_loop(failover, code);
    else
        ev_async_send(loop, &failover->row_changed);
}

/** Starts loading the journal on another thread. Without a journal, marks an old one as outdated, and sets *found to
 *  the memory. */
static enum mcomp_status start_journal(struct failover *failover, struct segment_found *found, struct err *err)
{
    const struct failover_options *options = &failover->options;
    struct journal_loader *loader = &failover->loader;
    bool must_load;
    *loader = (struct journal_loader){.config = options->config,
                                      .options = server_segment_options(options->config, options->node, options->side),
                                      .state = &failover->lost.state,
                                      .changed = wake_cb,
                                      .arg = &failover->loader_changed};
    *found = (struct segment_found){0};
    enum mcomp_status code = node_journal_check(options->config, &loader->options, loader->state, &must_load, err);
    if (code != MCOMP_OK || !must_load)
        return code == MCOMP_OK ? find_memory(failover, found, err) : code;
    metrics_set_replayed_bytes(failover->listeners.metrics, &loader->progress.bytes);
    ev_async_send(failover->loop, &failover->loader_changed);
    return journal_loader_start(loader, err);
}

static enum mcomp_status start_components(struct failover *failover, struct err *err)
{
    const struct failover_options *options = &failover->options;
    const struct listener_calls calls = {
        .serve = serve_cb, .admit = rights_admit, .refuse = refuse_cb, .urgent = true, .arg = failover};
    struct segment_found found;
    struct council_member_options council = {.config = options->config,
                                             .node = options->node,
                                             .side = options->side,
                                             .predates_incarnations = failover->lost.state.predates_incarnations,
                                             .changed = wake_cb,
                                             .arg = &failover->row_changed};
    difference_load(options->config, options->node, options->side == COUNCIL_SECOND);
    enum mcomp_status code = start_journal(failover, &found, err);
    council.copy.exists = found.whole;
    council.loading =
        failover->loader.started && !DEFECT(START_BEFORE_REPLAY) ? &failover->loader.progress.bytes : NULL;
    if (code == MCOMP_OK) /* detect missing resources now, not during a failover */
        code = changes_ring_open(&failover->ring, feed_capacity(options->config), err);
    if (code == MCOMP_OK && options->config->oplog.file[0])
        code = oplog_check(options->config->oplog.file, err);
    if (code == MCOMP_OK)
        code = council_member_open(&failover->council, &council, err);
    failover->backup.council = failover->council;
    if (code == MCOMP_OK)
        code = serve_if_unmarked(failover, &found, err);
    if (code == MCOMP_OK)
        code = metrics_start(failover->listeners.metrics, options->config, options->node, failover->loop, err);
    return code == MCOMP_OK ? listener_start(&failover->listeners.listener, &calls, failover->loop, err) : code;
}

static void run_loop(struct failover *failover)
{
    const struct failover_options *options = &failover->options;
    process_start(&failover->process);
    log_line(LOG_INFO, "main", "ready", "", "%s process of node %" PRIu32 " of grid \"%s\" on %s",
             options->side == COUNCIL_SECOND ? "second" : "home", options->node, options->config->grid,
             options->listen_at->text);
    notify_ready();
    ev_async_send(failover->loop, &failover->row_changed);
    ev_run(failover->loop, 0);
    process_stop(&failover->process);
}

static void start_async(struct failover *failover, ev_async *watcher,
                        void (*callback)(struct ev_loop *loop, ev_async *watcher, int events))
{
    ev_async_init(watcher, callback);
    watcher->data = failover;
    ev_async_start(failover->loop, watcher);
}

static void init_watchers(struct failover *failover)
{
    ev_timer_init(&failover->failback_timer, failback_cb, 0., 0.);
    ev_timer_init(&failover->switch_timer, switch_timeout_cb, 0., 0.);
    ev_timer_init(&failover->stop_timer, stop_timer_cb, 0., 0.);
    ev_timer_init(&failover->report_timer, report_journal_cb, 0., REPORT_S);
    ev_timer_init(&failover->address_timer, check_address_cb, 0., ADDRESS_POLL_S);
    failover->report_timer.data = failover->address_timer.data = failover;
    ev_timer_init(&failover->retry, retry_cb, 0., 0.);
    failover->failback_timer.data = failover->switch_timer.data = failover->stop_timer.data = failover->retry.data =
        failover;
    start_async(failover, &failover->row_changed, row_changed_cb);
    start_async(failover, &failover->failback_now, failback_now_cb);
    start_async(failover, &failover->switch_now, switch_now_cb);
    start_async(failover, &failover->loader_changed, loader_changed_cb);
    start_async(failover, &failover->resign, resign_cb);
    start_async(failover, &failover->hand_over, hand_over_cb);
    start_async(failover, &failover->found_old, found_old_cb);
    comparison_init(failover->options.config, failover->options.node, failover->options.side == COUNCIL_SECOND, wake_cb,
                    &failover->found_old);
    ev_timer_init(&failover->rescue_timer, rescue_cb, SEGMENT_RESCUE_POLL_S, SEGMENT_RESCUE_POLL_S);
    failover->rescue_timer.data = failover;
    ev_timer_start(failover->loop, &failover->rescue_timer);
    failover->lost.hand_over = wake_cb;
    failover->lost.hand_over_arg = &failover->hand_over;
}

enum mcomp_status failover_run(const struct failover_options *options, struct err *err)
{
    struct failover failover = {.options = *options,
                                .stub_node = {.config = options->config, .number = options->node},
                                .loop = ev_default_loop(0),
                                .err = err};
    if (!failover.loop)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot create the event loop");
    enum mcomp_status code = listeners_bind(&failover.listeners, options->side == COUNCIL_SECOND, options->listen_at,
                                            options->metrics_port, err);
    if (code != MCOMP_OK)
        return code;
    daemon_block_signals();
    code = deadline_start(err);
    if (code == MCOMP_OK)
        code = lobby_wait(&failover.listeners, failover.loop, err);
    if (code == MCOMP_OK)
        code = lost_memory_open(&failover.lost, options->config, options->node, options->side == COUNCIL_SECOND,
                                options->listen_at, err);
    if (code != MCOMP_OK) {
        listeners_close(&failover.listeners);
        return code;
    }
    failover.exposed = listeners_are_exposed(&failover.listeners);
    failover.process = (struct process){.metrics = failover.listeners.metrics,
                                        .loop = failover.loop,
                                        .stop = stop_cb,
                                        .announce_stop = announce_stop_cb,
                                        .arg = &failover};
    failover.backup = (struct backup){.config = options->config,
                                      .node = options->node,
                                      .side = options->side,
                                      .loop = failover.loop,
                                      .started_ns = clock_mono_ns(),
                                      .lost = &failover.lost,
                                      .ring = &failover.ring,
                                      .metrics = failover.listeners.metrics};
    init_watchers(&failover);
    backup_open(&failover.backup);
    code = start_components(&failover, err);
    if (code == MCOMP_OK) {
        run_loop(&failover);
        code = failover.code;
    }
    deadline_enter_wait("closing the ports");
    listeners_close(&failover.listeners);
    failover.backup.metrics = failover.backup.journal.metrics = NULL; /* freed with the listeners */
    deadline_enter_wait("loading the journal");
    journal_loader_stop(&failover.loader);
    deadline_enter_wait("stopping recovery");
    comparison_stop();
    lost_memory_stop(&failover.lost); /* stop the recovery thread first, since it uses the server */
    if (failover.server)
        stop_serving(&failover);
    deadline_enter_work("closing the copy");
    backup_close(&failover.backup);
    deadline_enter_wait("writing the state file");
    lost_memory_close(&failover.lost);
    changes_ring_close(&failover.ring);
    deadline_enter_wait("leaving the council");
    council_member_close(failover.council);
    deadline_enter_work("exiting");
    listeners_release(&failover.listeners);
    return code;
}
