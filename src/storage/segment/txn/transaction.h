/* SPDX-License-Identifier: Apache-2.0 */
/** Minitransactions on a segment: what one node does for them. (Aguilera et al., Sinfonia, SOSP 2007; lane.h has the words.)
 *
 *  A client opens a session, which has LANES lanes; each lane does one transaction after the other, with growing sequence numbers, and its record in the
 *  segment says for ever what became of the last one. The record outlives the server, and changes in one instant with the bytes that it tells of.
 *  A transaction on this node alone is executed. One on several nodes is prepared on each: its compares hold, its reads are done, and its lines of 64 bytes
 *  are locked until it is committed or aborted. What meets its locked lines meanwhile is refused (SEGMENT_LOCKED; another prepare: LANE_BUSY).
 *
 *  Which message leads to which of these is not decided here. Whoever acts on a lane holds the lock of its session, looks at the lane, acts, and unlocks.
 *  Order of locks: a session's lock, then what is locked inside of one call. A thread has the lock of one session at a time.
 *  All offsets and lengths are in bytes of this segment, and inside it; that and what else is said of arguments is asserted, callers have checked it. */
#ifndef STORAGE_SEGMENT_TXN_TRANSACTION_H
#define STORAGE_SEGMENT_TXN_TRANSACTION_H

#include "base/numeric.h"
#include "base/txn_item.h"
#include "core/txn/lane.h"
#include "storage/segment/segment.h"
#include "storage/segment/txn/step.h"

/* ---- items ---- */

/** A compare that does not hold. */
struct segment_difference {
    uint32_t compare; /* its number: the first compare among the items is 0 */
    uint32_t bytes;   /* of found: the compare's length; 0 when that is above TXN_FOUND_BYTES_MAX */
    uint8_t found[TXN_FOUND_BYTES_MAX];
};

/** Hides bytes from the reads and compares of one transaction. */
struct segment_filter {
    uint64_t from; /* address of the first byte that may be hidden */
    /** Zeroes the hidden bytes in `copy`, which is a copy of the item's `stored` bytes or NULL. Returns true if a compare of them must fail. Runs while the
     *  item's stripes are locked, so it must not block. */
    bool (*mask)(const struct segment_filter *filter, const struct txn_item *item, const uint8_t *stored, uint8_t *copy);
};

/** Returns true if the item is subject to the filter, which may be NULL. */
static inline bool segment_filter_applies(const struct segment_filter *filter, const struct txn_item *item)
{
    return __builtin_expect(filter != NULL, 0) && item->length > 0 && item->address + item->length > filter->from;
}

/** Evaluates a compare that is subject to the filter. If it fails, returns false and fills *difference, except for its number. */
bool segment_filter_compare(const struct segment_filter *filter, const struct txn_item *item, const uint8_t *stored, struct segment_difference *difference);

/** What a transaction does here, as one atomic step: only if all compares find what they expect, the reads, then the writes and the adds. Compares, reads, and
 *  what adds found show the state before it. Writes and adds overlap nothing of each other, and have at most redo_bytes together; ranges without bytes do
 *  nothing, wherever they are. All is borrowed until the call returns. */
struct segment_items {
    const struct txn_item *items;   /* kinds may be mixed */
    uint32_t count;                 /* at most MULTI_RANGES_MAX */
    uint64_t base;                  /* address of the segment's first byte, from which those of the items count */
    uint8_t *answer; /* gets the bytes of the reads, in order, then the words that the adds found. Written if there is an answer at all, and perhaps if not;
                        NULL where it has no bytes */
    struct segment_difference *differences; /* gets each compare that does not hold, in order; room for all compares. NULL: nobody wants to know */
    uint32_t difference_count;              /* out */
    bool waits; /* only for segment_execute: if a compare does not hold, the outcome is SEGMENT_UNDONE, and nothing is recorded */
    const struct segment_filter *filter; /* or NULL. A failed compare that is subject to it clears `waits`, since the wait's end would reveal the bytes. */
    const struct numeric_update *update; /* or NULL. Only for segment_execute: all items are of the kind UPDATE, and the result has UPDATE_ANSWER_BYTES */
    struct segment_step *step; /* this is done, and there are no items. NULL: there is none */
    const struct step_arrays *wide; /* the spans and stores of the step, if it has more than fit into it, or is prepared. NULL: they are there */
};

/* ---- sessions ---- */

#define SEGMENT_CLIENT_BYTES 16u

/** Sessions that there can be; their numbers are below it. */
uint32_t segment_session_limit(const struct segment *segment);

/** The session of a client (16 bytes that it chose at random): the one that it has, or else a new one. Any thread; does not wait for anything but memory.
 *  Outlives the server. Errors: RESOURCE_EXHAUSTED, there are as many as can be. */
MUST_CHECK enum mcomp_status segment_session_open(struct segment *segment, const uint8_t client[SEGMENT_CLIENT_BYTES], uint32_t *session,
                                                  uint64_t *generation, struct err *err);

/** Lock a session (session < segment_session_limit()). May sleep for as long as another thread acts on it. */
void segment_session_lock(struct segment *segment, uint32_t session);
/** False when another thread has it. Never waits. */
MUST_CHECK bool segment_session_lock_try(struct segment *segment, uint32_t session);
void segment_session_unlock(struct segment *segment, uint32_t session);

/* From here to the next heading the caller has the session's lock. */

/** End a session: its generation is nobody's any more, what its lanes remember is forgotten. None of them is prepared (asserted). Nothing happens when nobody
 *  has the session. */
void segment_session_close(struct segment *segment, uint32_t session);

