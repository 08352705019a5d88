/* SPDX-License-Identifier: Apache-2.0 */
/** The checks of `mcomp doctor` on the integrity and the cost of snapshots. */
#ifndef CLI_SNAPSHOT_SNAPSHOT_CHECK_H
#define CLI_SNAPSHOT_SNAPSHOT_CHECK_H

#include "cli/inspect/findings.h"
#include "snapshot.pb-c.h"

/** Reports a node's lack of space, and its damaged files or else its last verification. `status` must include the
 * newest file. Set `has_recovered` if the node has recently replaced lost memory. */
void snapshot_check_files(struct findings *findings, const Mcomp__Snapshot__V1__RoundStatus *status,
                          bool has_recovered);

/** Reports if the leader's periodic snapshots write too much or take too long, or if differentials are in trouble. */
void snapshot_check_schedule(struct findings *findings, const Mcomp__Snapshot__V1__RoundStatus *leader);

#endif
