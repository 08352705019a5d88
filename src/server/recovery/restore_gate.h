/* SPDX-License-Identifier: Apache-2.0 */
/** Restoring a snapshot into a node that runs: who may touch the segment's bytes, and when.
 *
 *  While the node is closed, requests for its bytes are refused. It is closed from RestoreBegin until RestoreEnd says that it may serve, and whenever
 *  the segment says that its bytes may not be served (a restore did not come to its end). The session of one restore is this process's own: a
 *  server that starts again knows none, so that a node is complete only if this one process has stored every page. That it is complete, or is in
 *  part restored, stands in the segment, and is noted there before the first byte changes.
 *
 *  A session that has changed nothing ends with the last connection that claimed it: a client that finds another node unwilling leaves no trace. */
#ifndef SERVER_RECOVERY_RESTORE_GATE_H
#define SERVER_RECOVERY_RESTORE_GATE_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/queue.h>

#include "base/err.h"
#include "mcomp.pb-c.h"
#include "storage/segment/segment.h"

#define RESTORE_ZEROS_MAX (16u << 20) /* bytes of zeros behind one RestoreData's data: bounds how long it keeps a thread */

struct restore_gate; /* opaque; any thread */

/** writers: threads that execute requests. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status restore_gate_open(struct restore_gate **gate, struct segment *segment, uint32_t writers, struct err *err);
/** No other call may be running. NULL is allowed. */
void restore_gate_close(struct restore_gate *gate);

/* ---- requests that touch the bytes ---- */

/** Begin one on the thread of this writer, which executes one at a time. 0: the node is closed. Else the ticket for restore_gate_leave. Never waits. */
uint32_t restore_gate_enter(struct restore_gate *gate, uint32_t writer);
void restore_gate_leave(struct restore_gate *gate, uint32_t writer, uint32_t ticket);

/** Why it is closed, and what ends that. Returns text. */
#define RESTORING_TEXT_BYTES 480u
const char *restore_gate_text(struct restore_gate *gate, char text[RESTORING_TEXT_BYTES]);

/** The node's bytes may belong to other regions from now on (segment_region_epoch). When this returns, no request is inside that has seen an older epoch. */
void restore_gate_renew_region_epoch(struct restore_gate *gate);

/** The node turns out to have lost its memory, though it serves. It is closed if segment_lose() allows that, which *lost tells. False: not now, while a
 *  snapshot is taken or the node is closed. Waits until no request touches the bytes. */
MUST_CHECK bool restore_gate_lose(struct restore_gate *gate, bool *lost);

/** Whether it is closed now. Any thread. */
bool restore_gate_is_closed(const struct restore_gate *gate);

/** What the node does about lost memory, or waits for: kept for people who ask. Returns text (restore_gate_said). Any thread. */
#define RESTORING_SAID_BYTES 256u
void restore_gate_say(struct restore_gate *gate, const char *text);
const char *restore_gate_said(struct restore_gate *gate, char text[RESTORING_SAID_BYTES]);

/* ---- the restore ---- */

/** A connection's claim to a restore: while one is there, no other client can take the node over. Zeroed: none. */
struct restore_gate_claim {
    uint64_t id;
    LIST_ENTRY(restore_gate_claim) link;
};

/** The connection has named this restore; it may be claimed already. The claim must stay where it is until restore_gate_unclaim. */
void restore_gate_claim(struct restore_gate *gate, struct restore_gate_claim *claim, uint64_t id);
/** The connection ends. Also on one that claims nothing. */
void restore_gate_unclaim(struct restore_gate *gate, struct restore_gate_claim *claim);

/** Close the node and begin. Waits until no request touches the bytes. The restore may be repeated as long as nothing is complete.
 *  lost: only if the node does not serve its bytes anyway.
 *  Errors: UNAVAILABLE a snapshot is being taken, or another restore whose client is there is under way; FAILED_PRECONDITION this one is complete, or `lost`
 *          and the node serves; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status restore_gate_begin(struct restore_gate *gate, const struct segment_restore *wanted, bool lost, struct err *err);

/** Bytes for [offset, offset+length), zeros for the zero_bytes behind them; all multiples of PAGE_BYTES, inside the segment. try: does not wait, then *busy
 *  says whether it would have had to (OK, nothing was done). Errors: FAILED_PRECONDITION there is no such restore, or it is complete. */
MUST_CHECK enum mcomp_status restore_gate_store(struct restore_gate *gate, uint64_t id, uint64_t offset, uint64_t length, const void *data,
                                             uint64_t zero_bytes, bool try, bool *busy, struct err *err);

/** All bytes are there. OK also when that was said before. Errors: FAILED_PRECONDITION there is no such restore, or a page is missing. */
MUST_CHECK enum mcomp_status restore_gate_complete(struct restore_gate *gate, uint64_t id, struct err *err);

/** Serve. OK also when that was said before. *by_hand: somebody took the node back to restore->file, and this call made it so.
 *  Errors: FAILED_PRECONDITION this restore is not complete here. */
MUST_CHECK enum mcomp_status restore_gate_serve(struct restore_gate *gate, uint64_t id, bool *by_hand, struct segment_restore *restore, struct err *err);

/** The fields of a StatusResult. */
void restore_gate_fill_status(struct restore_gate *gate, Mcomp__V1__StatusResult *result);

/** Whether a restore is under way whose client is there. */
bool restore_gate_is_alive(struct restore_gate *gate);

/* ---- snapshots: the agent ---- */

/** True: no restore is under way, and none begins until restore_gate_freeze_end; the segment may be frozen in between. */
bool restore_gate_freeze_begin(struct restore_gate *gate);
void restore_gate_freeze_end(struct restore_gate *gate);

#endif
