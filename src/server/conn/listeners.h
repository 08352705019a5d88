/* SPDX-License-Identifier: Apache-2.0 */
/** The sockets that a memory server listens on: the node's address, a Unix socket for local clients, and the metrics
 *  port. */
#ifndef SERVER_CONN_LISTENERS_H
#define SERVER_CONN_LISTENERS_H

#include "net/daemon/listener.h"
#include "server/monitor/metrics.h"

/** Owned by main() or failover_run(), and used only on the main thread.
 *
 *  The Unix socket costs less CPU time than TCP. Clients learn its name from the Hello response over TCP. The name is
 *  random, so no other process can have bound it first, and it stays bound until this process exits. A client that
 *  connects to it while its TCP connection is up has therefore reached this process. Hello on the Unix socket must
 *  present a key that was sent with the name, so a firewall on the TCP port protects this socket too. */
struct listeners {
    struct listener listener;
    struct metrics *metrics; /* NULL if disabled. */
    int unix_fd;             /* owned; -1 if there is no Unix socket, in which case clients use TCP */
    /* Like unix_fd, for the name padded with zero bytes, which is the only form that Node.js 20 can connect to. */
    int padded_unix_fd;
    uint64_t unix_socket, unix_key; /* Name and key as sent in HelloResult, or 0. */
};

/** Binds all sockets. Call it before touching memory, so that a port conflict is reported first. On success, the caller
 *  must call listeners_close(). */
MUST_CHECK enum mcomp_status listeners_bind(struct listeners *listeners, bool is_second,
                                            const struct config_endpoint *listen_at, uint32_t metrics_port,
                                            struct err *err);

/** Returns true if other machines can connect without TLS. */
bool listeners_are_exposed(const struct listeners *listeners);

/** Stops listening. The Unix socket stays bound. May be called twice. */
void listeners_close(struct listeners *listeners);
/** Releases the Unix socket's name. Call it after the last connection has closed. */
void listeners_release(struct listeners *listeners);

#endif
