/* SPDX-License-Identifier: Apache-2.0 */
#include "server/process.h"

#include <malloc.h>
#include <sched.h>
#include <stdlib.h>

#include "base/log.h"
#include "base/minmax.h"
#include "net/daemon/deadline.h"
#include "net/daemon/notify.h"
#include "server/gateway/gateway.h"

/* Maximum ping interval, so that a server resumed after `docker pause` pings before it is declared hung. */
#define PING_INTERVAL_S 5.
#define TRIM_INTERVAL_S 10.
#define ARENA_SPARE_BYTES (8u << 20)

static void gateway_stopped_cb(struct ev_loop *loop, ev_async *watcher, int events UNUSED)
{
    struct process *process = watcher->data;
    ev_async_stop(loop, watcher);
    process->stop(process->arg);
}

/** Called on the gateway's thread. */
static void report_gateway_stopped(void *arg)
{
    struct process *process = arg;
    ev_async_send(process->loop, &process->gateway_stopped);
}

/** Stops the gateway first, because its calls need the node. A second signal does not wait for it. */
static void stop_cb(void *arg)
{
    struct process *process = arg;
    bool is_first = !process->is_stopping;
    process->is_stopping = true;
    if (is_first && process->announce_stop)
        process->announce_stop(process->arg);
    if (is_first)
        ev_async_start(process->loop, &process->gateway_stopped);
    if (is_first && gateway_begin_stop(report_gateway_stopped, process))
        return;
    if (!is_first && ev_is_active(&process->gateway_stopped))
        process->stop(process->arg); /* for the first signal */
    gateway_stopped_cb(process->loop, &process->gateway_stopped, 0);
}

static void reopen_cb(void *arg)
{
    struct process *process = arg;
    if (process->server && process->server->node.oplog)
        oplog_reopen(process->server->node.oplog);
}

static void recheck_cb(void *arg)
{
    struct process *process = arg;
    if (process->server)
        server_renew_rights(process->server);
    gateway_wake();
    metrics_renew_rights(process->metrics);
}

/** Pings the watchdog unless the server is stuck. This also proves that the main loop is running. */
static void watchdog_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    const struct process *process = watcher->data;
    char text[SERVER_STUCK_BYTES];
    if (process->server && server_is_stuck(process->server, text))
        log_line(LOG_ERROR, "main", "watchdog", "", "%s: the service manager will stop this process", text);
    else
        notify_send("WATCHDOG=1");
}

/** Returns free pages of the heap to the system. glibc would keep the peak of each of its arenas, and threads get other
 *  arenas after each change of role. */
static void trim_cb(struct ev_loop *loop UNUSED, ev_timer *watcher UNUSED, int events UNUSED)
{
#ifdef __GLIBC__
    (void)malloc_trim(0);
#endif
}

void process_tune_malloc(void)
{
#ifdef __GLIBC__
    cpu_set_t cpus;
    if (!getenv("MALLOC_ARENA_MAX") && sched_getaffinity(0, sizeof cpus, &cpus) == 0)
        (void)mallopt(M_ARENA_MAX, CPU_COUNT(&cpus));
    /* Freeing a mapped block raises M_TRIM_THRESHOLD to twice its size. Setting that with mallopt() would keep glibc
     * from raising the thresholds further for longer messages. */
    void *block = malloc(ARENA_SPARE_BYTES / 2);
    __asm__("" : : "r"(block) : "memory"); /* The compiler would otherwise omit both calls. */
    free(block);
#endif
}

void process_start(struct process *process)
{
    double half_s = notify_watchdog_s() / 2, period_s = MIN(half_s, PING_INTERVAL_S);
    notify_long_work(false); /* ends the startup work that lobby_wait() may have announced */
    gateway_open();
    ev_async_init(&process->gateway_stopped, gateway_stopped_cb);
    process->gateway_stopped.data = process;
    process->signals =
        (struct daemon_signals){.stop = stop_cb, .reopen = reopen_cb, .recheck = recheck_cb, .arg = process};
    daemon_signals_start(&process->signals, process->loop);
    ev_timer_init(&process->trim, trim_cb, TRIM_INTERVAL_S, TRIM_INTERVAL_S);
    ev_timer_start(process->loop, &process->trim);
    ev_timer_init(&process->watchdog, watchdog_cb, period_s, period_s);
    process->watchdog.data = process;
    if (period_s > 0)
        ev_timer_start(process->loop, &process->watchdog);
}

void process_stop(struct process *process)
{
    ev_timer_stop(process->loop, &process->watchdog);
    ev_timer_stop(process->loop, &process->trim);
    notify_send("STOPPING=1");
    deadline_begin_exit();
    gateway_stop();
    ev_async_stop(process->loop, &process->gateway_stopped);
}
