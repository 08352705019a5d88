/* SPDX-License-Identifier: Apache-2.0 */
/** The change log, which brings a second copy of the segment in sync and keeps it there. See
 *  docs/internals/replication.md for terms and the correctness argument.
 *
 *  On the recording side, each operation that modifies the segment appends a record while holding its permits and its
 *  session lock, so record order is a valid serial order. The other side applies records in that order. After each
 *  record, its segment is in a state that a killed server could have left, so segment_open can take it over like any
 *  other.
 *  A record is identified by its position: its byte offset from the first record. Records are contiguous, and their
 *  length is a multiple of 8. */
#ifndef STORAGE_SEGMENT_CHANGES_CHANGES_H
#define STORAGE_SEGMENT_CHANGES_CHANGES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

struct segment;

/* ---- recording ---- */

/** Ring buffer memory for records, mapped twice back to back. It is all zeros while no segment uses it. A zeroed struct
 *  has no memory. */
struct changes_ring {
    uint8_t *memory;
    uint64_t bytes;
};

/** Preallocates a ring of `capacity` bytes for segment_changes_open(), so that a later takeover cannot fail for lack of
 *  memory.
 *  Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status changes_ring_open(struct changes_ring *ring, uint64_t capacity, struct err *err);
void changes_ring_close(struct changes_ring *ring);

/** Sets up the change log without starting to record, and disables direct reads by other processes. The segment must
 *  not be in use.
 *  `capacity` is in bytes, and at least changes_min_capacity(). When it is used up, modifying operations block, or
 *  return BUSY if they must not block. `ring` is borrowed until the segment is closed. If it is NULL or too small, the
 *  segment allocates its own. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status segment_changes_open(struct segment *segment, uint64_t capacity, struct changes_ring *ring,
                                                  struct err *err);

/** Starts recording every change; records are retained until dropped. Returns the position of the first record, which
 *  holds the header's state. May block briefly. Other threads may keep using the segment, and are barely slowed.
 *  Set `in_sync` if the copy is already identical and the segment is not in use yet. Otherwise the existing contents
 *  are not recorded, and the copy must be resynced. If recording is already on, returns the position of the next
 *  record; with `in_sync` false, a resync starts there.
 *  Calls to this function, segment_changes_record_all() and segment_changes_stop() must be serialized. */
uint64_t segment_changes_start(struct segment *segment, bool in_sync);

/** During a resync, only changes to stripes that the copy already has are recorded. Set `all` to record every change,
 *  for another consumer that needs them. */
void segment_changes_record_all(struct segment *segment, bool all);

/** A shorter update always records its result, which costs little more than the journal's smallest block. */
#define CHANGES_LOGGED_UPDATE_BYTES_MIN 8192u

/** Says whether records may hold an update instead of its result, which every consumer must then be able to compute.
 *  Does nothing without a change log. Thread-safe. */
void segment_changes_allow_updates(struct segment *segment, bool allow);

/** Returns the position after the last record that holds an update, or 0. It covers all records that
 *  segment_changes_get() has returned. Thread-safe. */
uint64_t segment_changes_updates_end(const struct segment *segment);

/** Stops recording, discards the records, and wakes operations that are waiting for log space. */
void segment_changes_stop(struct segment *segment);

/** Marks the segment as possibly stale, since another process may get newer data. It can then only be opened with
 *  segment_options.copies. */
void segment_mark_replicated(struct segment *segment);

/** Advances the generation (segment_found.generation) by 2, making this copy newer than any other. Call it when the
 *  process starts serving, before the first change. A backup's generation is one less than its primary's. */
void segment_bump_generation(struct segment *segment);

uint64_t segment_generation(const struct segment *segment);

/** Undoes segment_mark_replicated(). Call it once no other process has, or can get, newer data. */
void segment_unmark_replicated(struct segment *segment);

/** Returns the minimum log capacity for the given segment_options.redo_bytes. It holds two of the largest
 *  operations. */
uint64_t changes_min_capacity(uint64_t redo_bytes);

/** Returns the position of the next record. Earlier records contain everything that completed operations have written
 *  or read. Thread-safe. */
uint64_t segment_changes_end(const struct segment *segment);

/** Sets *records to the complete records starting at `from`, up to `max_bytes` but at least one record if available.
 *  Returns their total size, or 0 if the next record is missing or incomplete. `from` is 0 or the end of a record, and
 *  must not have been dropped. *records stays valid until the records are dropped. Several threads may call it, as long
 *  as none drops records from `from` on. */
size_t segment_changes_get(struct segment *segment, uint64_t from, size_t max_bytes, const uint8_t **records);

