/* SPDX-License-Identifier: Apache-2.0 */
/** Locks that free themselves: what src/core/locks decides, carried out on the node's memory and told to clients.
 *
 *  Requests for locks are executed on their I/O thread, in the order of arrival, under one mutex that is held for some hundred nanoseconds. One that has to
 *  wait is kept, and goes back to its I/O thread with the reply from whichever thread frees the lock. A worker does what is due at a certain time, and changes
 *  words that a snapshot, a transaction or another writer kept from being changed. */
#ifndef SERVER_REQUEST_LOCK_SERVICE_H
#define SERVER_REQUEST_LOCK_SERVICE_H

#include "server/conn/conn.h"

struct lock_service; /* opaque; any thread */

/** What the server finds in its memory. */
enum lock_memory {
    LOCK_MEMORY_KEPT,     /* what the last server left: clients claim their locks */
    LOCK_MEMORY_REPLACED, /* other bytes: clients of the last server learn that they have lost their locks */
    LOCK_MEMORY_NEW       /* there was no server before */
};

MUST_CHECK enum mcomp_status lock_service_start(struct lock_service **locks, const struct node *node, enum lock_memory memory, struct err *err);

/** The server stops: clients that wait are told, and holders keep their locks in memory. Before workers_stop(). NULL is allowed. */
void lock_service_stop(struct lock_service *locks);
/** After the end of all I/O threads. NULL is allowed. */
void lock_service_free(struct lock_service *locks);

/** The connection of owners ends: they have a moment to come back on another one. */
void lock_service_lost(struct conn *conn);

/** Whether the client needs an idle connection for its locks. */
enum owners_need lock_service_needs(const struct conn *conn);

/** The client's rights have changed: its waiting requests are to be sent again, and it loses the locks that it may no longer hold. */
void lock_service_renew_rights(struct conn *conn);

/** A restore has brought other bytes, and they are about to be served. No operation is running. */
void lock_service_restored(struct lock_service *locks, uint32_t writer);

struct owners_counts lock_service_count(struct lock_service *locks);

#endif
