/* SPDX-License-Identifier: Apache-2.0 */
/** Finding out that the node's other process has taken over, where it has two.
 *
 *  A process that ends closes its connections, and the next attempt goes round the addresses of both. But a machine that is cut off or has lost its power
 *  says nothing. So while something is under way, somebody looks now and then how long ago the last answer came:
 *
 *      400 ms   StatusQuery on the connection: a slow request is no silence
 *      800 ms   the scout, a connection of its own, says Hello to the other process, every 100 ms
 *
 *  Only the process that serves the node takes that Hello. So when it does, the old connection counts as lost, and the scout's takes its place. If the silent
 *  one speaks again before, nothing has happened. The scout also goes ahead when a connection takes long to be made.
 *
 *  With one process for each node, none of this is ever called. */
#ifndef CLIENT_CONN_FAILOVER_PROBE_H
#define CLIENT_CONN_FAILOVER_PROBE_H

#include "client/conn/conn.h"

#define SCOUT_WAIT_NS UINT64_C(25000000) /* waits for answers alone are that short, so that somebody can look in between */

/** Something was sent: look after a while, if that is not planned yet. */
void failover_probe_guard(struct conn *conn);

/** Look, if it is time. Returns when to call this again. */
uint64_t failover_probe_look(struct conn *conn);

/** The scout has had its pause, or has found the node. Calls back. */
void failover_probe_turn(struct conn *probe);

#endif
