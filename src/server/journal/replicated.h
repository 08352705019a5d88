/* SPDX-License-Identifier: Apache-2.0 */
/** The parts of a journal's writer (writer.h) that only a node with two copies uses. All functions are thread-safe
 *  unless noted.
 *
 *  An LSN (log sequence number) is a position in the records that is the same in both processes' journals, and
 *  continues across primaries. */
#ifndef SERVER_JOURNAL_REPLICATED_H
#define SERVER_JOURNAL_REPLICATED_H

#include "server/journal/writer.h"

/** Flags in the journal's header. */
enum journal_flag {
    JOURNAL_FLAG_REPLICATED = 1, /* journal_info.replicated */
    JOURNAL_FLAG_STALE = 2,      /* journal_info.stale */
    JOURNAL_FLAG_GROWN = 4,      /* journal_info.grown */
    JOURNAL_FLAG_FORKED = 8,     /* journal_info.fork is set; this flag can only be cleared */
    JOURNAL_FLAG_SALVAGED = 16,  /* journal_info.salvaged */
    JOURNAL_FLAG_DOUBTED = 32    /* journal_info.doubt is set; this flag can only be cleared */
};

/** Has the writer store a flag. Returns true once that value is on disk; poll until then. */
bool journal_writer_set_flag(struct journal_writer *writer, enum journal_flag flag, bool on);

/** Returns the stamp of the state that a replay would give. It is all zero without a checkpoint. */
struct journal_stamp journal_writer_get_stamp(struct journal_writer *writer);

/* ---- for a primary ---- */

/** Returns the history and the LSN at which this primary started. */
struct journal_stamp journal_writer_start_stamp(const struct journal_writer *writer);

/** Converts a position in the segment's records to an LSN. */
uint64_t journal_writer_lsn_at(const struct journal_writer *writer, uint64_t position);

/** Returns the LSN up to which changes may have been acknowledged. Every in-sync journal has them. */
uint64_t journal_writer_committed(const struct journal_writer *writer);

/** Returns a point that the node's journal reaches after any crash or takeover, or an unknown one. Any thread. */
struct journal_point journal_writer_durable_point(struct journal_writer *writer);

/** Returns the header's fork as it was when this primary started. `supersedes` is false after
 *  journal_writer_clear_fork(). */
struct journal_fork journal_writer_get_fork(const struct journal_writer *writer);

/** Has the writer clear the fork, because the partner's journal now follows this one. Returns true once that is on
 *  disk, or if the disk fails or stalls; poll until then. */
bool journal_writer_clear_fork(struct journal_writer *writer);

/** Like journal_writer_committed(), but stays at the fork while the disk has one. After a restart, the partner would
 *  otherwise seem to be ahead. */
uint64_t journal_writer_committed_for_partner(const struct journal_writer *writer);

/** Starts a checkpoint for a partner that wanted one when it had the records before `position`. Does nothing if one is
 *  running, or ended after that position; the partner will ask again if it still needs one. */
void journal_writer_request_checkpoint(struct journal_writer *writer, uint64_t position);

/** Lets the running checkpoint, if any, finish at full speed. */
void journal_writer_expedite_checkpoint(struct journal_writer *writer);

/** Returns true if a checkpoint is running that a partner cannot use if its records start at `position`, or if this
 *  journal has none yet. */
bool journal_writer_has_earlier_checkpoint(const struct journal_writer *writer, uint64_t position);

/** Waits until the gap is recorded or the checkpoint interrupted, and the disk has all records so far. Gives up if the
 *  disk fails or hangs. Call it after journal_writer_begin_stop(). Accepts NULL. */
void journal_writer_finish_jobs(struct journal_writer *writer);

/** Returns true if a replay would give exactly the segment's data. Call it after journal_writer_stop(). */
bool journal_writer_has_everything(const struct journal_writer *writer);

/** Copies the last mark that a primary has written, with its LSN as the position. Returns false unless it is later than
 *  `after_ns`. Thread-safe. */
bool journal_writer_get_mark(struct journal_writer *writer, uint64_t after_ns, struct journal_mark *mark);

/** Returns a counter of the changes to a primary's timeline of clock steps (timeline.h), or 0 while the timeline is
 *  empty. Thread-safe. */
uint64_t journal_writer_timeline_version(const struct journal_writer *writer);

/** Copies the timeline of the marks. Any thread. */
void journal_writer_get_timeline(struct journal_writer *writer, struct timeline *timeline);

#endif
