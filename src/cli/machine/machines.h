/* SPDX-License-Identifier: Apache-2.0 */
/** Groups the server processes of a grid into machines. A machine is a host as mcomp.cfg spells it: no name is
 *  resolved, and 127.0.0.2 is another machine than 127.0.0.3. */
#ifndef CLI_MACHINE_MACHINES_H
#define CLI_MACHINE_MACHINES_H

#include "config/config.h"

#define MACHINES_MAX (2 * GRID_NODES_MAX)
#define NO_MACHINE UINT32_MAX

/** Machines in the order of their first home process, followed by those that have only second processes. */
struct machines {
    uint32_t count, nodes;
    char host[MACHINES_MAX][CONFIG_HOST_BYTES];
    uint32_t of[GRID_NODES_MAX][2]; /* By node: the machine of its home and of its second process, or NO_MACHINE. */
};

/** Groups the processes of all listed nodes, whether or not they have joined. */
void machines_from_config(struct machines *machines, const struct config *config);

/** Groups the processes of `nodes` nodes. `hosts` has two elements for each; the second is empty with one copy. */
void machines_from_hosts(struct machines *machines, const char *const *hosts, uint32_t nodes);

/** Returns the index of the machine with this host, or NO_MACHINE. */
uint32_t machines_find(const struct machines *machines, const char *host);

#endif
