/* SPDX-License-Identifier: Apache-2.0 */
/** A thread that cleans up after clients: it resolves transactions that are prepared but undecided, and collects unused
 *  sessions. The logic is in core/txn/resolver.h and core/txn/collector.h. It queries the other participants over its
 *  own connections (txn_peers.h).
 *
 *  It scans the prepared transactions every 20 ms while there are any, and otherwise once a second. */
#ifndef SERVER_TXN_TXN_CLEANUP_H
#define SERVER_TXN_TXN_CLEANUP_H

#include <stdint.h>

#include "base/err.h"
#include "mcomp.pb-c.h"

struct node;
struct workers;
struct txn_cleanup;

/** Starts the thread. Call it before any transaction runs. `workers` apply its decisions. `thread_index` is its thread
 *  index for restore_gate_enter() and txn_sessions.h; it has no redo record. */
MUST_CHECK enum mcomp_status txn_cleanup_start(struct txn_cleanup **cleanup, const struct node *node,
                                               struct workers *workers, uint32_t thread_index, struct err *err);

/** Reports that a connection with sessions has closed. Thread-safe. */
void txn_cleanup_disconnect(struct txn_cleanup *cleanup, uint64_t conn);

/** Fills in `in_doubt` and `prepared_oldest_ms` from the last scan. Call it after txn_sessions_fill_status().
 *  Thread-safe. */
void txn_cleanup_fill_status(const struct txn_cleanup *cleanup, Mcomp__V1__StatusResult *result);

/** Stops the thread. Unresolved transactions stay in doubt. Accepts NULL. */
void txn_cleanup_stop(struct txn_cleanup *cleanup);
/** Frees the state after txn_cleanup_stop(). No thread may still be using it. Accepts NULL. */
void txn_cleanup_free(struct txn_cleanup *cleanup);

#endif
