/* SPDX-License-Identifier: Apache-2.0 */
/** Process-level duties of a memory server: handling signals, notifying the service manager, and trimming the heap. */
#ifndef SERVER_PROCESS_H
#define SERVER_PROCESS_H

#include <ev.h>

#include "net/daemon/daemon.h"
#include "server/monitor/metrics.h"
#include "server/server.h"

/** Owned by main() or failover_run(), and used only on the main thread. */
struct process {
    struct server *server;            /* borrowed; NULL while the process is not serving its node */
    struct metrics *metrics;          /* borrowed; NULL if disabled */
    struct ev_loop *loop;             /* borrowed; the default loop */
    void (*stop)(void *arg);          /* Called for each termination signal, once the gateway has stopped. */
    void (*announce_stop)(void *arg); /* Called at once on the first one. May be NULL. */
    void *arg;
    struct daemon_signals signals;
    ev_timer watchdog, trim;
    ev_async gateway_stopped; /* Active while the gateway shuts down. */
    bool is_stopping;
};

/** Opens the gateway, and starts handling signals and sending watchdog pings. Set the fields before `signals` first. */
void process_start(struct process *process);
/** Stops the gateway and the watchdog, and tells the service manager that the process is stopping. */
void process_stop(struct process *process);

/** Limits malloc() to one arena per CPU. glibc would use eight, and malloc_trim() leaves the free megabytes at the end
 *  of each. Lets each arena keep enough free memory for several long messages, which would otherwise cause page
 *  faults. Call this before any thread starts. */
void process_tune_malloc(void);

#endif
