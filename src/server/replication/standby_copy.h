/* SPDX-License-Identifier: Apache-2.0 */
/** The copy of a process that is not in sync, as a source for a node whose primary has lost its disk. That copy may
 *  lack acknowledged changes, so only an operator can choose it. Used only on the main loop. */
#ifndef SERVER_REPLICATION_STANDBY_COPY_H
#define SERVER_REPLICATION_STANDBY_COPY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

struct backup;

/** All zero without a journal. */
struct standby_copy {
    bool may_exist;          /* False only if the process is sure that it has no copy. */
    bool is_usable;          /* The process could take over with it. */
    uint64_t last_change_ns; /* Wall-clock time, or 0 if unknown. */
};

struct standby_copy standby_copy_describe(const struct backup *backup);

/** Stores in the journal that the copy is stale, so that it gets a new identity when it is served. Does not block.
 *  Errors: ABORTED while the disk is still writing that, so repeat the call; FAILED_PRECONDITION if the copy is not
 *  usable. */
MUST_CHECK enum mcomp_status standby_copy_accept(struct backup *backup, struct err *err);

/** Writes why the node waits for its unreachable primary, and what the operator can do. The journal must be open. */
void standby_copy_explain_wait(const struct backup *backup, char *text, size_t bytes);

#endif
