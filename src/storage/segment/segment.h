/* SPDX-License-Identifier: Apache-2.0 */
/** The segment: k bytes in POSIX shared memory that outlive the server, with atomic operations on them.
 *
 *  All addresses here are offsets into the segment, 0 … size-1, in bytes. docs/internals/segment.md has the layout and the argument
 *  why no half-done write is ever seen. One server process at a time has a segment open (a lock on the object). */
#ifndef STORAGE_SEGMENT_SEGMENT_H
#define STORAGE_SEGMENT_SEGMENT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <time.h>

#include "base/err.h"
#include "base/journal_point.h"

struct segment; /* opaque; made by segment_open */

/** With a node's number: the memory of its second process. */
#define SEGMENT_SECOND (UINT32_C(1) << 31)

/** What a segment is opened with. */
struct segment_options {
    const char *grid;     /* name, 1 … GRID_NAME_BYTES_MAX bytes */
    uint32_t node;        /* this node's number */
    bool second;          /* this is its second process, which has memory of its own */
    bool copies;          /* another process may have newer bytes, and the caller knows whose are served. Else a segment for which that is so is refused */
    uint32_t nodes;       /* N, without added nodes; recorded, and checked when attaching */
    uint64_t size;        /* k, bytes; a multiple of PAGE_BYTES */
    uint32_t writers;     /* threads that write: each has a redo record of its own, numbered 0 … writers-1 */
    uint64_t redo_bytes;  /* largest sum of lengths of one write operation */
    uint64_t record_bytes; /* records have room for so much, if that is more: a segment that is opened in turn for writing and with `follow` need not change */
    bool lost;            /* the node had memory: if there is none, the new one is made as one that may not be served, SEGMENT_RESTORE_PART */
    bool restore;         /* the bytes are to be replaced by those of a snapshot: as segment_restore_begin(), before anything else can fail. But not if this
                             was done before with the same one: later writes stay */
    uint64_t restore_file; /* restore: tells that snapshot from others; 0: nobody knows */
    bool restored_before; /* restore: it is known to have been done, though the segment may not remember it */
    bool captures;           /* a snapshot process attaches, beside the server: it never advises to delete the segment */
    bool opens_again;        /* this process will do so after segment_close(), perhaps in another way: it takes no time then */
    bool prefault;           /* a thread maps the pages behind the caller's back, and not each operation its own (prefault.h) */
    bool follow;             /* it is used for segment_apply() alone (changes.h): what transactions left there is not looked at */
    bool journal;            /* the caller sees to it that all changes go to the segment's journal (journaled.h) */
    bool replay;             /* with `follow`: the segment is made anew from a journal */
    uint64_t preserve_limit; /* bytes of preserved pages that a snapshot may use; 0: none, snapshots of pages that change are not possible */
    uint32_t preserve_keep_s; /* after a snapshot their memory stays for the next one for so long, if there is plenty; 0: it goes at once */
};

struct segment_info {
    uint64_t id;                /* random, of the memory; survives restarts */
    uint64_t attach_count;      /* this one included */
    uint64_t writes_finished;   /* redo records of a killed predecessor that segment_open carried out */
    bool created;               /* made anew by this open */
    bool restoring;             /* options.restore: the caller is to replace the bytes now */
};

/** Attach to the node's segment, or make it, allocated in full and zero, when there is none. Finishes what a killed predecessor
 *  had begun before it returns. Blocks (allocation of k bytes).
 *  Errors: RESOURCE_EXHAUSTED  /dev/shm is too small (says how much is missing)
 *          FAILED_PRECONDITION the existing segment has another k, N, grid, node or format (says which, and `mcompd --reset`), or another
 *                              process has it open (names its pid), or another user owns it
 *          PERMISSION_DENIED   the object may not be opened
 *          DATA_LOSS           the segment is damaged: its header fails its checksum, it is cut short, a redo record or that of a transaction makes no
 *                              sense. */
MUST_CHECK enum mcomp_status segment_open(struct segment **segment, const struct segment_options *options, struct err *err);

/** Whether the bytes may be served. Kept in the segment: it outlives the server. */
enum segment_restore_state {
    SEGMENT_RESTORE_NONE = 0,    /* they may */
    SEGMENT_RESTORE_PART = 1,    /* they are in part those of a snapshot */
    SEGMENT_RESTORE_COMPLETE = 2 /* all are; but whoever restores has not said yet that the whole grid has its bytes */
};

/** New memory turns out to stand where the node had lost bytes. If nothing was written to it, it may not be served from now on, as with options.lost; returns
 *  whether that is so. In the state NONE, while no operation runs. */
