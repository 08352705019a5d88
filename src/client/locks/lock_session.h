/* SPDX-License-Identifier: Apache-2.0 */
/** The locks of a queue: an owner in the sense of docs/protocol.md, on the queue's own connections.
 *
 *      taken     by an operation of the caller (operations.c); all else by operations without one
 *      kept      an alarm, which is an operation without pieces, comes due when a lease must be renewed, and when a connection was lost: then all that
 *                is held at that node is claimed again
 *      released  until the node has answered, whatever happens to the connection
 *
 *  Belongs to the one thread that uses the queue; what others may look at is atomic. */
#ifndef CLIENT_LOCKS_LOCK_SESSION_H
#define CLIENT_LOCKS_LOCK_SESSION_H

#include "client/engine.h"
#include "mcomp_lock.h"

/** Release a lock, or wait for it no more. */
void lock_session_release(struct mcomp_lock *lock);

/** Give all back, as far as the sockets take it at once, and free all locks. The queue closes. */
void lock_session_close(struct mcomp_queue *queue);

/** Of a handle: lock.c. Give all back, and end its thread. No call may be running. NULL is allowed. */
void locker_close(struct locker *locker);

/** Whether it has locks, or waits for an answer about one. */
bool lock_session_is_busy(const struct mcomp_queue *queue);

/** Whether it claims locks on a new connection: they are lost if that takes more than a second. */
bool lock_session_claims(const struct mcomp_queue *queue);

/** The next one in a list of locks that are to be released, for lock.c. */
struct mcomp_lock **lock_session_next(struct mcomp_lock *lock);

struct mcomp_queue *lock_session_queue(const struct mcomp_lock *lock);

#endif
