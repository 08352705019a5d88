/* SPDX-License-Identifier: Apache-2.0 */
/** What the lock methods share: finding a lock, and sending requests to its node. */
#ifndef SERVER_GATEWAY_METHODS_LOCKS_LOCK_CALL_H
#define SERVER_GATEWAY_METHODS_LOCKS_LOCK_CALL_H

#include "base/name.h"
#include "client/engine.h"
#include "server/gateway/methods/locks/lock_token.h"

#define LOCK_TICKET 1u /* the only ticket of each owner */

/** Finds the address for a lock request. At first this is the one that makes the directory's node resolve `text`.
 *
 *  Addresses are never cached. After a region was dropped or the grid restored, a stale one would give the lock a
 *  second holder, and overwrite other data. */
struct lock_lookup {
    struct rpc *rpc;
    ProtobufCBinaryData name;
    bool may_wait; /* the call will wait at the lock's node */
    void (*found)(void *arg);
    void *arg;
    uint64_t started_ns, address;   /* set by the lookup */
    char text[NAME_LENGTH_MAX + 1]; /* the stored spelling of `name`; set by the lookup */
    enum mcomp_status status;
    struct mcomp_error error;
};

/** Calls found(arg), or fails the call as not applied. The call must have nothing else in flight. */
void lock_look_up(struct lock_lookup *lookup);

/** Returns true if the node is to resolve the name, so that its result has the lock's address. */
bool lock_is_by_name(const struct lock_lookup *lookup);

/** If a request's status means that the node does not serve the lock by name, finds or creates its region, continues as
 *  lock_look_up() does, and returns true. */
bool lock_fall_back(struct lock_lookup *lookup, enum mcomp_status status);

/** Sends a query to the node that has this address, and resends it after lost connections. `done` is called exactly
 *  once with query->arg, and before this returns if the query cannot be submitted. */
void lock_send(struct rpc *rpc, uint64_t address, enum wire_op kind, struct query *query, uint32_t timeout_ms,
               mcomp_callback done);

/** Returns the outcome of a query that has failed with this status. */
enum mcomp_outcome lock_outcome(const struct query *query, enum mcomp_status status);

/** Returns a Take for the token's owner, which refers to the token. It claims the lock if token->value is set. */
Mcomp__V1__Take lock_take_message(struct lock_token *token);

/** Returns a Release for the token's owner, which refers to the token. It has no effect on a restarted node until the
 *  lock has been claimed. */
Mcomp__V1__Release lock_release_message(struct lock_token *token);

/** A lease in the terms of the API. */
struct lock_lease {
    int32_t valid_ms, renew_after_ms;
};

/** Describes the lease of a call that arrived at `started_ns`. The node last renewed the lease with a request that was
 *  sent at `renewed_ns`. */
struct lock_lease lock_describe_lease(uint32_t lease_ms, uint64_t started_ns, uint64_t renewed_ns);

#endif
