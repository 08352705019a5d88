/* SPDX-License-Identifier: Apache-2.0 */
#include "server/process.h"

#include "base/log.h"
#include "net/daemon/notify.h"

#define PING_INTERVAL_S 5. /* Maximum ping interval, so that a server resumed after `docker pause` pings before it is declared hung. */

static void stop_cb(void *arg)
{
    struct process *running = arg;
    running->stop(running->arg);
}

static void reopen_cb(void *arg)
{
    struct process *running = arg;
    if (running->server && running->server->node.oplog)
        oplog_reopen(running->server->node.oplog);
    if (!rights_reload())
        return;
    if (running->server)
        server_renew_rights(running->server);
    metrics_renew_rights(running->metrics);
}

/** Pings the watchdog unless the server is stuck. This also proves that the main loop is running. */
static void watchdog_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    const struct process *running = watcher->data;
    char text[SERVER_STUCK_BYTES];
    if (running->server && server_is_stuck(running->server, text))
        log_line(LOG_ERROR, "main", "watchdog", "", "%s: the service manager will end this process", text);
    else
        notify_send("WATCHDOG=1");
}

void process_start(struct process *running)
{
    double half_s = notify_watchdog_s() / 2, period_s = half_s < PING_INTERVAL_S ? half_s : PING_INTERVAL_S;
    running->signals = (struct daemon_signals){.stop = stop_cb, .reopen = reopen_cb, .arg = running};
    daemon_signals_start(&running->signals, running->loop);
    ev_timer_init(&running->watchdog, watchdog_cb, period_s, period_s);
    running->watchdog.data = running;
    if (period_s > 0)
        ev_timer_start(running->loop, &running->watchdog);
}

void process_stop(struct process *running)
{
    ev_timer_stop(running->loop, &running->watchdog);
    notify_send("STOPPING=1");
}
