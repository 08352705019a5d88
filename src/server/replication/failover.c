/* SPDX-License-Identifier: Apache-2.0 */
#include "server/replication/failover.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/signals.h"
#include "net/daemon/notify.h"
#include "server/conn/listeners.h"
#include "server/council/member.h"
#include "server/process.h"
#include "server/recovery/lost_memory.h"
#include "server/replication/backup.h"
#include "server/request/feed.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/segment.h"

#define FAILBACK_DELAY_S 10.  /* Time that a node must have had two copies before it fails back. */
#define RESTORE_POLL_S .05 /* Interval for checking whether a restore that delays a failback has finished. */
#define SWITCH_TIMEOUT_S 3. /* Timeout for the council to swap primary and backup. */
#define ALLOCATE_RETRY_S 5.     /* Interval between attempts to allocate the copy. */
#define EXIT_DELAY_S .2 /* Delay before exit, so that others learn the new row even if we lead the council. */

#define SWITCHING_TEXT "the node's two processes are switching roles: try again"

/** Owned by failover_run(), and used only on the main loop. */
struct failover {
    struct failover_options options;
    struct node stub_node;      /* Minimal node for encoding refusals while there is no server. */
    struct listeners ports;
    bool exposed;            /* listeners_are_exposed() */
    struct process running;
    struct ev_loop *loop;    /* borrowed */
    struct council_member *council;       /* owned */
    struct backup backup;
    struct lost_memory lost;
    struct server *server;   /* owned; NULL while not serving */
    struct changes_ring ring; /* owned; reused by each server */
    struct council_row row;  /* Newest row that was acted on. Its entry is 0 if there is none. */
    uint64_t served;         /* Last epoch in which this process was the primary. */
    bool is_equal;           /* Both copies were identical when it stopped serving. */
    bool copies_ended;       /* Two copies have been switched off. */
    bool switching;            /* It has stopped serving, and is waiting for the council to promote the partner. */
    bool stopping;           /* A shutdown was requested. */
    bool exiting;               /* The main loop is exiting. */
    ev_async row_changed;           /* Signalled when there is a newer row. */
    ev_async failback_now;       /* Requests an immediate failback, because copies are being switched off. */
    ev_timer failback_timer, switch_timer;
    ev_timer retry;          /* Runs while the copy cannot be allocated. */
    bool logged_error;     /* That failure has been logged. */
    enum mcomp_status code;  /* Exit status. */
    struct err *err;         /* borrowed */
};

static void exit_loop(struct failover *role, enum mcomp_status code)
{
    if (role->exiting) /* keep the first reason */
        return;
    role->code = code;
    role->exiting = true;
    ev_async_stop(role->loop, &role->row_changed); /* stop these first: libev still runs pending watchers after ev_break() */
    ev_async_stop(role->loop, &role->failback_now);
    ev_timer_stop(role->loop, &role->failback_timer);
    ev_timer_stop(role->loop, &role->switch_timer);
    ev_timer_stop(role->loop, &role->retry);
    ev_break(role->loop, EVBREAK_ALL);
}

/* ---- serving ---- */

/** Signals the ev_async watcher in `arg`. Called on any thread. */
static void wake_cb(void *arg)
{
    const struct failover *role = ((ev_async *)arg)->data;
    ev_async_send(role->loop, arg);
}

/** Starts a server for the current row, which is all zero if the council has not answered yet. */
static enum mcomp_status start_serving(struct failover *role, struct err *err)
{
    const struct failover_options *options = &role->options;
    const struct council_row *row = &role->row;
    uint64_t begin_ns = clock_mono_ns();
    char keys[96];
    struct server *server = aligned_alloc(_Alignof(struct server), sizeof *server);
    if (!server)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the server");
    if (options->config->security.on && row->reign != 0) /* only the previous primary may have been told to reload rights */
        (void)rights_reload();
    *server = (struct server){.config = *options->config, .side = options->side, .row = *row, .council = role->council, .ring = &role->ring,
                              .listen_at = options->listen_at, .restore_path = options->restore_path, .copies_ended = role->copies_ended};
    server->node = (struct node){.number = options->node, .unix_socket = role->ports.unix_socket, .unix_key = role->ports.unix_key, .lost = &role->lost,
                                 .fail_back = options->side == COUNCIL_SECOND ? wake_cb : NULL, .fail_back_arg = &role->failback_now};
    enum mcomp_status code = server_start(server, err);
    if (code != MCOMP_OK) {
        server_stop(server);
        free(server);
        return code;
    }
    role->options.restore_path = NULL; /* restore only once */
    atomic_store(&server->exposed, role->exposed);
    role->server = role->running.server = server;
    role->served = row->reign;
    metrics_set_server(role->ports.metrics, server);
    snprintf(keys, sizeof keys, "entry=%" PRIu64 " reign=%016" PRIx64 " took_us=%" PRIu64, row->entry, row->reign, (clock_mono_ns() - begin_ns) / 1000);
    log_line(LOG_INFO, "copies", "serve", keys, "serving node %" PRIu32 " of grid \"%s\" on %s, %s", options->node, options->config->grid,
             options->listen_at->text, row->has_backup ? "with a backup" : "alone");
    return MCOMP_OK;
}

