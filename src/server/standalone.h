/* SPDX-License-Identifier: Apache-2.0 */
/** Main loop of a process in a grid with copies = 1. It serves the node until it is stopped. If the node lost its
 *  memory, it restarts the server once it learns how far to replay its journal (common_mark.h). */
#ifndef SERVER_STANDALONE_H
#define SERVER_STANDALONE_H

#include "config/config.h"

struct standalone_options {
    const struct config *config; /* borrowed, as are the other pointers */
    uint32_t node;
    const struct config_endpoint *listen_at;
    const char *restore_path; /* Snapshot to restore, or NULL. */
    uint32_t metrics_port;    /* 0 disables metrics. */
};

/** Runs the process until a signal stops it. Returns an error if it cannot start or continue. */
MUST_CHECK enum mcomp_status standalone_run(const struct standalone_options *options, struct err *err);

#endif
