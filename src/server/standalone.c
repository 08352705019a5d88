/* SPDX-License-Identifier: Apache-2.0 */
#include "server/standalone.h"

#include <ev.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>

#include "base/lock_guard.h"
#include "base/log.h"
#include "base/signals.h"
#include "net/daemon/deadline.h"
#include "net/daemon/notify.h"
#include "server/conn/listeners.h"
#include "server/join/lobby.h"
#include "server/journal/comparison.h"
#include "server/process.h"
#include "server/recovery/lost_memory.h"

/** Owned by standalone_run(), and used only on the main loop. */
struct standalone {
    struct standalone_options options;
    struct node stub_node; /* Minimal node for encoding refusals while there is no server. */
    struct listeners listeners;
    struct process process;
    struct ev_loop *loop; /* borrowed */
    struct lost_memory lost;
    pthread_mutex_t lock;   /* Guards `server`, since refusals may be sent on another thread. */
    struct server *server;  /* owned; NULL while no server is running */
    bool exposed;           /* listeners_are_exposed() */
    bool was_replayed;      /* The memory was rebuilt from the journal, and no server has used it yet. */
    ev_async restart;       /* Requests a restart of the server. */
    ev_async found_old;     /* The journal has proved to be old while the node was serving. */
    ev_timer rescue_timer;  /* Checks for deleted files of the memory. */
    enum mcomp_status code; /* Exit status. */
    struct err *err;        /* borrowed */
};

/* ---- connections ---- */

static const struct listener_refusal *serve_cb(void *arg, struct channel *channel)
{
    struct standalone *self = arg;
    return server_serve(self->server, channel);
}

/** Listener callback that sends a refusal. May run on another thread. */
static void refuse_cb(void *arg, struct channel *channel, enum mcomp_status code, const char *reason)
{
    struct standalone *self = arg;
    LOCK_GUARD(&self->lock);
    if (self->server)
        server_refuse(self->server, channel, code, reason);
    else
        server_tell_refused(&self->stub_node, channel, code, reason);
}

/* ---- the server ---- */

static void set_server(struct standalone *self, struct server *server)
{
    LOCK_GUARD(&self->lock);
    self->server = self->process.server = server;
}

static enum mcomp_status start_server(struct standalone *self, struct err *err)
{
    const struct standalone_options *options = &self->options;
    struct server *server = aligned_alloc(_Alignof(struct server), sizeof *server);
    if (!server)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the server");
    *server = (struct server){.config = *options->config,
                              .listen_at = options->listen_at,
                              .restore_path = options->restore_path,
                              .exposed = self->exposed,
                              .journal.was_replayed = self->was_replayed};
    self->was_replayed = false;
    server->node = (struct node){.number = options->node,
                                 .unix_socket = self->listeners.unix_socket,
                                 .unix_key = self->listeners.unix_key,
                                 .lost = &self->lost};
    enum mcomp_status code = server_start(server, err);
    if (code != MCOMP_OK) {
        server_stop(server);
        free(server);
        return code;
    }
    set_server(self, server);
    metrics_set_server(self->listeners.metrics, server);
    return MCOMP_OK;
}

static void stop_server(struct standalone *self)
{
    struct server *server = self->server;
    if (!server)
        return;
    metrics_set_server(self->listeners.metrics, NULL);
    set_server(self, NULL);
    server_stop(server);
    free(server);
}

/** Restarts the server. New connections wait meanwhile. A signal aborts the journal replay and stops the process. */
static void restart_server(struct standalone *self, const char *reason)
{
    sigset_t before;
    log_line(LOG_INFO, "main", "again", "", "%s: the server restarts", reason);
    signals_block(&before);
    notify_long_work(true);
    metrics_expect_long_work(self->listeners.metrics);
    deadline_begin_change();
    stop_server(self);
    deadline_enter_work("starting the server");
    self->code = start_server(self, self->err);
    deadline_end_change();
    notify_long_work(false);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (self->code != MCOMP_OK)
        ev_break(self->loop, EVBREAK_ALL);
}

static void restart_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    struct standalone *self = watcher->data;
    if (self->server)
        restart_server(self, "recovery has chosen the node's data");
}

/** Closes and reopens memory whose files were deleted, which creates them again. */
static void rescue_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct standalone *self = watcher->data;
    if (self->server && !self->process.is_stopping && segment_needs_rescue(self->server->node.segment))
        restart_server(self, "files in /dev/shm were deleted");
}

/** Makes run_loop() refuse requests. */
static void found_old_cb(struct ev_loop *loop, ev_async *watcher, int events UNUSED)
{
    const struct standalone *self = watcher->data;
    if (self->server && !self->process.is_stopping)
        ev_break(loop, EVBREAK_ALL);
}

/** Called on the comparison's thread. */
static void report_old(void *arg)
{
    struct standalone *self = arg;
    ev_async_send(self->loop, &self->found_old);
}

/** Requests a restart of the server. Thread-safe. */
static void request_restart(void *arg)
{
    struct standalone *self = arg;
    ev_async_send(self->loop, &self->restart);
}

static void stop_cb(void *arg)
{
    ev_break(arg, EVBREAK_ALL);
}

/* ---- startup and shutdown ---- */

static enum mcomp_status start_listener(struct standalone *self, struct err *err)
{
    const struct listener_calls calls = {.serve = serve_cb, .admit = rights_admit, .refuse = refuse_cb, .arg = self};
    return listener_start(&self->listeners.listener, &calls, self->loop, err);
}