static void stop_serving(struct failover *role)
{
    uint64_t begin_ns = clock_mono_ns();
    char keys[48];
    ev_timer_stop(role->loop, &role->failback_timer); /* the timer refers to this server, and may expire while it stops */
    metrics_set_server(role->ports.metrics, NULL);
    role->running.server = NULL;
    server_stop(role->server);
    role->is_equal = role->server->primary_is_equal;
    role->copies_ended = role->server->copies_ended;
    free(role->server);
    role->server = NULL;
    snprintf(keys, sizeof keys, "took_us=%" PRIu64, (clock_mono_ns() - begin_ns) / 1000);
    log_line(LOG_INFO, "copies", "stop", keys, "this process does not serve the node any more");
}

/* ---- the council ---- */

/** Rejoins the council as if after a restart, because the row does not match the state of our memory. */
static void rejoin_council(struct failover *role)
{
    bool has_copy = role->backup.segment ? backup_is_complete(&role->backup) : true;
    backup_stop_following(&role->backup);
    backup_set_reason(&role->backup, SWITCHING_TEXT);
    council_member_restart(role->council, has_copy);
}

/** Drops the --restore option. A snapshot must never replace newer data, which this process may take over at any time. */
static void cancel_restore(struct failover *role)
{
    if (role->options.restore_path)
        log_line(LOG_WARN, "segment", "restore", "", "--restore=%s is ignored: the node's other process serves it, and has newer bytes. To restore "
                 "the grid nevertheless, run 'mcomp snapshot restore FILE'", role->options.restore_path);
    role->options.restore_path = NULL;
}

/** Becomes primary or backup, as the current row requires. No server may be running. */
static enum mcomp_status apply_row(struct failover *role, struct err *err)
{
    const struct council_row *row = &role->row;
    struct backup *backup = &role->backup;
    if (row->side == role->options.side) {
        if (row->reign == role->served) { /* a new server would restart the record positions of this epoch */
            rejoin_council(role);
            return MCOMP_OK;
        }
        backup_stop_following(backup);
        return start_serving(role, err);
    }
    cancel_restore(role);
    uint64_t reign = 0;
    if (backup->segment)
        reign = backup->row.reign;
    else if (role->is_equal && row->has_backup)
        reign = row->reign;
    if (row->has_backup && (reign != row->reign || (backup->segment && !backup_is_complete(backup)))) {
        rejoin_council(role);
        return MCOMP_OK;
    }
    role->copies_ended = false;
    if (!backup->segment) {
        enum mcomp_status code = backup_follow(backup, row, reign != 0, err);
        role->logged_error = role->logged_error && code != MCOMP_OK;
        return code;
    }
    backup->row = *row;
    backup->sweeps_without_primary = 0;
    return MCOMP_OK;
}

/** Keeps running after the copy could not be allocated, since this process may be a voter. Retries later. */
static void continue_without_copy(struct failover *role)
{
    if (!role->logged_error)
        log_err(LOG_ERROR, "copies", "follow", "", role->err);
    role->logged_error = true;
    backup_set_reason(&role->backup, role->err->text);
    ev_timer_again(role->loop, &role->retry);
}

/** Applies the current row with signals blocked, so that new threads inherit the mask. Allocating new memory takes up to a second per GiB;
 *  a signal during that time aborts it and stops the process. */
static void assume_role(struct failover *role)
{
    sigset_t before;
    signals_block(&before);
    notify_long_work(true);
    metrics_expect_long_work(role->ports.metrics);
    enum mcomp_status code = apply_row(role, role->err);
    notify_long_work(false);
    if (code == MCOMP_ABORTED && signals_stop_pending())
        code = MCOMP_OK;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (code == MCOMP_RESOURCE_EXHAUSTED && role->row.side != role->options.side)
        continue_without_copy(role);
    else if (code != MCOMP_OK)
        exit_loop(role, code);
}

static void start_timer(struct failover *role, ev_timer *timer, double seconds)
{
    ev_timer_stop(role->loop, timer);
    ev_timer_set(timer, seconds, 0.);
    ev_timer_start(role->loop, timer);
}

