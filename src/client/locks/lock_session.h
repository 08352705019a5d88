/* SPDX-License-Identifier: Apache-2.0 */
/** The locks of one queue. A session is an "owner" in the sense of docs/reference/protocol.md, and uses the queue's own
 *  connections.
 *
 *      take      an operation submitted by the caller (operations.c); everything else runs as background requests
 *      renew     an alarm (an operation without pieces) fires when a lease is due for renewal; after a lost connection,
 *                it reclaims all locks held on that node
 *      release   is retried across reconnects until the node confirms it
 *
 *  A session belongs to the queue's thread. The fields that other threads read are atomic. */
#ifndef CLIENT_LOCKS_LOCK_SESSION_H
#define CLIENT_LOCKS_LOCK_SESSION_H

#include "client/engine.h"
#include "mcomp_lock.h"

struct lock_holders;

/** The blocking form of lock_queue_take(). Defined in lock.c, like the next function. */
MUST_CHECK enum mcomp_status lock_take(struct mcomp *grid, const char *place, uint64_t address,
                                       const struct mcomp_lock_options *options, struct mcomp_lock **lock,
                                       uint32_t timeout_ms, struct mcomp_error *error);

/** Sends a Holders request whose lock is already set, and waits for the result. */
MUST_CHECK enum mcomp_status lock_query_holders(struct mcomp *grid, Mcomp__V1__Holders *request, uint64_t seen,
                                                uint32_t wait_ms, struct lock_holders *holders,
                                                struct mcomp_error *error);

/** Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status lock_check_options(const struct mcomp_lock_options *options, struct mcomp_error *error);

/** Releases a lock, or cancels the wait for it. */
void lock_session_release(struct mcomp_lock *lock);

/** Releases all locks, best effort and without blocking, and frees them. Called when the queue closes. */
void lock_session_close(struct mcomp_queue *queue);

/** Releases a handle's locks and stops its background thread (lock.c). No call may be in progress. Accepts NULL. */
void lock_dispatcher_close(struct lock_dispatcher *locker);

/** Returns true if the queue holds locks, or has lock requests in flight. */
bool lock_session_is_busy(const struct mcomp_queue *queue);

/** Returns true while locks are being reclaimed on a new connection. They are lost if this takes more than a second. */
bool lock_session_is_reclaiming(const struct mcomp_queue *queue);

/** Returns the link field that lock.c uses for its list of locks to release. */
struct mcomp_lock **lock_release_link(struct mcomp_lock *lock);

struct mcomp_queue *lock_session_queue(const struct mcomp_lock *lock);

#endif
