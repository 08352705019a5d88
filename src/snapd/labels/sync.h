/* SPDX-License-Identifier: Apache-2.0 */
/** Both sides of SyncLabels, which exchanges label tables among all snapshot processes.
 *
 *  A node is *covered* if the process that acts for it has responded, or all of its processes have. A change succeeds
 *  only if every node is covered, so a later read that covers any node sees it. */
#ifndef SNAPD_LABELS_SYNC_H
#define SNAPD_LABELS_SYNC_H

#include "snapclient/exchange.h"
#include "snapd/snapd.h"
#include "storage/snapshot/labels.h"

/** One exchange with all processes, including this one. The caller sets the first fields, and zeroes the others. */
struct label_sync {
    const struct label *change; /* borrowed; a record for all to store, or NULL */
    bool sets_hold;             /* this and hold_round are as in SyncLabels */
    uint32_t hold_round;
    uint64_t retry_ns;  /* timeout of a second attempt for nodes that are slow to respond; 0 for none */
    const char *lookup; /* borrowed; a key, or NULL. If this process has that label, one covered node is enough */

    struct label_table table; /* the merge of all tables; the caller frees it */
    bool is_any_covered;
    bool is_complete;   /* every node is covered */
    bool is_settled;    /* every process has responded, and has `table` */
    struct err failure; /* why the exchange is not complete */
};

/** Runs the exchange, and merges its result into this process's store. Blocks. */
void label_sync_run(struct label_sync *sync, struct snapd *snapd, const struct exchange_proxy *proxy);

/** Handles a SyncLabels request, and sets the task's reply. Blocks on the disk. */
void label_sync_answer(struct snapd *snapd, struct task *task);

#endif
