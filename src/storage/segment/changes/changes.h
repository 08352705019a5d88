/* SPDX-License-Identifier: Apache-2.0 */
/** The record of changes: what a second copy of the segment needs to become equal, and stay so. docs/replication.md has the words and the argument.
 *
 *  One side records: each operation that changes the segment appends a record while it holds its permits and its session's lock, so the order of records is one
 *  in which everything can have happened. The other side applies them in this order, and after each is what a killed server could have left: segment_open
 *  takes it over like any other segment.
 *  A record is known by where it begins, in bytes from the first one; the next begins where it ends. It is a multiple of 8 bytes long. */
#ifndef STORAGE_SEGMENT_CHANGES_CHANGES_H
#define STORAGE_SEGMENT_CHANGES_CHANGES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

struct segment;

/* ---- recording ---- */

/** Memory for records, mapped twice, one behind the other. All of it is zero while no segment has it. Zeroed: there is none. */
struct changes_ring {
    uint8_t *memory;
    uint64_t bytes;
};

/** Get it for segment_changes_open() with so much room, before that is called: when a copy has to be taken over, memory must not be missing.
 *  Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status changes_ring_open(struct changes_ring *ring, uint64_t room, struct err *err);
void changes_ring_close(struct changes_ring *ring);

/** Have memory for records; none are made yet. From now on other processes may not read the segment themselves. room: bytes of records that may be kept; when
 *  they are used up, operations that change the segment wait, or return BUSY if they may not. At least changes_room_min(). ring: borrowed until the segment is
 *  closed; if it is NULL or too small, the segment gets its own. Nobody uses the segment. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status segment_changes_open(struct segment *segment, uint64_t room, struct changes_ring *ring, struct err *err);

/** From now on every change is recorded, and kept until it is dropped. Returns where the records begin; the first has the header's state. Others may use the
 *  segment meanwhile, and hardly notice. equal: the copy has the same bytes; nobody uses the segment yet. Otherwise no record says what was there before, and
 *  the copy is to be filled. Takes a moment. If changes are being recorded already, this only returns where the next record begins, and with equal = false, a
 *  copy is to be filled from there on. One thread at a time for this, the next and segment_changes_stop(). */
uint64_t segment_changes_start(struct segment *segment, bool equal);

/** While a copy is filled, only changes to bytes that it has are recorded. all: the others are, too, since another receiver needs them. */
void segment_changes_need_all(struct segment *segment, bool all);

/** They are not recorded any more, and nobody waits for room. What was recorded is lost. */
void segment_changes_stop(struct segment *segment);

/** Another process may have newer bytes from now on: the segment can be opened with segment_options.copies alone. */
void segment_mark(struct segment *segment);

/** A process begins to serve these bytes, which are going to be newer than any other copy: their number (segment_found.generation) grows by 2. The copy that is
 *  fed with records has the number before that of its primary. Before the first change. */
void segment_renew(struct segment *segment);

/** No other process has, or can get, newer bytes: from now on it is an ordinary segment. */
void segment_unmark(struct segment *segment);

/** The least room for a segment with so large writes (segment_options.redo_bytes): two of the largest operations fit. */
uint64_t changes_room_min(uint64_t redo_bytes);

/** Where the next record will begin. Whatever an operation that is over has changed, or has seen, is in the records before it. Any thread. */
uint64_t segment_changes_end(const struct segment *segment);

/** Whole records from `from` on, one behind the other: as many as there are and fit into `most` bytes, but at least one if there is one. from: 0, or where a
 *  record ended that was not dropped yet. *records is good until they are dropped. Returns their bytes; 0: the next one is not there, or not whole yet. One
 *  thread at a time for this and the next. */
size_t segment_changes_get(struct segment *segment, uint64_t from, size_t most, const uint8_t **records);

/** Map the memory for records, which otherwise each page's first record has to wait for. Takes a moment; others may use it meanwhile. Any thread. */
void segment_changes_prefault(struct segment *segment);

