/* SPDX-License-Identifier: Apache-2.0 */
/** Replaces damaged and missing copies of labeled snapshots in this process's directory.
 *
 *  The process pulls the file from the others with List and PullFile, which standbys and older versions serve too. A
 *  damaged file stays until its complete replacement is renamed over it. */
#ifndef SNAPD_LABELS_REPAIR_H
#define SNAPD_LABELS_REPAIR_H

#include "snapclient/exchange.h"
#include "snapd/snapd.h"
#include "storage/snapshot/labels.h"

/** The state between runs. Set the pointers, which are borrowed, and zero the rest. */
struct repair {
    struct snapd *snapd;
    const struct exchange_proxy *proxy;
    uint32_t deferrals; /* consecutive runs that have left a missing copy to another process */
    bool has_failed;    /* a copy failed in the last run, and that was logged */
};

/** Checks the files of these labels, and copies those that need it. Blocks until that is done, or the proxy is
 *  cancelled. Returns the nanoseconds that were spent on failed copies. */
uint64_t repair_run(struct repair *repair, const struct label_table *labels);

#endif
