/* SPDX-License-Identifier: Apache-2.0 */
/** The process of a node with copies = 1: it serves the node until it is asked to end. If the node lost its memory, and is told up to where its journal counts
 *  (common_mark.h), the process starts the server anew. */
#ifndef SERVER_STANDALONE_H
#define SERVER_STANDALONE_H

#include "config/config.h"

struct standalone_options {
    const struct config *config; /* borrowed, like what follows */
    uint32_t node;
    const struct config_endpoint *listen_at;
    const char *restore_path; /* NULL: none */
    uint32_t metrics_port;    /* 0: none */
};

/** Until a signal ends it. Not OK: it could not begin, or not go on. */
MUST_CHECK enum mcomp_status standalone_run(const struct standalone_options *options, struct err *err);

#endif
