/* SPDX-License-Identifier: Apache-2.0 */
/** Main loop of a process in a grid with copies = 2. It switches between serving the node and keeping a copy, as the
 *  council's table dictates. See docs/internals/replication.md. */
#ifndef SERVER_REPLICATION_FAILOVER_H
#define SERVER_REPLICATION_FAILOVER_H

#include "config/config.h"
#include "core/council/table.h"

struct failover_options {
    const struct config *config; /* borrowed, as are the other pointers */
    uint32_t node;
    enum council_side side;
    const struct config_endpoint *listen_at;
    const char *restore_path; /* Snapshot to restore in the home process, or NULL. */
    uint32_t metrics_port;    /* 0 disables metrics. */
};

/** Runs the process until a signal stops it. Returns an error if it cannot start or continue. */
MUST_CHECK enum mcomp_status failover_run(const struct failover_options *options, struct err *err);

#endif
