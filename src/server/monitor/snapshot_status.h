/* SPDX-License-Identifier: Apache-2.0 */
/** What the node's snapshot process says of snapshots, for metrics. It is asked over a connection of its own, since it may end and come back at any time. */
#ifndef SERVER_MONITOR_SNAPSHOT_STATUS_H
#define SERVER_MONITOR_SNAPSHOT_STATUS_H

#include "config/config.h"
#include "snapshot.pb-c.h"

struct snapshots;

/** One thread at a time uses it. *snapshots is NULL, with OK, when the node has no snapshot_address. config is borrowed. Errors: RESOURCE_EXHAUSTED, those of
 *  pthread_create(3). */
MUST_CHECK enum mcomp_status snapshot_status_open(struct snapshots **snapshots, const struct config *config, uint32_t node, struct err *err);
/** NULL is allowed. */
void snapshot_status_close(struct snapshots *snapshots);

/** Ask, and wait for some seconds at most. *status: of the process now; NULL: it does not answer. *newest: the last that had the newest file; NULL: there was
 *  none. Both are borrowed until the next call. */
void snapshot_status_ask(struct snapshots *snapshots, const Mcomp__Snapshot__V1__RoundStatus **status, const Mcomp__Snapshot__V1__RoundStatus **newest);

#endif
