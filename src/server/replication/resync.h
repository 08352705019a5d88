/* SPDX-License-Identifier: Apache-2.0 */
/** Resyncs the partner's copy while clients keep working. A thread records the checksums of all stripes, then the
 *  stripes that differ, then the sessions. See docs/internals/replication.md. */
#ifndef SERVER_REPLICATION_RESYNC_H
#define SERVER_REPLICATION_RESYNC_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

struct resync;
struct segment;

/** Starts the resync thread, initially idle. It calls `recorded` once everything that the copy needs has been recorded.
 *  Errors:
 *  RESOURCE_EXHAUSTED, those of pthread_create(3). */
MUST_CHECK enum mcomp_status resync_start(struct resync **resync, struct segment *segment, void (*recorded)(void *arg),
                                          void *arg, struct err *err);

/** Stops the thread. Recording must already be off, so that it cannot block on a full ring. Accepts NULL. */
void resync_stop(struct resync *resync);

/** Returns how many bytes the copy has or is being sent, or 0 if that is not known yet. Thread-safe. */
uint64_t resync_progress_bytes(const struct resync *resync);

/* ---- called on the replication thread ---- */

/** Returns true if the thread is still working on the previous resync, so that a new one cannot start. */
bool resync_is_busy(struct resync *resync);

/** Starts a resync. Recording must be on, and the partner must be receiving the records from the start. */
void resync_begin(struct resync *resync);

/** Reports stripes that differ. Call it before resync_report_applied() for the records with their checksums. */
void resync_mark_differing(struct resync *resync, const uint32_t *stripes, size_t count);

/** Reports that the copy has all records before `applied`. Returns true if the resync is complete. */
bool resync_report_applied(struct resync *resync, uint64_t applied);

/** Cancels the current resync. */
void resync_cancel(struct resync *resync);

#endif
