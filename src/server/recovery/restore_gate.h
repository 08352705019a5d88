/* SPDX-License-Identifier: Apache-2.0 */
/** Controls access to the segment while a snapshot is restored into a running node.
 *
 *  While the gate is closed, data requests are refused. It is closed from RestoreBegin until RestoreEnd allows serving,
 *  and whenever the segment records an unfinished restore. The restore session lives only in this process, so a node is
 *  complete only if one process stored every page. The partial or complete state is stored in the segment, starting
 *  before the first byte changes.
 *
 *  A session that has changed nothing ends with the last connection that claimed it. A client that is refused by
 *  another node therefore leaves no trace. */
#ifndef SERVER_RECOVERY_RESTORE_GATE_H
#define SERVER_RECOVERY_RESTORE_GATE_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/queue.h>

#include "base/err.h"
#include "mcomp.pb-c.h"
#include "server/names/page_epochs.h"
#include "storage/segment/segment.h"

#define RESTORE_ZEROS_MAX (16u << 20) /* zero bytes per RestoreData; bounds the time it occupies a thread */

struct restore_gate; /* opaque; thread-safe */

/** Creates the gate. `writers` is the number of threads that execute requests. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status restore_gate_open(struct restore_gate **gate, struct segment *segment, uint32_t writers,
                                               struct err *err);
/** Frees the gate. No other call may be in progress. Accepts NULL. */
void restore_gate_close(struct restore_gate *gate);

/* ---- data requests ---- */

/** Admits a data request on the writer's thread, one at a time. Returns the ticket for restore_gate_leave(), or 0 if
 *  the gate is closed. Never blocks. */
uint32_t restore_gate_enter(struct restore_gate *gate, uint32_t writer);
void restore_gate_leave(struct restore_gate *gate, uint32_t writer, uint32_t ticket);

/** restore_gate_format_reason() formats why the gate is closed and how to reopen it, and returns `text`. */
#define RESTORE_REASON_BYTES 480u
const char *restore_gate_format_reason(struct restore_gate *gate, char text[RESTORE_REASON_BYTES]);

/** Starts a new region epoch (segment_region_epoch), and waits until all requests that saw an older one have left the
 *  gate. */
void restore_gate_renew_region_epoch(struct restore_gate *gate);

/** Like restore_gate_renew_region_epoch(), but older epochs stay valid outside the pages of this range of the
 *  segment. */
void restore_gate_renew_range(struct restore_gate *gate, uint64_t offset, uint64_t length);

/** Returns the epochs of the segment's pages, which live as long as the gate. */
struct page_epochs *restore_gate_epochs(const struct restore_gate *gate);

/** Waits until all requests that are inside the gate have left it. Others may enter meanwhile. */
void restore_gate_wait_for_requests(struct restore_gate *gate);

/** Handles a late discovery that a serving node lost its memory. Drains data requests, and keeps the gate closed if
 *  segment_lose() succeeds, which *lost reports. Returns false, doing nothing, if a snapshot is in progress or the gate
 *  is already closed. */
MUST_CHECK bool restore_gate_report_loss(struct restore_gate *gate, bool *lost);

/** Returns true if the gate is closed. Thread-safe. */
bool restore_gate_is_closed(const struct restore_gate *gate);

/** Set and get the human-readable recovery status. The getter returns `text`. Thread-safe. */
#define RESTORE_STATUS_BYTES 256u
void restore_gate_set_status(struct restore_gate *gate, const char *text);
const char *restore_gate_get_status(struct restore_gate *gate, char text[RESTORE_STATUS_BYTES]);

/* ---- the restore ---- */

/** A connection's claim on a restore, which keeps other clients from taking over the node. A zeroed struct claims
 *  nothing. */
struct restore_gate_claim {
    uint64_t id;
    LIST_ENTRY(restore_gate_claim) link;
};

/** Claims restore `id` for a connection, replacing its earlier claim. *claim must not move until
 *  restore_gate_unclaim(). */
void restore_gate_claim(struct restore_gate *gate, struct restore_gate_claim *claim, uint64_t id);
/** Releases the claim of a closing connection, if it has one. */
void restore_gate_unclaim(struct restore_gate *gate, struct restore_gate_claim *claim);

/** Closes the gate, waits for data requests to drain, and starts a restore. May be repeated until the restore is
 *  complete. If `lost` is set, requires that the node is not serving. Errors: UNAVAILABLE if a snapshot or another live
 *  restore is in progress; FAILED_PRECONDITION if this restore is already complete, leaves out an added node, or `lost`
 *  is set and the node is serving; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status restore_gate_begin(struct restore_gate *gate, const struct segment_restore *params,
                                                bool lost, struct err *err);

/** Stores `length` bytes at `offset`, followed by `zero_bytes` zeros. The range must be page-aligned and inside the
 *  segment. If `try` is set and the call would block, it stores nothing, sets *busy and returns OK. Errors:
 *  FAILED_PRECONDITION if the restore is unknown or complete. */
MUST_CHECK enum mcomp_status restore_gate_store(struct restore_gate *gate, uint64_t id, uint64_t offset,
                                                uint64_t length, const void *data, uint64_t zero_bytes, bool try,
                                                bool *busy, struct err *err);

/** Marks the restore as complete. Idempotent. Errors: FAILED_PRECONDITION if the restore is unknown or a page is
 *  missing. */
MUST_CHECK enum mcomp_status restore_gate_complete(struct restore_gate *gate, uint64_t id, struct err *err);

/** Reopens the gate to serve the restored data. Idempotent. Sets *manual if this call completed an operator's rollback
 *  to restore->file. Errors: FAILED_PRECONDITION if this restore is not complete on this node. */
MUST_CHECK enum mcomp_status restore_gate_serve(struct restore_gate *gate, uint64_t id, bool *manual,
                                                struct segment_restore *restore, struct err *err);

/** Fills the restore fields of a StatusResult. */
void restore_gate_fill_status(struct restore_gate *gate, Mcomp__V1__StatusResult *result);

/** Returns true if a restore of lost memory has begun. The node will then never remember a transaction from before. */
bool restore_gate_replaces_lost_memory(struct restore_gate *gate);

/** Returns true if a restore is in progress and its client is still active. */
bool restore_gate_has_active_restore(struct restore_gate *gate);

/* ---- for the snapshot agent ---- */

/** Returns false if the gate is closed. Otherwise blocks restores until restore_gate_freeze_end(), so that the segment
 *  can be frozen in between. */
bool restore_gate_freeze_begin(struct restore_gate *gate);
void restore_gate_freeze_end(struct restore_gate *gate);

/* ---- for raising the node count ---- */

/** Returns false during a freeze or an active restore. Otherwise keeps both from starting until
 *  restore_gate_unlock(). */
bool restore_gate_lock_idle(struct restore_gate *gate);
void restore_gate_unlock(struct restore_gate *gate);

#endif
