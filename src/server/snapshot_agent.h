/* SPDX-License-Identifier: Apache-2.0 */
/** The server's agent for snapshots: a thread that answers the node's snapshot process through the segment's mailbox, closes and opens the gate for
 *  writers, and cuts. What it does when is decided by core/snapshot/freeze.h. */
#ifndef SERVER_SNAPSHOT_AGENT_H
#define SERVER_SNAPSHOT_AGENT_H

#include "base/err.h"

struct snapshot_agent;
struct node;

/** Start the thread. The node has its segment, its gate for restores and, if there is one, its feed; requests may wait. */
MUST_CHECK enum mcomp_status snapshot_agent_start(struct snapshot_agent **agent, const struct node *node, struct err *err);

/** Open the gate if it is closed, and end the thread. NULL is allowed. */
void snapshot_agent_stop(struct snapshot_agent *agent);

#endif
