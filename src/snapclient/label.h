/* SPDX-License-Identifier: Apache-2.0 */
/** Resolves and deletes the labels of snapshots. Any snapshot process can do that for the whole grid. */
#ifndef SNAPCLIENT_LABEL_H
#define SNAPCLIENT_LABEL_H

#include "snapclient/exchange.h"
#include "storage/snapshot/labels.h"

struct label_request {
    const struct config *config;        /* borrowed */
    const struct exchange_proxy *proxy; /* borrowed; may be NULL */
    uint64_t timeout_ns;                /* for each node; 0 for no limit */
    const char *label;                  /* borrowed */
    bool deletes;
};

/** Sends the request to the first node that can handle it, and sets `file` to the snapshot that has or had the label.
 *  Blocks. Errors: NOT_FOUND; INVALID_ARGUMENT; PERMISSION_DENIED; otherwise that of a node. */
MUST_CHECK enum mcomp_status label_request_run(const struct label_request *request, char file[SNAPSHOT_NAME_BYTES],
                                               struct err *err);

#endif
