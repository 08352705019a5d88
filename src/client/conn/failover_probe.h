/* SPDX-License-Identifier: Apache-2.0 */
/** Detects that a node's other process has taken over, in grids with two processes per node.
 *
 *  A process that exits closes its connections, and the next attempt tries both addresses. But a machine that is
 *  partitioned or has lost power sends nothing. So while requests are in flight, the client periodically checks the
 *  time since the last response:
 *
 *      400 ms   send a StatusQuery on the connection, to tell a slow request from a dead peer
 *      800 ms   open a probe connection to the other process and send Hello, every 100 ms
 *
 *  Only the process that serves the node accepts Hello. Once the probe succeeds, the old connection is treated as lost
 *  and the probe replaces it. If the old process responds first, nothing changes. A probe is also started when
 *  connecting takes 100 ms, unless the process has advanced any TLS handshake in the last 400 ms.
 *
 *  With TLS, a connection and its probe need only one handshake per process; see struct parked_socket. After a
 *  shutdown notice, all clients reconnect at once, and the other process is about to serve. So that one is tried first,
 *  and once it has accepted the connection, the probe waits for up to four connect timeouts.
 *
 *  None of this is called if each node has one process. */
#ifndef CLIENT_CONN_FAILOVER_PROBE_H
#define CLIENT_CONN_FAILOVER_PROBE_H

#include "client/conn/conn.h"

#define HEAD_START_NS UINT64_C(100000000) /* time that connecting may take before the other process is probed */
#define PROBE_WAIT_NS UINT64_C(25000000)  /* longest blocking receive, so that the periodic check still runs */

/** Call after sending: schedules the check for an unresponsive peer, unless it is already scheduled. */
void failover_probe_arm(struct conn *conn);

/** Runs the check if it is due. Returns the time of the next check. */
uint64_t failover_probe_check(struct conn *conn);

/** Advances the probe connection after its retry delay, or completes the failover once it is ready. May run user
 *  callbacks. */
void failover_probe_advance(struct conn *probe);

#endif