/** Schedules a failback after `seconds` if the second process is the primary and has a backup. */
static void schedule_failback(struct failover *role, double seconds)
{
    ev_timer_stop(role->loop, &role->failback_timer);
    if (role->server && role->options.side == COUNCIL_SECOND && role->row.has_backup)
        start_timer(role, &role->failback_timer, seconds);
}

/** Prepares to exit. A backup sends another START, so that the council removes it without waiting for a timeout. It keeps following until
 *  that is applied. */
static void start_exit(struct failover *role)
{
    bool is_backup = role->row.has_backup && role->row.side != role->options.side;
    role->switching = true;
    if (is_backup)
        council_member_restart(role->council, true);
    start_timer(role, &role->switch_timer, is_backup ? SWITCH_TIMEOUT_S : EXIT_DELAY_S);
}

static void row_changed_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    struct failover *role = watcher->data;
    struct council_row row;
    char text[ERR_TEXT_BYTES], waits[ERR_TEXT_BYTES];
    if (!council_member_row(role->council, &row, text)) {
        snprintf(waits, sizeof waits, "this process does not know yet who serves node %" PRIu32 ": %.400s", role->options.node, text);
        if (!role->server && !role->switching && !role->backup.segment)
            backup_set_reason(&role->backup, waits);
        return;
    }
    if (role->row.entry == row.entry && role->row.reign == row.reign) /* a new council restarts the entry numbers */
        return;
    role->row = row;
    if (role->switching && role->stopping) {
        start_exit(role);
        return;
    }
    role->switching = false;
    ev_timer_stop(role->loop, &role->switch_timer);
    ev_timer_stop(role->loop, &role->retry);
    if (role->server && role->served == 0 && row.side != role->options.side) {
        /* Memory that is served before the council answers holds the node's only copy. A table that names the other process predates that,
         * so only an operator can decide which data to keep. */
        uint32_t node = role->options.node;
        exit_loop(role, err_set(role->err, MCOMP_FAILED_PRECONDITION,
                                "both processes of node %" PRIu32 " have bytes that the other one never saw: 'mcomp copies 1' "
                          "was left out when copies were switched off. To keep those of the second process, run 'mcompd --node %" PRIu32 " --reset' here; for "
                                "the others see docs/run/two-copies.md", node, node));
        return;
    }
    bool serves = role->server && server_set_row(role->server, &row);
    if (serves)
        role->served = row.reign; /* the first epoch, if we started serving before the council answered */
    else if (role->server)
        stop_serving(role);
    if (!serves)
        assume_role(role);
    if (!role->exiting)
        schedule_failback(role, FAILBACK_DELAY_S);
}

static void retry_cb(struct ev_loop *loop, ev_timer *watcher, int events UNUSED)
{
    struct failover *role = watcher->data;
    ev_timer_stop(loop, watcher);
    if (!role->switching && !role->server && !role->backup.segment)
        assume_role(role);
}

/* ---- switchover ---- */

/** Hands the node over to the backup without failing requests: finishes those in flight, then proposes a switch to the council. */
static void switch_over(struct failover *role)
{
    stop_serving(role);
    backup_set_reason(&role->backup, SWITCHING_TEXT);
    role->switching = true;
    if (role->is_equal)
        council_member_propose(role->council, COUNCIL_SWITCH, role->row.entry);
    start_timer(role, &role->switch_timer, role->is_equal ? SWITCH_TIMEOUT_S : 0.);
}

static void failback_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct failover *role = watcher->data;
    if (restore_gate_is_alive(role->server->node.gate)) { /* a failback would restart this node's part of the restore */
        schedule_failback(role, RESTORE_POLL_S);
        return;
    }
    log_line(LOG_INFO, "copies", "switch", "", "the home process has all data again, and takes over");
    switch_over(role);
}

static void failback_now_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    struct failover *role = watcher->data;
    if (!role->server || !role->row.has_backup || role->stopping)
        return;
    log_line(LOG_INFO, "copies", "switch", "", "two copies are being switched off: the home process takes over");
    switch_over(role);
}

/** Handles a timeout of the council: exits if stopping, otherwise rejoins as if after a restart. */
static void switch_timeout_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct failover *role = watcher->data;
    role->switching = false;
    if (role->stopping) {
        exit_loop(role, MCOMP_OK);
        return;
    }
    rejoin_council(role);
}

/** Handles a termination signal. A second one stops the process immediately. */
static void stop_cb(void *arg)
{
    struct failover *role = arg;
    bool repeated = role->stopping;
    role->stopping = true;
    if (!repeated && role->server && role->row.has_backup)
        switch_over(role);
    else if (!repeated && role->backup.segment && role->row.has_backup && !role->switching)
        start_exit(role);
    else if (repeated || !role->switching)
        exit_loop(role, MCOMP_OK);
}

/* ---- connections ---- */

