/* SPDX-License-Identifier: Apache-2.0 */
/** Finds out which server process listens at an address, and where that process says a node is. Each query has a
 *  connection of its own and sends no Hello, so backups respond too. */
#ifndef CLIENT_CONN_IDENTIFY_H
#define CLIENT_CONN_IDENTIFY_H

#include "client/handle.h"
#include "config/addresses.h"

struct identify_query {
    const struct mcomp *grid;
    uint32_t node; /* the node whose addresses are requested */
    int cancel_fd; /* the query fails once this is readable; may be -1 */
};

struct identified_process {
    uint32_t node;
    enum config_process process;
    uint64_t segment_id;
    /* The rest is zero for servers before 0.5. */
    uint32_t addresses_hash;
    struct config_endpoint own_address;
    struct config_node reported; /* addresses of the requested node; zero if the process does not know it */
};

/** Returns false unless a process of the handle's grid responds. Blocks. */
MUST_CHECK bool identify_process(const struct identify_query *query, const struct config_endpoint *address,
                                 struct identified_process *result);

/** Returns true if the process that responded at `address` is also reachable at the address that it reports for itself.
 *  Otherwise its reports are for another network, and here they may even lead to another grid. Blocks. */
bool identify_is_direct(const struct identify_query *query, const struct config_endpoint *address,
                        const struct identified_process *process);

#endif