/** Records before `until` are not needed any more. */
void segment_changes_drop(struct segment *segment, uint64_t until);

/** Does somebody who changes the segment wait for room just now? */
bool segment_changes_hold_up(const struct segment *segment);

/** Operations that change bytes wait as if there were no room, until they are let go again: who fills a copy needs it first. Any thread. */
void segment_changes_hold(struct segment *segment, bool hold);

/** Nobody will ever take records any more: none are made, and nobody waits for room. But segment_changes_end() still grows with each change. Any thread. */
void segment_changes_abandon(struct segment *segment);

/* ---- filling a copy ----
 * A copy that has other bytes, or none, gets them by records like all others, so there is nothing to merge. One thread does it, while others change the
 * segment: it begins, records checksums of all stripes, then those stripes that the copy found different (segment_take_differing) once it has compared all,
 * then the sessions, and ends. When the copy has the records up to there, it is equal. All may sleep: the room is the writers' first,
 * but nobody can keep the filling from its end.
 *
 * A write to a stripe makes a record only if the copy has the stripe's checksum already, and has not found it different, or has its bytes. Otherwise these
 * come later, with all that was written until then. (segment_changes_need_all() changes this.) */

/** Stripes of the data, numbered from 0. */
uint32_t segment_stripes(const struct segment *segment);

void segment_fill_begin(struct segment *segment);
/** key: random, not 0. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status segment_fill_compare(struct segment *segment, uint64_t key, uint32_t first, uint32_t count, struct err *err);
/** The copy has found it different: writes to it are not recorded until it is sent. Any thread, but not once that may have begun. */
void segment_fill_differs(struct segment *segment, uint32_t stripe);
/** Send the bytes of a stripe. */
void segment_fill_stripe(struct segment *segment, uint32_t stripe);
void segment_fill_sessions(struct segment *segment);
void segment_fill_end(struct segment *segment);

/** Grows with each write to the stripe, and begins anew after 2^32. */
uint32_t segment_fill_writes(const struct segment *segment, uint32_t stripe);
/** Another number each time that somebody has written anything. */
uint64_t segment_fill_others(const struct segment *segment);

/* ---- applying ---- */

/** The largest record of a segment with so large writes. A segment that applies records is opened with this as its redo_bytes, and with `follow`. */
uint64_t changes_record_max(uint64_t redo_bytes);

/** How far the records of which reign are in the segment. Both 0: there were none. */
uint64_t segment_applied(const struct segment *segment, uint64_t *reign);

/** Follow the records of this reign (not 0) from `first` on, whatever the copy has followed. It is to be filled. */
void segment_follow(struct segment *segment, uint64_t reign, uint64_t first);

/** Follow the records of this reign (not 0) from 0 on: this segment has the same bytes as its primary's now, and is whole. */
void segment_follow_equal(struct segment *segment, uint64_t reign);

/** The id of the memory that the segment has copied its bytes from; 0: none. */
uint64_t segment_copy_of(const struct segment *segment);

/** Is the copy in part what it was before segment_follow()? Then nobody can take it over. */
bool segment_is_filling(const struct segment *segment);

/** Stripes that are not as their checksums said, at most so many, each once. Returns how many. */
uint32_t segment_take_differing(struct segment *segment, uint32_t *stripes, uint32_t most);

/** Apply whole records, of which the first begins at `first`; those that are applied already are skipped. Each is there as a whole or not at all, also after
 *  a crash. One thread.
 *  Errors, where the records before the bad one are applied: FAILED_PRECONDITION  some are missing before the first, or it is another reign
 *                                                            DATA_LOSS            it makes no sense for this segment
 *                                                            RESOURCE_EXHAUSTED   no memory for the long record of a transaction */
MUST_CHECK enum mcomp_status segment_apply(struct segment *segment, uint64_t reign, uint64_t first, const uint8_t *records, size_t bytes, struct err *err);

#endif
