/* SPDX-License-Identifier: Apache-2.0 */
/** Lock tokens: what a caller needs to renew, release or check a lock at any gateway. */
#ifndef SERVER_GATEWAY_METHODS_LOCK_TOKEN_H
#define SERVER_GATEWAY_METHODS_LOCK_TOKEN_H

#include "mcomp_txn.h"
#include "server/gateway/rpc.h"

/** Implements CheckLock: adds exactly one comparison to `txn`, which fails with MCOMP_TXN_COMPARE_FAILED if the lock is lost. Looks nothing up, and never
 *  blocks. The compared bytes belong to `rpc`. Errors: INVALID_ARGUMENT for a malformed token, RESOURCE_EXHAUSTED, and those of mcomp_txn_compare(). */
MUST_CHECK enum mcomp_status lock_token_add_check(struct rpc *rpc, struct mcomp_txn *txn, ProtobufCBinaryData token, struct mcomp_error *error);

#endif