bool segment_lose(struct segment *segment);

/** When the memory was found gone for which this segment was made, seconds since 1970; 0: it was not, or the bytes have been replaced. Any thread. */
uint32_t segment_lost_s(const struct segment *segment);

/** Snapshots of rounds below this one show memory that the node has lost. 0: it has lost none; SEGMENT_LOST_NO_ROUND: all that were ever taken. */
#define SEGMENT_LOST_NO_ROUND UINT32_MAX

/** Keep in the segment what tells the snapshot from others that a server was last started with: options.restore_file. */
void segment_set_start_file(struct segment *segment, uint64_t file);
uint64_t segment_start_file(const struct segment *segment);

/** Reserve numbers for locks: `count` from the returned one on, which is at least `least`. No server has had any of them with this memory. Any thread. */
uint64_t segment_reserve_lock_numbers(struct segment *segment, uint64_t least, uint64_t count);

/** Whether a client keeps data of its own in the last bytes of the grid, so that no directory of regions may be made there. Of the last node. Any thread. */
void segment_set_end_used(struct segment *segment, bool used);
bool segment_end_is_used(const struct segment *segment);

/** Somebody took the node back to a snapshot; round: the last one before. Kept for whoever serves these bytes, or a copy of them, later. */
void segment_set_back(struct segment *segment, uint64_t file, uint32_t round);
/** 0: nobody did. */
uint32_t segment_back(const struct segment *segment, uint64_t *file);

/** A restore: the one under way, or the last. All zero after one by segment_open with `restore`. */
struct segment_restore {
    uint64_t id;    /* its client's number for it */
    uint64_t file;  /* what tells its file from others */
    uint32_t round; /* of the snapshot */
    uint32_t node_count; /* node count that the restore was planned for, or 0 for the initial count; not stored */
};

/* One thread at a time for the next four, and for segment_restore_write the same that are kept from being served: no other operation runs. */

/** The bytes are about to be replaced: from here on they may not be served. All sessions end, with their transactions. */
void segment_restore_begin(struct segment *segment, const struct segment_restore *restore);
/** All bytes are replaced, but not served yet. */
void segment_restore_complete(struct segment *segment);
/** All bytes are replaced, after segment_open with `restore` or segment_restore_complete, or are to be the zeros of new memory: the segment may be served. From
 *  now on writes count as changes since all rounds that are known, as of segment_raise_max_round(). */
void segment_restored(struct segment *segment);
enum segment_restore_state segment_restore_get(const struct segment *segment, struct segment_restore *restore);

/** Store data at [offset, offset+length), and zeros in the zero_bytes behind it. Not atomic, not redone after a crash, and no page is preserved: for a segment
 *  in state PART, of which no operation and no capture is under way. Any number of threads. False (try only): a semaphore is taken, nothing was done. */
bool segment_restore_write(struct segment *segment, uint64_t offset, uint64_t length, const void *data, uint64_t zero_bytes, bool try);

/** What there is of a node's memory, to somebody who does not take it over: another process may have it open. */
struct segment_found {
    bool exists;
    bool marked; /* another process may have newer bytes: segment_options.copies */
    bool replaying; /* it was to be made from a journal, and is not whole */
    uint64_t journal; /* id of the journal that has all changes; 0: there is none */
    uint64_t journal_last; /* offset in it of the last block that is on the disk; 0: none is */
    bool is_fresh_replay; /* it was rebuilt from the journal, and no block was appended since */
    bool lost;   /* it was made in place of lost memory, and not served since */
    bool resyncing; /* a resync into it was interrupted */
    bool has_stale_redo; /* it is a follower's memory, with a redo record that a takeover by 0.9 would apply to newer data */
    bool whole;  /* its bytes are not lost, nor in part those of a snapshot or of another copy */
    uint64_t generation; /* of two whole copies, the one with the higher number is the newer: see segment_bump_generation() */
    uint32_t max_round; /* the highest round that ever froze it */
    uint32_t last_cut;  /* round of its last snapshot, or a later one; 0 if there was none */
    uint32_t first_cut; /* round of its first snapshot; 0 if there was none, or it is unknown */
    uint32_t back_round; /* this and back_file are the results of segment_back() */
    uint64_t back_file;
    uint32_t initial_nodes; /* segment_options.nodes */
    uint32_t node_count;    /* number of nodes including added ones, or 0 if none was added */
    uint64_t joined_ns;     /* when this added node joined or, on an initial node, the first node was added; ns since 1970, or 0 if unknown */
};

