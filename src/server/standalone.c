/* SPDX-License-Identifier: Apache-2.0 */
#include "server/standalone.h"

#include <ev.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>

#include "base/lock_guard.h"
#include "base/log.h"
#include "base/signals.h"
#include "net/daemon/notify.h"
#include "server/conn/listeners.h"
#include "server/process.h"
#include "server/recovery/lost_memory.h"

/** Owned by standalone_run(), and used only on the main loop. */
struct single {
    struct standalone_options options;
    struct node absent;     /* Minimal node for encoding refusals while there is no server. */
    struct listeners ports;
    struct process running;
    struct ev_loop *loop;   /* borrowed */
    struct lost_memory lost;
    pthread_mutex_t lock;   /* Guards `server`, since refusals may be sent on another thread. */
    struct server *server;  /* owned; NULL while no server is running */
    bool exposed;           /* listeners_are_exposed() */
    ev_async again;         /* Requests a restart of the server. */
    enum mcomp_status code; /* Exit status. */
    struct err *err;        /* borrowed */
};

/* ---- connections ---- */

static const struct listener_refusal *serve_cb(void *arg, struct channel *channel)
{
    struct single *single = arg;
    return server_serve(single->server, channel);
}

/** Listener callback that sends a refusal. May run on another thread. */
static void refuse_cb(void *arg, struct channel *channel, enum mcomp_status code, const char *why)
{
    struct single *single = arg;
    LOCK_GUARD(&single->lock);
    if (single->server)
        server_refuse(single->server, channel, code, why);
    else
        server_tell_refused(&single->absent, channel, code, why);
}

/* ---- the server ---- */

static void set_server(struct single *single, struct server *server)
{
    LOCK_GUARD(&single->lock);
    single->server = single->running.server = server;
}

static enum mcomp_status start(struct single *single, struct err *err)
{
    const struct standalone_options *options = &single->options;
    struct server *server = aligned_alloc(_Alignof(struct server), sizeof *server);
    if (!server)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the server");
    *server = (struct server){.config = *options->config, .listen_at = options->listen_at, .restore_path = options->restore_path, .exposed = single->exposed};
    server->node = (struct node){.number = options->node, .unix_socket = single->ports.unix_socket, .unix_key = single->ports.unix_key, .lost = &single->lost};
    enum mcomp_status code = server_start(server, err);
    if (code != MCOMP_OK) {
        server_stop(server);
        free(server);
        return code;
    }
    set_server(single, server);
    metrics_set_server(single->ports.metrics, server);
    return MCOMP_OK;
}

static void end_server(struct single *single)
{
    struct server *server = single->server;
    if (!server)
        return;
    metrics_set_server(single->ports.metrics, NULL);
    set_server(single, NULL);
    server_stop(server);
    free(server);
}

/** Restarts the server. New connections wait meanwhile. A signal aborts the journal replay and stops the process. */
static void again_cb(struct ev_loop *loop, ev_async *watcher UNUSED, int events UNUSED)
{
    struct single *single = watcher->data;
    sigset_t before;
    log_line(LOG_INFO, "main", "again", "", "it is decided what the node's data is: the server starts anew");
    signals_block(&before);
    notify_long_work(true);
    metrics_expect_long_work(single->ports.metrics);
    end_server(single);
    enum mcomp_status code = start(single, single->err);
    notify_long_work(false);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (code == MCOMP_OK)
        return;
    single->code = code;
    ev_break(loop, EVBREAK_ALL);
}

/** Requests a restart of the server. Thread-safe. */
static void begin_again(void *arg)
{
    struct single *single = arg;
    ev_async_send(single->loop, &single->again);
}

static void stop(void *arg)
{
    ev_break(arg, EVBREAK_ALL);
}

/* ---- startup and shutdown ---- */

/** Runs the main loop until a signal stops it. */
static void run(struct single *single)
{
    const struct standalone_options *options = &single->options;
    process_begin(&single->running);
    log_line(LOG_INFO, "main", "ready", "", "serving node %u of grid \"%s\" on %s", options->node, options->config->grid, options->listen_at->text);
    single->exposed = listeners_are_exposed(&single->ports, options->config);
    atomic_store(&single->server->exposed, single->exposed);
    notify_ready();
    ev_run(single->loop, 0);
    process_end(&single->running);
    if (single->server)
        segment_close_soon(single->server->node.segment);
    listener_close(&single->ports.listener);
}

static enum mcomp_status begin(struct single *single, struct err *err)
{
    const struct standalone_options *options = &single->options;
    const struct listener_calls calls = {.serve = serve_cb, .admit = rights_admit, .refuse = refuse_cb, .arg = single};
    enum mcomp_status code = metrics_start(single->ports.metrics, options->config, options->node, single->loop, err);
    if (code == MCOMP_OK)
        code = start(single, err);
    return code == MCOMP_OK ? listener_start(&single->ports.listener, &calls, single->loop, err) : code;
}

enum mcomp_status standalone_run(const struct standalone_options *options, struct err *err)
{
    struct single single = {.options = *options, .absent = {.config = options->config, .number = options->node}, .loop = ev_default_loop(0),
                            .lock = PTHREAD_MUTEX_INITIALIZER, .err = err};
    if (!single.loop)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot make the event loop");
    enum mcomp_status code = listeners_bind(&single.ports, options->listen_at, options->metrics_port, err);
    if (code != MCOMP_OK)
        return code;
    daemon_block_signals();
    single.running = (struct process){.metrics = single.ports.metrics, .loop = single.loop, .stop = stop, .arg = single.loop};
    ev_async_init(&single.again, again_cb);
    single.again.data = &single;
    ev_async_start(single.loop, &single.again);
    code = lost_memory_open(&single.lost, options->config, options->node, false, options->listen_at, err);
    if (code != MCOMP_OK) {
        listeners_close(&single.ports);
        return code;
    }
    single.lost.journal.begin = begin_again;
    single.lost.journal.arg = &single;
    code = begin(&single, err);
    if (code == MCOMP_OK) {
        run(&single);
        code = single.code;
    }
    listeners_close(&single.ports);
    lost_memory_stop(&single.lost); /* it uses the server */
    end_server(&single);
    lost_memory_close(&single.lost);
    listeners_release(&single.ports);
    return code;
}
