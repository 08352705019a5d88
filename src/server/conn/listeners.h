/* SPDX-License-Identifier: Apache-2.0 */
/** All that a memory server listens at: the node's address, a Unix socket for clients on this machine, the port for metrics. */
#ifndef SERVER_CONN_LISTENERS_H
#define SERVER_CONN_LISTENERS_H

#include "net/daemon/listener.h"
#include "server/monitor/metrics.h"

/** Owner: main() or failover_run(); main loop's thread only.
 *
 *  The Unix socket takes less processor time than TCP. Clients are told of it over TCP, in the answer to Hello. Its name is a random number, so nobody can have
 *  taken it before us; and as it stays taken until this process ends, who connects there while his TCP connection is up has reached this process. Who is kept
 *  from the port, as by a firewall, is kept from here, too: Hello has to say a key that is told with the name. */
struct listeners {
    struct listener listener;
    struct metrics *metrics;        /* NULL: none */
    int unix_fd;                    /* owned; -1: there is no Unix socket, and clients use TCP */
    uint64_t unix_socket, unix_key; /* as in HelloResult; 0: there is none */
};

/** Whoever has one of them is told before any memory is touched. On OK the caller calls listeners_close(). */
MUST_CHECK enum mcomp_status listeners_bind(struct listeners *ports, const struct config_endpoint *listen_at, uint32_t metrics_port, struct err *err);

/** Whether whoever reaches the node may do everything. Then the log warns. */
bool listeners_are_exposed(const struct listeners *ports, const struct config *config);

/** Safe twice. The Unix socket keeps its name. */
void listeners_close(struct listeners *ports);
/** Let go of that name: behind the last connection. */
void listeners_release(struct listeners *ports);

#endif
