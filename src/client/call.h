/* SPDX-License-Identifier: Apache-2.0 */
/** Synchronous calls. Each borrows a queue from the pool, and runs it in the caller's thread until the operation
 *  completes. */
#ifndef CLIENT_CALL_H
#define CLIENT_CALL_H

#include "client/engine.h"

/** Runs one operation to completion. `value` may be NULL. */
enum mcomp_status call_sync(struct mcomp *grid, struct submission *submission, uint32_t timeout_ms, uint64_t *value,
                            struct mcomp_error *error);

/** Like call_sync(), but fails with CANCELLED soon after another thread sets *cancel. `cancel` may be NULL. */
MUST_CHECK enum mcomp_status call_sync_cancellable(struct mcomp *grid, struct submission *submission,
                                                   const _Atomic bool *cancel, uint32_t timeout_ms,
                                                   struct mcomp_error *error);

/** Runs several operations at once, and waits for all of them. Returns the first error, if any. */
MUST_CHECK enum mcomp_status call_sync_all(struct mcomp *grid, struct submission *submissions, size_t count,
                                           uint32_t timeout_ms, struct mcomp_error *error);

/** Sends a query to one node and waits for the response, which is passed to `take`. `message` is the protobuf message
 *  for `kind`. */
MUST_CHECK enum mcomp_status call_node(struct mcomp *grid, enum wire_op kind, uint32_t node, void *message,
                                       query_taker *take, void *arg, uint32_t timeout_ms, struct mcomp_error *error);

/* ---- node_status.c ---- */

/** Requests a node's status, and checks that the expected node answered. `take` may be NULL. */
MUST_CHECK enum mcomp_status node_status_query(struct mcomp *grid, uint32_t node, query_taker *take, void *arg,
                                               uint32_t timeout_ms, struct mcomp_error *error);

/** Converts a restore state from the wire. An unknown state is treated as one in which the node serves no requests. */
enum mcomp_restore_state restore_state_from_wire(Mcomp__V1__RestoreState state);

#endif