/** Stops the server, whose journal has proved to be old, and starts it again once an operator has accepted that. */
static enum mcomp_status refuse_until_accepted(struct standalone *self, struct err *err)
{
    const struct standalone_options *options = &self->options;
    const struct segment_options segment = server_segment_options(options->config, options->node, COUNCIL_HOME);
    if (!comparison_is_required())
        return MCOMP_OK;
    ev_io_stop(self->loop, &self->process.signals.watcher); /* the lobby checks for pending signals */
    listener_stop(&self->listeners.listener);
    deadline_begin_change();
    stop_server(self);
    node_journal_mark_old(options->config, &segment);
    deadline_end_change();
    enum mcomp_status code = lobby_wait_for_comparison(&self->listeners, self->loop, err);
    if (code != MCOMP_OK)
        return code;
    restart_server(self, "the journal was accepted");
    ev_io_start(self->loop, &self->process.signals.watcher);
    return self->code == MCOMP_OK ? start_listener(self, err) : self->code;
}

/** Runs the main loop until a signal stops it. */
static void run_loop(struct standalone *self)
{
    const struct standalone_options *options = &self->options;
    process_start(&self->process);
    log_line(LOG_INFO, "main", "ready", "", "serving node %u of grid \"%s\" on %s", options->node,
             options->config->grid, options->listen_at->text);
    self->exposed = listeners_are_exposed(&self->listeners);
    atomic_store(&self->server->exposed, self->exposed);
    notify_ready();
    ev_timer_init(&self->rescue_timer, rescue_cb, SEGMENT_RESCUE_POLL_S, SEGMENT_RESCUE_POLL_S);
    self->rescue_timer.data = self;
    ev_timer_start(self->loop, &self->rescue_timer);
    while (self->code == MCOMP_OK && !self->process.is_stopping) {
        ev_run(self->loop, 0);
        if (self->code == MCOMP_OK && !self->process.is_stopping)
            self->code = refuse_until_accepted(self, self->err);
    }
    ev_timer_stop(self->loop, &self->rescue_timer);
    process_stop(&self->process);
    if (self->server)
        segment_close_soon(self->server->node.segment);
    listener_close(&self->listeners.listener);
}

/** Replays the journal if necessary, and then waits until it is known to fit those of the other nodes. */
static enum mcomp_status load_journal(struct standalone *self, struct err *err)
{
    const struct standalone_options *options = &self->options;
    const struct segment_options segment = server_segment_options(options->config, options->node, COUNCIL_HOME);
    enum mcomp_status code = node_journal_preload(options->config, &segment, &self->lost.state, &self->lost.journal,
                                                  !options->restore_path, &self->was_replayed, err);
    return code == MCOMP_OK ? lobby_wait_for_comparison(&self->listeners, self->loop, err) : code;
}

static enum mcomp_status start_components(struct standalone *self, struct err *err)
{
    const struct standalone_options *options = &self->options;
    /* a journal replay is slow, so /alive must answer early; without one, an open port means that the node is ready */
    bool may_replay = options->config->journal.mode != CONFIG_JOURNAL_OFF;
    enum mcomp_status code =
        may_replay ? metrics_start(self->listeners.metrics, options->config, options->node, self->loop, err) : MCOMP_OK;
    if (code == MCOMP_OK && may_replay)
        code = load_journal(self, err);
    if (code == MCOMP_OK)
        code = start_server(self, err);
    if (code == MCOMP_OK && !may_replay)
        code = metrics_start(self->listeners.metrics, options->config, options->node, self->loop, err);
    return code == MCOMP_OK ? start_listener(self, err) : code;
}

enum mcomp_status standalone_run(const struct standalone_options *options, struct err *err)
{
    struct standalone self = {.options = *options,
                              .stub_node = {.config = options->config, .number = options->node},
                              .loop = ev_default_loop(0),
                              .lock = PTHREAD_MUTEX_INITIALIZER,
                              .err = err};
    if (!self.loop)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot create the event loop");
    enum mcomp_status code = listeners_bind(&self.listeners, false, options->listen_at, options->metrics_port, err);
    if (code != MCOMP_OK)
        return code;
    daemon_block_signals();
    self.process =
        (struct process){.metrics = self.listeners.metrics, .loop = self.loop, .stop = stop_cb, .arg = self.loop};
    ev_async_init(&self.restart, restart_cb);
    self.restart.data = &self;
    ev_async_start(self.loop, &self.restart);
    ev_async_init(&self.found_old, found_old_cb);
    self.found_old.data = &self;
    ev_async_start(self.loop, &self.found_old);
    comparison_init(options->config, options->node, false, report_old, &self);
    code = deadline_start(err);
    if (code == MCOMP_OK)
        code = lobby_wait(&self.listeners, self.loop, err);
    if (code == MCOMP_OK)
        code = lost_memory_open(&self.lost, options->config, options->node, false, options->listen_at, err);
    if (code != MCOMP_OK) {
        listeners_close(&self.listeners);
        return code;
    }
    self.lost.journal.request_restart = request_restart;
    self.lost.journal.arg = &self;
    code = start_components(&self, err);
    if (code == MCOMP_OK) {
        run_loop(&self);
        code = self.code;
    }
    deadline_enter_wait("closing the ports");
    listeners_close(&self.listeners);
    deadline_enter_wait("stopping recovery");
    comparison_stop();
    lost_memory_stop(&self.lost); /* stop the recovery thread first, since it uses the server */
    stop_server(&self);
    deadline_enter_wait("writing the state file");
    lost_memory_close(&self.lost);
    deadline_enter_work("exiting");
    listeners_release(&self.listeners);
    return code;
}