/** Whether the transaction's session ended before the transaction was voted on, so that it never was and never will be. False: not so, or that is not known,
 *  since many sessions ended there later. The transaction must be the latest that its client began in the lane. */
bool segment_session_ended_before(const struct segment *segment, const struct lane_id *id);

/** The client of a session; false when it is nobody's. */
bool segment_session_client(const struct segment *segment, uint32_t session, uint8_t client[SEGMENT_CLIENT_BYTES]);

/** What a lane's record says (lane < LANES). After the death of a server its successor finds what the record said at that instant, but never COMMITTING:
 *  that it has carried out. A transaction that the dead server was in without having answered is ABORTED, with LANE_REASON_NONE, or recorded as a whole. */
void segment_lane_view(const struct segment *segment, uint32_t session, uint32_t lane, struct lane_view *view);

/** What the transaction in a PREPARED or COMMITTED lane answered (see segment_items). Borrowed until the session is unlocked. NULL: that was long ago, and is
 *  forgotten. */
const uint8_t *segment_lane_answer(const struct segment *segment, uint32_t session, uint32_t lane, uint64_t *bytes);
/** Participants of the transaction in a PREPARED or COMMITTED lane; none if it was executed. Borrowed until the session is unlocked. */
const struct lane_participant *segment_lane_participants(const struct segment *segment, uint32_t session, uint32_t lane, uint32_t *count);
/** When a PREPARED lane was prepared, or found so by segment_open; monotonic nanoseconds. */
uint64_t segment_lane_prepared_ns(const struct segment *segment, uint32_t session, uint32_t lane);

/* Each of these takes effect at one instant, against all other operations and against a crash: bytes and record together. `writer` as in segment.h. Where an id
 * is given it is of a session that is somebody's, with its generation, and its sequence is higher than the lane's, or that of the PREPARED lane for
 * commit and abort (asserted). wait: as in segment.h; BUSY: nothing was done and nothing is recorded. */

/** Execute a transaction. DONE: *view is what is recorded: COMMITTED, or ABORTED for LANE_COMPARE or LANE_MEMORY (no room for its answer). One that writes
 *  nothing is done without a record, as if id were NULL, when there is no room for one: done again, it does no harm. FROZEN, LOCKED: nothing was done and
 *  nothing is recorded. id NULL: nothing is ever recorded, no lock is needed, and of *view state, reason and failed_compare are set. Never FROZEN when
 *  nothing is written. UNDONE: a step said STEP_NOTHING. */
MUST_CHECK enum segment_outcome segment_execute(struct segment *segment, uint32_t writer, const struct lane_id *id, struct segment_items *items,
                                                struct lane_view *view, bool wait);

/** Returns space in the writer's redo record for the store_bytes of a step that segment_execute() is running. The step may compute the data of its first
 *  stores there, in their order and without gaps. If it then has exactly `stores_max` stores, that data is not copied. It must not have more. */
uint8_t *segment_get_step_buffer(const struct segment *segment, uint32_t writer, uint32_t stores_max);

/** Prepare a transaction: DONE, and *view is what is recorded: PREPARED, or ABORTED for LANE_BUSY, LANE_COMPARE, LANE_FROZEN or LANE_MEMORY (no room for its
 *  record; then nothing is locked). At most GRID_NODES_MAX participants; they are only kept. */
MUST_CHECK enum segment_outcome segment_prepare(struct segment *segment, uint32_t writer, const struct lane_id *id, struct segment_items *items,
                                                const struct lane_participant *participants, uint32_t participant_count, struct lane_view *view, bool wait);

/** Store the writes of a PREPARED transaction, release its locks; the lane is COMMITTED. Also in a frozen segment: who froze it waits for this. */
MUST_CHECK enum segment_outcome segment_commit(struct segment *segment, uint32_t writer, const struct lane_id *id, bool wait);

/** Record that a transaction is aborted: a PREPARED one, whose locks are released, or one that was not seen here before and never will be prepared. */
MUST_CHECK enum segment_outcome segment_abort(struct segment *segment, const struct lane_id *id, enum lane_reason reason, bool wait);

/* ---- who meets locked lines; any thread, no lock ---- */

/** The first line that is in the way of a read, or of a write, of a range with bytes. False: none is by now. */
bool segment_find_lock(const struct segment *segment, uint64_t offset, uint64_t length, bool write, uint64_t *line);

/** The line that the calling thread has met last, when an operation returned SEGMENT_LOCKED; *write: that wanted to write it. False: it is free by now. */
bool segment_last_conflict(const struct segment *segment, uint64_t *line, bool *write);

struct layout_lock;

/** Called by whoever has decided a prepared transaction, with the lines that are unlocked by now; the caller has a session's lock. */
typedef void (*segment_unlocked)(void *arg, const struct layout_lock *locks, uint32_t count);

/** Before anything is decided. */
void segment_set_unlocked(struct segment *segment, segment_unlocked unlocked, void *arg);

/* ---- all of them; any thread, no lock ---- */

/** Find the next PREPARED lane from *session, *lane on, that one included. False: there is none. Whether it still is one, only a view under the session's lock
 *  says. */
bool segment_next_prepared(const struct segment *segment, uint32_t *session, uint32_t *lane);

/** Is one of them so long that its record lies beside the segment, where older servers do not look? */
bool segment_has_long_prepared(const struct segment *segment);

struct segment_transaction_counts {
    uint32_t sessions;       /* that clients have */
    uint32_t prepared;       /* transactions that are prepared, or being committed */
    uint64_t record_bytes;   /* room for records that do not fit into their lane, */
    uint64_t record_bytes_used;
};
void segment_count_transactions(struct segment *segment, struct segment_transaction_counts *counts);

#endif