/** node: perhaps with SEGMENT_SECOND. Errors: PERMISSION_DENIED and the like; that there is none is no error. */
MUST_CHECK enum mcomp_status segment_find(const char *grid, uint32_t node, struct segment_found *found, struct err *err);

/** Whether a process serves the memory now, and does not only keep a copy there. Never waits. */
bool segment_is_served(const char *grid, uint32_t node);

/** segment_close() will follow, and the process end: have less to do then, while requests are still served. Blocks for at most two seconds. */
void segment_close_soon(struct segment *segment);

/** Explains a missing segment to a process that cannot tell whether a server runs. */
#define SEGMENT_MISSING_TEXT "its file in /dev/shm was deleted, or the server has not run yet; see 'mcomp status'"

/** Returns true if a file of the segment was deleted from /dev/shm. The lock file does not count, since the segment has locks too. Any thread. */
bool segment_has_deleted_file(struct segment *segment);

/** Returns true if a file was deleted, and segment_close() could create it again. Accepts NULL. Any thread. */
bool segment_needs_rescue(struct segment *segment);
#define SEGMENT_RESCUE_POLL_S 1. /* interval at which servers call it */

/** Sets segment_found.is_fresh_replay for a closed segment whose journal has all its data. Errors: those of shm_open(3). */
MUST_CHECK enum mcomp_status segment_mark_fresh_replay(const char *grid, uint32_t node, struct err *err);

/** Detach; the memory stays, and is copied into new files if they were deleted. No operation may be running. NULL is allowed. */
void segment_close(struct segment *segment);

/** Remove the node's segment and all its bytes; node: perhaps with SEGMENT_SECOND. OK also if there was none. Errors: FAILED_PRECONDITION if a process has it
 *  open. */
MUST_CHECK enum mcomp_status segment_remove(const char *grid, uint32_t node, struct err *err);

struct segment_info segment_info(const struct segment *segment);
uint64_t segment_size(const struct segment *segment);
/** What readers in other processes find in layout_reading.allowed while they may read: now, or when a restore is over. Any thread. */
uint64_t segment_reading(const struct segment *segment);
/** Lets readers in other processes read until this time of CLOCK_MONOTONIC. Any thread. */
void segment_extend_reading(const struct segment *segment, uint64_t until_ns);
/** Returns true if a program has a view of any byte in this nonempty range, which it reads without validation. Any thread. */
bool segment_is_viewed(const struct segment *segment, uint64_t offset, uint64_t length);

/** HelloResult.region_epoch: another number after segment_renew_region_epoch(), each start of a server, and each restore; the numbers of another segment
 *  differ. Readers in other processes notice it, too. Any thread. */
uint64_t segment_region_epoch(const struct segment *segment);
void segment_renew_region_epoch(const struct segment *segment);

/** Returns the name of the shared-memory object, for shm_open(). */
const char *segment_object_name(const struct segment *segment);

/** Returns the version of the saved name table that tells who owns the segment's data, or 0 if none does. The version outlasts the server. A restore, a
 *  replay and a server of an older release reset it. Any thread. */
uint64_t segment_names_version(const struct segment *segment);
void segment_set_names_version(struct segment *segment, uint64_t version);

/* ---- operations ----
 * Any thread; ranges must lie inside the segment (asserted: the caller has checked). Each is atomic against all others: it takes
 * effect at one instant, readers of the range see all of it or nothing, and after a crash of the process it is wholly there or wholly
 * absent, and there if it had returned. `writer` is the caller's redo record; two threads never use one at the same time.
 * wait: the call may sleep on a semaphore. Else it never waits, and returns BUSY, with nothing done, when one is taken.
 * What changes bytes is refused while the segment is frozen, and what meets the lines of a prepared transaction while that is undecided; nothing waits
 * for the end of either in here. */

enum segment_outcome {
    SEGMENT_DONE,
    SEGMENT_BUSY,   /* without wait only: a semaphore is taken; nothing was done */
    SEGMENT_FROZEN, /* a snapshot holds writers for a moment; nothing was done */
    SEGMENT_LOCKED, /* a prepared transaction (transaction.h) will write some line of the range, or has read one that would be changed; nothing was
                       done, and nothing can be before the transaction is decided */
    SEGMENT_UNDONE, /* a step (step.h) wanted nothing to be done yet, or a transaction waits for its compares */
    SEGMENT_MIGRATING /* a step must wait for a migration of its structure; nothing was done */
};

/** Let the processor fetch what an operation at offset will touch first; for a caller that knows its next operations. Changes nothing. */
void segment_prefetch(const struct segment *segment, uint64_t offset);
void segment_prefetch_write(const struct segment *segment, uint64_t offset);

