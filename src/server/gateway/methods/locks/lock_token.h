/* SPDX-License-Identifier: Apache-2.0 */
/** Lock tokens: what a caller needs to renew, release or check a lock at any gateway.
 *
 *  A token has the lock's address rather than its name. A lock never moves, and a renewal must not depend on the node
 *  that stores the names. */
#ifndef SERVER_GATEWAY_METHODS_LOCKS_LOCK_TOKEN_H
#define SERVER_GATEWAY_METHODS_LOCKS_LOCK_TOKEN_H

#include "core/locks/lockmgr.h"
#include "mcomp_txn.h"
#include "server/gateway/methods/ranges.h"
#include "server/gateway/token.h"

/** One grant of a lock. Each has a detached owner of its own. */
struct lock_token {
    uint64_t address;
    uint8_t owner[LOCKMGR_ID_BYTES];
    uint64_t value, memory;                  /* from the TakeResult */
    char holder[LOCKMGR_NAME_BYTES_MAX + 1]; /* a restarted node learns it from the next renewal */
};

static inline bool lock_token_is_shared(const struct lock_token *token)
{
    return (token->value & LOCKMGR_EXCLUSIVE) != LOCKMGR_EXCLUSIVE;
}

/** Writes the token to `text`, and returns it as the value of a string field. */
ProtobufCBinaryData lock_token_format(const struct lock_token *token, char text[TOKEN_TEXT_BYTES]);

/** Parses the field `lock_token` of a request. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status lock_token_parse(struct lock_token *token, ProtobufCBinaryData text,
                                              struct mcomp_error *error);

/** Returns the range of the lock's word. Resolve it before using the token: the lock may be on an added node that the
 *  caller's handle does not know yet. */
static inline struct range lock_token_range(const struct lock_token *token)
{
    return (struct range){.base = RANGE_BASE_ADDRESS, .base_address = token->address, .length = sizeof token->value};
}

/** Implements CheckLock: adds exactly one comparison to `txn`, which fails with MCOMP_TXN_COMPARE_FAILED if the lock is
 *  lost. Looks nothing up, and never blocks. The compared bytes belong to `rpc`. Errors: INVALID_ARGUMENT for a
 *  malformed token, RESOURCE_EXHAUSTED, and those of mcomp_txn_compare(). */
MUST_CHECK enum mcomp_status lock_token_add_check(struct rpc *rpc, struct mcomp_txn *txn, ProtobufCBinaryData token,
                                                  struct mcomp_error *error);

#endif
