/* SPDX-License-Identifier: Apache-2.0 */
/** What a memory server does besides serving: it takes signals, and tells the service manager that it lives. */
#ifndef SERVER_PROCESS_H
#define SERVER_PROCESS_H

#include <ev.h>

#include "net/daemon/daemon.h"
#include "server/monitor/metrics.h"
#include "server/server.h"

/** Owner: main() or failover_run(); main loop's thread only. */
struct process {
    struct server *server;   /* borrowed; NULL: the process does not serve its node now */
    struct metrics *metrics; /* borrowed; NULL: none */
    struct ev_loop *loop;    /* borrowed; the default one */
    void (*stop)(void *arg); /* the process is asked to end */
    void *arg;
    struct daemon_signals signals;
    ev_timer watchdog;
};

/** Take signals from now on; all before `signals` is set. */
void process_begin(struct process *running);
/** The service manager learns that the process is ending. */
void process_end(struct process *running);

#endif