/** Copy [offset, offset+length) to buf. Readers never exclude readers. Never FROZEN. */
MUST_CHECK enum segment_outcome segment_read(struct segment *segment, uint64_t offset, uint64_t length, void *buf, bool wait);

/** A look at bytes without permits, in up to SEGMENT_GLANCES stripes. It begins as {0}. */
#define SEGMENT_GLANCES 3u
struct segment_glance {
    uint32_t count;
    uint64_t stripe[SEGMENT_GLANCES], sequence[SEGMENT_GLANCES];
};

/** The bytes of a range, which may change at any moment: the caller must expect anything, and load what it checks only once. NULL: the range is not in
 *  one stripe, or something is being stored or locked there. */
const uint8_t *segment_look(const struct segment *segment, struct segment_glance *glance, uint64_t offset, uint64_t length);
/** Did all that was looked at stand still? Else what was found there makes no sense. */
MUST_CHECK bool segment_stood_still(const struct segment *segment, const struct segment_glance *glance);

/** Hold the range still and return its bytes for direct use (zero-copy sends); NULL when a writer is in it, or a transaction has locked a line of it.
 *  Between hold and release the caller must not sleep, nor begin another operation. */
const void *segment_hold_try(struct segment *segment, uint64_t offset, uint64_t length);
void segment_release(struct segment *segment, uint64_t offset, uint64_t length);

MUST_CHECK enum segment_outcome segment_write(struct segment *segment, uint32_t writer, uint64_t offset, uint64_t length, const void *data, bool wait);

/** *before = the 64-bit little-endian word at offset, which becomes *before + delta modulo 2^64. */
MUST_CHECK enum segment_outcome segment_add(struct segment *segment, uint32_t writer, uint64_t offset, uint64_t delta, uint64_t *before, bool wait);

/** *found = the word at offset; when it equals expected, it becomes desired. */
MUST_CHECK enum segment_outcome segment_cas(struct segment *segment, uint32_t writer, uint64_t offset, uint64_t expected, uint64_t desired,
                                            uint64_t *found, bool wait);

/* ---- what was written, page by page ----
 * Any thread. The numbers outlive the server. */

/** The time that writes are marked with from now on, seconds since 1970; to be called about once a second. */
void segment_set_time(struct segment *segment, time_t now);

/** Number of writes that have touched the page of PAGE_BYTES at offset, ever. When it is the same as before, so are the page's bytes: a write changes it
 *  before it is over, and who reads the bytes after this call sees all writes that are in the number. */
uint64_t segment_page_writes(const struct segment *segment, uint64_t offset);

struct segment_writes {
    uint64_t count;   /* writes to all pages that the range touches; one that touches several counts for each */
    uint32_t last_s;  /* the last of them, seconds since 1970; 0: there was none */
    uint32_t written; /* pages that have ever been written to */
    uint32_t changed; /* pages that have been written to since the cut of since_round */
};

/** Of a range of at most 2^32 - 1 pages, which takes a microsecond for some thousand. */
void segment_get_writes(const struct segment *segment, uint64_t offset, uint64_t length, uint32_t since_round, struct segment_writes *writes);

/** Is a transaction prepared that may write to the range? Ask before segment_get_writes(), which knows what was committed by then. */
bool segment_may_be_written(const struct segment *segment, uint64_t offset, uint64_t length);

/** Round of the snapshot whose bytes the segment still has: since its cut, or since they were restored from it, nothing was written, and no transaction is
 *  prepared that may. 0: there is none, or it is not known. Takes as long as segment_get_writes() of all pages at most. */
uint32_t segment_unchanged_since(struct segment *segment);

/* ---- snapshots: for one thread of the server, its agent ----
 * A round freezes the segment, waits until it is drained, cuts it and thaws it; from the cut on writers preserve what the snapshot process
 * (capture.h) has not read yet. Whether a round may do so is not decided here. */

/** From now on operations that change bytes are refused; those under way go on. It must not be frozen (asserted). */
void segment_freeze(struct segment *segment);
/** Wait until no operation is changing bytes in a frozen segment, and no transaction is prepared in it: what is decided of one, is carried out. False: not
 *  within timeout_ms. */
bool segment_wait_drained(struct segment *segment, uint32_t timeout_ms);
/** Cut: what the bytes are now is what the capture of this round will show. The segment must be frozen, and have been found drained (asserted).
 *  Ends an earlier capture. */
void segment_cut(struct segment *segment, uint32_t round);
/** Operations are accepted again. It must be frozen (asserted). */
void segment_thaw(struct segment *segment);
/** Any thread; what it says may be over when it returns. */
bool segment_is_frozen(const struct segment *segment);

