/* SPDX-License-Identifier: Apache-2.0 */
/** Finds out which server process listens at an address, and where that process says a node is. Each query has a
 *  connection of its own and sends no Hello, so backups respond too. */
#ifndef CLIENT_CONN_IDENTIFY_H
#define CLIENT_CONN_IDENTIFY_H

#include "client/handle.h"
#include "config/addresses.h"
#include "mcomp.pb-c.h"

struct identify_query {
    const struct mcomp *grid;
    uint32_t node;       /* the node whose addresses are requested */
    int cancel_fd;       /* the query fails once this is readable; may be -1 */
    uint32_t timeout_ms; /* for each step; 0 for the handle's timeout for connecting */
};

struct identified_process {
    uint32_t node;
    enum config_process process;
    uint64_t segment_id;
    uint32_t addresses_hash;
    bool has_idle_tracking;
    struct config_endpoint own_address;
    struct config_node reported; /* addresses of the requested node; zero if the process does not know it */
};

struct identified_process identify_parse_status(const Mcomp__V1__StatusResult *status);

/** Returns false unless a process of the handle's grid responds. Blocks. */
MUST_CHECK bool identify_process(const struct identify_query *query, const struct config_endpoint *address,
                                 struct identified_process *result);

enum identify_match {
    IDENTIFY_UNKNOWN, /* nothing responds, or another node */
    IDENTIFY_SAME,
    IDENTIFY_OTHER_GRID, /* a process with the same node number and role, but other memory */
};

/** Compares the process that responded at `address` with the one at the address that was reported for it. Unless they
 *  are the same, the report is for another network. Blocks. */
enum identify_match identify_compare(const struct identify_query *query, const struct config_endpoint *address,
                                     const struct identified_process *process, const struct config_endpoint *reported);

/** Sets the error for a process whose own address leads to another grid. Returns FAILED_PRECONDITION. */
enum mcomp_status identify_report_other_grid(const char *address, const char *reported, struct mcomp_error *error);

#endif
