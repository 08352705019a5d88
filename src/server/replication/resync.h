/* SPDX-License-Identifier: Apache-2.0 */
/** Fills the partner's copy while clients work: a thread that records checksums of all stripes, then those that differ there, then the sessions
 *  (docs/replication.md). */
#ifndef SERVER_REPLICATION_RESYNC_H
#define SERVER_REPLICATION_RESYNC_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

struct resync;
struct segment;

/** Start the thread; it waits. recorded: all that the copy needs has been recorded; called on this thread. Errors: RESOURCE_EXHAUSTED, those of
 *  pthread_create(3). */
MUST_CHECK enum mcomp_status resync_start(struct resync **resync, struct segment *segment, void (*recorded)(void *arg), void *arg, struct err *err);

/** End it. Changes are not recorded any more, so that it does not wait for room. NULL is allowed. */
void resync_stop(struct resync *resync);

/** Bytes of the segment that the copy has, or that are on their way to it. 0: not known yet. Any thread. */
uint64_t resync_filled(const struct resync *resync);

/* ---- the partner's thread ---- */

/** Has the thread still to do with the last copy? Then none can be filled yet. */
bool resync_is_busy(struct resync *resync);

/** Changes are recorded, and a copy follows from the beginning on: fill it. */
void resync_begin(struct resync *resync);

/** These stripes differ. Before resync_applied() for the records that said so. */
void resync_note(struct resync *resync, const uint32_t *stripes, size_t count);

/** The copy has all records before `applied`. Returns whether it is whole. */
bool resync_applied(struct resync *resync, uint64_t applied);

/** The copy follows no more. */
void resync_cancel(struct resync *resync);

#endif
