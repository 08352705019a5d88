/* SPDX-License-Identifier: Apache-2.0 */
/** Ties together a server process's handling of lost memory: the state file, and the recovery thread that finds and
 *  restores snapshots. Both primaries and backups use it. */
#ifndef SERVER_RECOVERY_LOST_MEMORY_H
#define SERVER_RECOVERY_LOST_MEMORY_H

#include "mcomp.pb-c.h"
#include "server/journal/common_mark.h"
#include "server/recovery/node_state.h"
#include "server/recovery/recovery.h"

/** Per-process recovery state, owned by main() or failover_run(). */
struct lost_memory {
    const struct config *config; /* borrowed */
    uint32_t node;
    struct persistent_state state;
    struct journal_recovery journal;
    struct recovery *recovery; /* owned */
    /* per node: it has reported that it has no snapshot from before this node's empty start (first_start.h) */
    _Atomic bool has_confirmed_start[GRID_NODES_MAX];
    /* with two copies: gives the lost node to its other process; called on the recovery thread */
    void (*hand_over)(void *arg);
    void *hand_over_arg;
    /* when this process recovered the node's lost data, in ns since 1970; 0 if it has not */
    _Atomic uint64_t recovered_ns;
    /* time of the mark that the data was recovered to; 0 if it came from a snapshot */
    _Atomic uint64_t recovered_mark_ns;
};

/** Reads the state file and starts the recovery thread. `config` and `listen_at` are borrowed. Errors: see
 *  recovery_start(). */
MUST_CHECK enum mcomp_status lost_memory_open(struct lost_memory *lost, const struct config *config, uint32_t node,
                                              bool second, const struct config_endpoint *listen_at, struct err *err);
/** Stops the recovery thread. Call it before stopping the server that the thread connects to. Recover requests can
 *  still be handled afterwards. */
void lost_memory_stop(struct lost_memory *lost);
/** Frees the recovery state. Call lost_memory_stop() first. */
void lost_memory_close(struct lost_memory *lost);

/** Backing storage for the strings and marks of a RecoverResult. */
struct recover_buffers {
    struct recovery_status status;
    struct recovery_source source;
    char state_problem[ERR_TEXT_BYTES], saved_problem[ERR_TEXT_BYTES];
    Mcomp__V1__JournalMark marks[JOURNAL_LISTED_MARKS], *mark[JOURNAL_LISTED_MARKS];
};

/** Handles a Recover request, filling all fields that do not require serving the node. Blocks like
 *  recovery_find_snapshot(). Errors: see recovery_submit(). */
MUST_CHECK enum mcomp_status lost_memory_handle_recover(struct lost_memory *lost, const Mcomp__V1__Recover *request,
                                                        Mcomp__V1__RecoverResult *result,
                                                        struct recover_buffers *buffers, struct err *err);

#endif
