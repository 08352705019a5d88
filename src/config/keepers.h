/* SPDX-License-Identifier: Apache-2.0 */
/** Which machines keep snapshot files. A machine is the host in a server's address. */
#ifndef CONFIG_KEEPERS_H
#define CONFIG_KEEPERS_H

#include "config/config.h"

/** Returns true if `host` writes snapshots or accepts copies of them. These are the machines of node 0's processes, one
 *  of which is the leader, and the first three machines with home processes. If snapshot.copies is three
 *  or more, it is that many and a spare. Follows moved addresses, and ignores snapshot.shared. Thread-safe. */
bool config_keeps_snapshots(const struct config *config, const char *host);

/** Returns the node that takes the snapshots while node 0 cannot write them: the first whose home is neither of node
 * 0's machines. Returns 0 if there is none, or if all machines share the directory. Thread-safe. */
uint32_t config_snapshot_deputy(const struct config *config);

#endif
