/* SPDX-License-Identifier: Apache-2.0 */
/** A journal's writer (writer.h) in a process that follows the primary. It writes the records that segment_apply()
 *  relays (relay.h), and makes no checkpoints of its own: notes in the records (notes.h) tell it where the primary's
 *  start and end. See docs/internals/journal-copies.md.
 *
 *  Call these functions on the thread that applies records. The feed's `confirmed` callback reports each sync,
 *  attachment and failure. */
#ifndef SERVER_JOURNAL_FOLLOWER_H
#define SERVER_JOURNAL_FOLLOWER_H

#include "server/journal/replicated.h"

/** How the journal continues with a new stream of records. */
enum journal_follower_start {
    JOURNAL_FOLLOWER_IN_SYNC = 1, /* the journal and the memory equal the primary's */
    /* a resync starts. It is journaled as a gap, or into an emptied journal if this one has no checkpoint or too little
     * space */
    JOURNAL_FOLLOWER_RESYNC,
    JOURNAL_FOLLOWER_END /* the primary has no journal. This one is marked as outdated, and gets no more records */
};

/** Has the writer prepare for the next record, whose history and LSN are in `next`. The segment must not be used until
 *  journal_follower_is_attaching() returns false. */
void journal_follower_attach(struct journal_writer *writer, enum journal_follower_start how,
                             const struct journal_stamp *next);
bool journal_follower_is_attaching(const struct journal_writer *writer);

/** Passes on the LSN up to which the primary may have acknowledged changes. */
void journal_follower_set_committed(struct journal_writer *writer, uint64_t lsn);

/** Stores the primary's timeline of marks. After a takeover, this journal thus knows which times the clocks of earlier
 *  leaders have shown. */
void journal_follower_set_timeline(struct journal_writer *writer, const struct timeline *timeline);

/** Has the writer store one of the primary's marks, whose position is an LSN, once it has the records before it. */
void journal_follower_set_mark(struct journal_writer *writer, const struct journal_mark *mark);

/** Wakes the writer after records were applied. */
void journal_follower_wake(struct journal_writer *writer);

/** Returns true if the journal fails only because it is full. A resync then empties it. */
bool journal_follower_is_full(const struct journal_writer *writer);

struct journal_follower_status {
    uint64_t unsynced_bytes; /* length of the applied records that are not on disk yet; UINT64_MAX while attaching */
    bool has_checkpoint;
    bool wants_checkpoint; /* it needs a checkpoint, and is not receiving one */
};

struct journal_follower_status journal_follower_get_status(const struct journal_writer *writer);

#endif
