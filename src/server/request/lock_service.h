/* SPDX-License-Identifier: Apache-2.0 */
/** The lock service: applies the decisions of src/core/locks to the node's memory and replies to clients.
 *
 *  Lock requests run on their I/O thread, in arrival order, under one mutex that is held for a few hundred nanoseconds.
 *  A request that must wait is retained, and whichever thread frees the lock hands it back with its reply. A worker
 *  runs the timers, and retries updates of lock words that a snapshot, a transaction or another writer has blocked. */
#ifndef SERVER_REQUEST_LOCK_SERVICE_H
#define SERVER_REQUEST_LOCK_SERVICE_H

#include "server/conn/conn.h"

struct lock_service; /* opaque; thread-safe */

/** State of the memory when the server starts. */
enum lock_memory {
    LOCK_MEMORY_KEPT,     /* Left by the previous server. Clients reclaim their locks. */
    LOCK_MEMORY_REPLACED, /* Replaced since the previous server. Its clients have lost their locks. */
    LOCK_MEMORY_NEW       /* There was no previous server. */
};

MUST_CHECK enum mcomp_status lock_service_start(struct lock_service **locks, const struct node *node,
                                                enum lock_memory memory, struct err *err);

/** Fails the waiting requests at shutdown. Held locks stay held in memory. Call it before workers_stop(). Accepts
 *  NULL. */
void lock_service_stop(struct lock_service *locks);
/** Frees the service after all I/O threads have exited. Accepts NULL. */
void lock_service_free(struct lock_service *locks);

/** Handles a closing connection. Its lock owners have a short time to reconnect. */
void lock_service_disconnect(struct conn *conn);

/** Returns whether an idle connection must stay open, or be closed, for the sake of its client's locks. */
enum lockmgr_conn_need lock_service_conn_need(const struct conn *conn);

/** Ends all locks in [from, to), whose region no longer exists. Holders lose them, and waiters look the name up again.
 *  Thread-safe. */
void lock_service_revoke_range(struct lock_service *locks, uint64_t from, uint64_t to);

/** The client's rights have changed: its waiting requests are to be sent again, and it loses the locks that it may no
 *  longer hold. */
void lock_service_renew_rights(struct conn *conn);

/** Revokes all locks after a restore, before the new memory is served. No operation may be running. */
void lock_service_revoke_all(struct lock_service *locks, uint32_t writer);

/** Returns the service's lock table, or NULL unless the node holds the region directory. */
struct lock_cells *lock_service_get_cells(const struct lock_service *locks);

struct lockmgr_counts lock_service_get_counts(struct lock_service *locks);

#endif
