/* SPDX-License-Identifier: Apache-2.0 */
/** Queries the node's snapshot process for its status, for metrics. It uses a separate connection, since that process
 *  may restart at any time. */
#ifndef SERVER_MONITOR_SNAPSHOT_STATUS_H
#define SERVER_MONITOR_SNAPSHOT_STATUS_H

#include "config/config.h"
#include "net/link/lookup.h"
#include "snapshot.pb-c.h"

struct snapshot_status_client;

/** Creates the client, which is not thread-safe and borrows `config`. Succeeds with *client set to NULL if the node has
 *  no such snapshot process. Errors: RESOURCE_EXHAUSTED, those of pthread_create(3). */
MUST_CHECK enum mcomp_status snapshot_status_open(struct snapshot_status_client **client, const struct config *config,
                                                  uint32_t node, enum lookup_of process, struct err *err);
/** Closes the connection and frees the client. Accepts NULL. */
void snapshot_status_close(struct snapshot_status_client *client);

/** Queries the snapshot process, blocking for a few seconds at most. *status is its current status, or NULL if it does
 *  not respond. *newest is the last status received for its newest file, or NULL. Both are valid until the next
 *  call. Returns true if the process responded, if only to say that it does not act for the node. */
bool snapshot_status_query(struct snapshot_status_client *client, const Mcomp__Snapshot__V1__RoundStatus **status,
                           const Mcomp__Snapshot__V1__RoundStatus **newest);

#endif
