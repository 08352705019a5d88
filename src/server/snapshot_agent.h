/* SPDX-License-Identifier: Apache-2.0 */
/** The snapshot agent: a server thread that executes the snapshot process's commands from the segment's mailbox. It
 *  freezes and thaws writers and takes the cut, as core/snapshot/freeze.h decides. */
#ifndef SERVER_SNAPSHOT_AGENT_H
#define SERVER_SNAPSHOT_AGENT_H

#include "base/err.h"

struct snapshot_agent;
struct node;

/** Starts the thread. The node's segment, restore gate, wait list and feed (if any) must be ready. */
MUST_CHECK enum mcomp_status snapshot_agent_start(struct snapshot_agent **agent, const struct node *node,
                                                  struct err *err);

/** Thaws the segment if it is frozen, and stops the thread. Accepts NULL. */
void snapshot_agent_stop(struct snapshot_agent *agent);

#endif
