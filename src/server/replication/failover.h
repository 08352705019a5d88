/* SPDX-License-Identifier: Apache-2.0 */
/** One of the two processes of a node with copies = 2: it serves the node, or keeps a copy of its bytes, as the row of the council's table says, again and
 *  again. docs/replication.md */
#ifndef SERVER_REPLICATION_FAILOVER_H
#define SERVER_REPLICATION_FAILOVER_H

#include "config/config.h"
#include "core/council/table.h"

struct failover_options {
    const struct config *config; /* borrowed, like what follows */
    uint32_t node;
    enum council_side side;
    const struct config_endpoint *listen_at;
    const char *restore_path; /* of the home process; NULL: none */
    uint32_t metrics_port;    /* 0: none */
};

/** Until a signal ends it. Not OK: it could not begin, or not go on. */
MUST_CHECK enum mcomp_status failover_run(const struct failover_options *options, struct err *err);

#endif