static const struct listener_refusal *serve_cb(void *arg, struct channel *channel)
{
    struct failover *role = arg;
    return role->server ? server_serve(role->server, channel) : backup_serve(&role->backup, channel);
}

/** Listener callback that sends a refusal. May run on another thread. */
static void refuse_cb(void *arg, struct channel *channel, enum mcomp_status code, const char *reason)
{
    const struct failover *role = arg;
    server_tell_refused(&role->stub_node, channel, code, reason);
}

/* ---- startup and shutdown ---- */

static enum mcomp_status start_components(struct failover *role, struct err *err)
{
    const struct failover_options *options = &role->options;
    const struct listener_calls calls = {.serve = serve_cb, .admit = rights_admit, .refuse = refuse_cb, .urgent = true, .arg = role};
    struct segment_found found;
    struct council_member_options council = {.config = options->config, .node = options->node, .side = options->side, .changed = wake_cb,
                                             .arg = &role->row_changed};
    enum mcomp_status code = segment_find(options->config->grid, options->node | (options->side == COUNCIL_SECOND ? SEGMENT_SECOND : 0), &found, err);
    council.has_copy = found.whole;
    if (code == MCOMP_OK && options->side == COUNCIL_HOME)
        code = node_journal_retire(options->config, options->node, &role->lost.note, err);
    if (code == MCOMP_OK) /* detect missing resources now, not during a failover */
        code = changes_ring_open(&role->ring, feed_capacity(options->config), err);
    if (code == MCOMP_OK && options->config->oplog.file[0])
        code = oplog_check(options->config->oplog.file, err);
    if (code == MCOMP_OK)
        code = council_member_open(&role->council, &council, err);
    role->backup.council = role->council;
    if (code == MCOMP_OK && found.exists && !found.marked) /* it is the only copy */
        code = start_serving(role, err);
    if (code == MCOMP_OK)
        code = metrics_start(role->ports.metrics, options->config, options->node, role->loop, err);
    return code == MCOMP_OK ? listener_start(&role->ports.listener, &calls, role->loop, err) : code;
}

static void run_loop(struct failover *role)
{
    const struct failover_options *options = &role->options;
    process_start(&role->running);
    log_line(LOG_INFO, "main", "ready", "", "%s process of node %" PRIu32 " of grid \"%s\" on %s", options->side == COUNCIL_SECOND ? "second" : "home",
             options->node, options->config->grid, options->listen_at->text);
    notify_ready();
    ev_async_send(role->loop, &role->row_changed);
    ev_run(role->loop, 0);
    process_stop(&role->running);
}

enum mcomp_status failover_run(const struct failover_options *options, struct err *err)
{
    struct failover role = {.options = *options, .stub_node = {.config = options->config, .number = options->node}, .loop = ev_default_loop(0), .err = err};
    if (!role.loop)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot make the event loop");
    enum mcomp_status code = listeners_bind(&role.ports, options->listen_at, options->metrics_port, err);
    if (code != MCOMP_OK)
        return code;
    daemon_block_signals();
    code = lost_memory_open(&role.lost, options->config, options->node, options->side == COUNCIL_SECOND, options->listen_at, err);
    if (code != MCOMP_OK) {
        listeners_close(&role.ports);
        return code;
    }
    role.exposed = listeners_are_exposed(&role.ports, options->config);
    role.running = (struct process){.metrics = role.ports.metrics, .loop = role.loop, .stop = stop_cb, .arg = &role};
    role.backup = (struct backup){.config = options->config, .node = options->node, .side = options->side, .loop = role.loop,
                                  .started_ns = clock_mono_ns(), .lost = &role.lost};
    ev_async_init(&role.row_changed, row_changed_cb);
    ev_timer_init(&role.failback_timer, failback_cb, 0., 0.);
    ev_timer_init(&role.switch_timer, switch_timeout_cb, 0., 0.);
    ev_timer_init(&role.retry, retry_cb, 0., ALLOCATE_RETRY_S);
    ev_async_init(&role.failback_now, failback_now_cb);
    role.row_changed.data = role.failback_now.data = role.failback_timer.data = role.switch_timer.data = role.retry.data = &role;
    ev_async_start(role.loop, &role.row_changed);
    ev_async_start(role.loop, &role.failback_now);
    backup_open(&role.backup);
    code = start_components(&role, err);
    if (code == MCOMP_OK) {
        run_loop(&role);
        code = role.code;
    }
    listeners_close(&role.ports);
    lost_memory_stop(&role.lost); /* it uses the server */
    if (role.server)
        stop_serving(&role);
    backup_close(&role.backup);
    lost_memory_close(&role.lost);
    changes_ring_close(&role.ring);
    council_member_close(role.council);
    listeners_release(&role.ports);
    return code;
}