/** Prefaults the ring, so that the first record on each page does not cause a page fault. May take a while; the log
 *  stays usable. Thread-safe. */
void segment_changes_prefault(struct segment *segment);

/** Frees the records before position `until`. */
void segment_changes_drop(struct segment *segment, uint64_t until);

/** Returns true if a writer is currently waiting for log space. */
bool segment_changes_has_waiters(const struct segment *segment);

/** While `hold` is set, writers block as if the log were full. This gives a resync priority. Thread-safe. */
void segment_changes_block_writers(struct segment *segment, bool hold);

/** Stops recording permanently because no consumer is left, and wakes blocked writers. segment_changes_end() still
 *  advances with each change. Thread-safe. */
void segment_changes_abandon(struct segment *segment);

/* ---- resyncing a copy ----
 * A stale or empty copy receives its data as ordinary records, so nothing needs merging. One thread runs the resync
 * while others modify the segment. It calls segment_resync_begin(), records the checksums of all stripes, waits until
 * the copy has compared them, records the stripes that differ (segment_pop_mismatches) and the sessions, and calls
 * segment_resync_end(). The copy is in sync once it has applied the records up to that point. All of these calls may
 * block: writers have priority for log space, but cannot starve the resync.
 *
 * A write to a stripe is recorded only if the copy has the stripe's data, or has its checksum and has not reported a
 * mismatch. Otherwise the write is included when the checksum or data is sent later. segment_changes_record_all()
 * overrides this. */

/** Returns the number of data stripes. They are numbered from 0. */
uint32_t segment_stripe_count(const struct segment *segment);

void segment_resync_begin(struct segment *segment);
/** Records the checksums of `count` stripes starting at `first`. `key` must be random and nonzero. Errors:
 *  RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status segment_resync_checksums(struct segment *segment, uint64_t key, uint32_t first,
                                                      uint32_t count, struct err *err);
/** Stops recording writes to a mismatched stripe until it is sent. Thread-safe, but must be called before sending of
 *  the stripe can start. */
void segment_resync_mark_mismatch(struct segment *segment, uint32_t stripe);
/** Records the contents of a stripe. */
void segment_resync_stripe(struct segment *segment, uint32_t stripe);
void segment_record_sessions(struct segment *segment);
void segment_resync_end(struct segment *segment);

/** Returns the stripe's write counter, which wraps around. */
uint32_t segment_stripe_write_count(const struct segment *segment, uint32_t stripe);
/** Returns a value that changes whenever anything is written to the segment. */
uint64_t segment_write_activity(const struct segment *segment);

/* ---- applying ---- */

/** Returns the maximum record size for the given redo_bytes. Open a segment that applies records with this value as its
 *  record_bytes, and with `follow`. */
uint64_t changes_record_max(uint64_t redo_bytes);

/** Returns the position up to which records have been applied, and sets *primary_epoch to their primary epoch. Both are
 *  0 if none were applied. */
uint64_t segment_applied_position(const struct segment *segment, uint64_t *primary_epoch);

/** Makes this copy accept the records of a nonzero primary epoch from position `first`, replacing any earlier epoch.
 *  The copy then needs a resync. Discards its redo records, its sessions and the overflow area; the resync sends all
 *  sessions again. */
void segment_follow(struct segment *segment, uint64_t primary_epoch, uint64_t first);

/** Makes this copy accept the records of a nonzero primary epoch from position 0. The segment must be identical to the
 *  primary's, and counts as in sync. */
void segment_follow_in_sync(struct segment *segment, uint64_t primary_epoch);

/** Returns the id of the segment that this one was copied from, or 0. */
uint64_t segment_source_id(const struct segment *segment);

/** Returns true if the resync started by segment_follow() is incomplete. Such a copy cannot be taken over. */
bool segment_is_resyncing(const struct segment *segment);

/** Stores up to `max_count` stripes whose checksums did not match in `stripes`, and returns their count. Each stripe is
 *  reported once. */
uint32_t segment_pop_mismatches(struct segment *segment, uint32_t *stripes, uint32_t max_count);

/** Applies complete records starting at position `first`, skipping those already applied. Each record is atomic, even
 *  across a crash. Not thread-safe. On error, the records before the bad one have been applied:
 *    FAILED_PRECONDITION  there is a gap before `first`, or the primary epoch differs
 *    DATA_LOSS            a record is invalid for this segment
 *    RESOURCE_EXHAUSTED   no memory for a transaction's overflow record */
MUST_CHECK enum mcomp_status segment_apply(struct segment *segment, uint64_t primary_epoch, uint64_t first,
                                           const uint8_t *records, size_t bytes, struct err *err);

#endif
