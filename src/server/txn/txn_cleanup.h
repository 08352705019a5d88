/* SPDX-License-Identifier: Apache-2.0 */
/** The thread that brings to an end what clients have left behind: transactions that are prepared and not decided, and sessions that nobody uses.
 *  What is right is decided by core/txn/resolver.h and core/txn/collector.h; the other participants are asked over connections of its own (txn_peers.h).
 *
 *  It looks at all prepared transactions every 20 ms while there are any, else once a second. */
#ifndef SERVER_TXN_TXN_CLEANUP_H
#define SERVER_TXN_TXN_CLEANUP_H

#include <stdint.h>

#include "base/err.h"
#include "mcomp.pb-c.h"

struct node;
struct workers;
struct txn_cleanup;

/** Before anything acts on transactions. workers carry decisions out. actor: the thread's number for restore_gate_enter() and txn_sessions.h; it has no redo
 *  record. */
MUST_CHECK enum mcomp_status txn_cleanup_start(struct txn_cleanup **cleanup, const struct node *node, struct workers *workers, uint32_t actor, struct err *err);

/** A connection that had sessions is gone. Any thread. */
void txn_cleanup_lost(struct txn_cleanup *cleanup, uint64_t conn);

/** in_doubt and prepared_oldest_ms, as the thread found them at its last look; after txn_sessions_fill_status. Any thread. */
void txn_cleanup_fill_status(const struct txn_cleanup *cleanup, Mcomp__V1__StatusResult *result);

/** End the thread. What is in doubt stays so. NULL is allowed. */
void txn_cleanup_stop(struct txn_cleanup *cleanup);
/** After txn_cleanup_stop, when nobody can call anything of this any more. NULL is allowed. */
void txn_cleanup_free(struct txn_cleanup *cleanup);

#endif