/** The capture of this round ends, if it is live; writers preserve nothing any more. Any thread. */
void segment_capture_end(struct segment *segment, uint32_t round);
/** Round of the last cut, 0 if there was none, and whether its capture is live; writers and the snapshot process may end it at any time.
 *  Any thread. */
uint32_t segment_last_cut(const struct segment *segment, bool *capture_live);

/** Is another number whenever the snapshot process has captured more. Any thread. */
uint32_t segment_capture_progress(const struct segment *segment);

/** Memory that preserved pages take now, or that is kept for them, in bytes. Any thread. */
uint64_t segment_preserved_bytes(const struct segment *segment);

/** The highest round that ever froze the segment; outlives the server. */
uint32_t segment_max_round(const struct segment *segment);
void segment_set_max_round(struct segment *segment, uint32_t round);
/** Outside of rounds: snapshots up to this one are known, so that the next ones get higher numbers. */
void segment_raise_max_round(struct segment *segment, uint32_t round);

/* The mailbox: how the snapshot process asks. mailbox.c says how it goes on after either side died in the middle. */

enum segment_command_kind {
    SEGMENT_COMMAND_FREEZE = 1, /* answered when the segment is drained, or at once with OLD, BUSY or RESTORING */
    SEGMENT_COMMAND_CUT = 2,
    SEGMENT_COMMAND_UNFREEZE = 3,
    SEGMENT_COMMAND_END = 4, /* not answered: the capture is over */
    /* For a mark: as FREEZE, CUT and UNFREEZE, but no snapshot is taken, and numbers of rounds have nothing to do with it. */
    SEGMENT_COMMAND_HOLD = 5, /* answered with FROZEN or BUSY */
    SEGMENT_COMMAND_MARK = 6,
    SEGMENT_COMMAND_RELEASE = 7
};

struct segment_command {
    uint32_t kind; /* enum segment_command_kind; nothing else is ever returned */
    uint32_t round;
    uint32_t lease_ms; /* FREEZE, HOLD */
    uint32_t node_count; /* FREEZE, HOLD: the nodes that take part, or 0 for the initial ones */
    uint64_t mark;     /* HOLD, MARK, RELEASE: which one */
    uint64_t time_ns;  /* MARK: when all nodes were held, as a steady time (base/steady_clock.h) */
    uint64_t shift_ns; /* MARK: the shift of that clock */
    bool measured;     /* MARK: the same clock has run since the previous mark */
    bool idle;         /* MARK: no node has changed since an earlier common mark */
    struct journal_point seen[JOURNAL_POINTS]; /* MARK: what other nodes have replied to HOLD */
    uint32_t sequence; /* of the mailbox, for the answer */
};

enum segment_answer_result {
    SEGMENT_ANSWER_FROZEN = 1,
    SEGMENT_ANSWER_OLD = 2,
    SEGMENT_ANSWER_BUSY = 3,
    SEGMENT_ANSWER_CUT = 4,
    SEGMENT_ANSWER_REFUSED = 5,
    SEGMENT_ANSWER_OK = 6,
    SEGMENT_ANSWER_RESTORING = 7, /* to FREEZE: the bytes are being replaced, and show nothing worth a snapshot */
    SEGMENT_ANSWER_GROWN = 8      /* to FREEZE and HOLD: the command leaves out an added node */
};

struct segment_answer {
    uint32_t result; /* enum segment_answer_result */
    uint32_t max_round;
    uint64_t pause_ns; /* CUT */
    uint64_t last_time_ns, last_shift_ns; /* FROZEN, to HOLD: of the node's newest mark, or 0 */
    bool idle;                            /* FROZEN, to HOLD: the node has not changed since its newest mark */
    struct journal_point durable;         /* FROZEN, to HOLD: how far the node's journal is durable */
};

#define SEGMENT_NO_TIMEOUT UINT32_MAX

/** Wait for a command. False: none within timeout_ms; or the frozen segment has drained (segment_wait_drained with 0 says so); or
 *  segment_mailbox_interrupt; or a capture that was live has ended. Also gets and gives back the memory for preserved pages, so the agent
 *  should always be in here. */
bool segment_mailbox_wait(struct segment *segment, uint32_t timeout_ms, struct segment_command *command);
/** Answer a command, at any time; dropped when the snapshot process has asked something else since. */
void segment_mailbox_answer(struct segment *segment, const struct segment_command *command, const struct segment_answer *answer);
/** Let the agent's present or next wait return at once. Any thread. */
void segment_mailbox_interrupt(struct segment *segment);

#endif
