/* SPDX-License-Identifier: Apache-2.0 */
/** Queries the other process of a replicated node, whose machine may have the newest snapshot. Calls block, for about a
 *  second if it does not respond. */
#ifndef SERVER_RECOVERY_OTHER_PROCESS_H
#define SERVER_RECOVERY_OTHER_PROCESS_H

#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "mcomp_recover.h"
#include "server/recovery/local_snapshots.h"
#include "server/recovery/state_file.h"

/** Identifies the other process of node `self`. `second` is true if the caller is the second process, and false if it
 *  is the home process. */
struct other_process {
    const struct config *config; /* borrowed */
    uint32_t self;
    bool second;
};

static inline bool other_process_exists(const struct other_process *other)
{
    return other->config->copies > 1 && other->config->node[other->self].second_address.port != 0;
}

/** Returns true if both processes of each node have a journal. */
static inline bool other_process_has_journal(const struct config *config)
{
    return config->copies > 1 && config->journal.mode != CONFIG_JOURNAL_OFF;
}

/** Formats a description for messages, such as "the home process at HOST:PORT". */
void other_process_describe(const struct other_process *other, char *text, size_t bytes);

/** Queries the other process's snapshots, and informs it of the rollback `rollback`. Errors: see
 *  mcomp_node_recovery(). */
MUST_CHECK enum mcomp_status other_process_query(const struct other_process *other, const struct rollback *rollback,
                                                 struct mcomp_recovery *report, struct mcomp_error *error);

/** Has the other process run a recovery choice with its newest snapshot, and waits for the result. `pause` receives its
 *  progress text, sleeps briefly, and returns false to cancel. Errors include UNAVAILABLE if the recovery failed, with
 *  the reason in *error, and CANCELLED. */
MUST_CHECK enum mcomp_status other_process_restore(const struct other_process *other, enum mcomp_recover_choice choice,
                                                   uint64_t snapshot_id, bool (*pause)(void *arg, const char *progress),
                                                   void *arg, struct mcomp_error *error);

/** Has the other process note on its disk that its copy is to be served although it may lack acknowledged changes.
 *  Errors: FAILED_PRECONDITION if it has no usable copy, or its disk fails; those of a connection. */
MUST_CHECK enum mcomp_status other_process_accept_copy(const struct other_process *other, struct mcomp_error *error);

/** Combines this machine's newest snapshot with the one that the other process has reported. Returns true if the other
 *  process has the newer one. */
bool other_process_merge_snapshot(const struct mcomp_recovery *report, struct local_snapshot *snapshot);

#endif
