/* SPDX-License-Identifier: Apache-2.0 */
/** The thread that writes and syncs the node's journal. It is a receiver of the change feed (feed.h), so replies wait
 *  until their changes are durable.
 *
 *  Each round appends all pending records, syncs them as a group, and confirms them. If the disk fails, the server must
 *  refuse new changes (journal_writer_refuses_changes), and the thread retries each second from the records in memory.
 *  Replies do not wait for a new journal until its first base is durable.
 *
 *  In asynchronous mode (journal = "1s"), the thread syncs four times a second, and replies do not wait while all
 *  changes older than a second are durable. If the disk falls further behind, they wait as usual. So a power cut loses
 *  at most one second of acknowledged changes. */
#ifndef SERVER_JOURNAL_WRITER_H
#define SERVER_JOURNAL_WRITER_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "storage/journal/journal.h"

struct feed;
struct journal_writer;
struct persistent_state;
struct segment;
struct sync_recorder;

struct journal_writer_options {
    bool async; /* asynchronous mode: replies may be a second ahead of the disk */
    /* borrowed; not yet in use, and prepared by segment_journal_attach() or segment_journal_resume() */
    struct segment *segment;
    struct feed *feed;       /* borrowed; the segment's change feed */
    struct journal *journal; /* ownership passes to the writer, even on failure */
    bool is_new;             /* the journal is empty */
    uint64_t max_bytes;      /* a longer file is shrunk to this size; 0 for no limit */
    uint64_t feed_capacity;  /* capacity of the feed, from feed_capacity() */
    bool awaits_first_base;  /* replies wait until a new journal has its first base */
    bool follows;            /* the records come from the node's primary (follower.h) */
    /* for a primary with two copies: the history and the LSN of the next record; otherwise zero */
    struct journal_stamp start;
    struct persistent_state *state; /* borrowed */
    struct sync_recorder *recorder; /* borrowed; may be NULL */
};

/** Returns true if the journal has space for a new base, or the rest of an interrupted one, and for concurrent client
 *  writes. It may not if servers were killed again and again under load; then it must be re-created. */
bool journal_writer_has_space(const struct journal *journal, uint64_t segment_size, uint64_t feed_bytes);

/** Creates the writer and turns on the recording of changes. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status journal_writer_open(struct journal_writer **writer,
                                                 const struct journal_writer_options *options, struct err *err);

/** Starts the threads. With `wait`, blocks until the journal has a complete base, which can take long for a large
 *  segment.
 *  Errors: those of pthread_create(3), and with `wait` those of the disk. */
MUST_CHECK enum mcomp_status journal_writer_start(struct journal_writer *writer, bool wait, struct err *err);

/** Announces shutdown. If the disk then fails, waiting replies are dropped instead of blocking the shutdown. Accepts
 *  NULL. */
void journal_writer_begin_stop(struct journal_writer *writer);

/** Flushes the remaining records and stops the threads. No thread may still change the segment. Blocks while the
 *  disk hangs, as a stage of net/daemon/deadline.h. Accepts NULL. */
void journal_writer_stop(struct journal_writer *writer);
void journal_writer_free(struct journal_writer *writer);

/** Detects a sync that hangs. Call it once a second, from any thread. */
void journal_writer_check_disk(struct journal_writer *writer);

/** Returns for how long the write or sync in progress has run, or 0. Any thread. */
uint64_t journal_writer_busy_ns(const struct journal_writer *writer);

/** Returns the duration of the last sync if that was slow, or 0. Any thread. */
uint64_t journal_writer_slow_sync_ns(const struct journal_writer *writer);

/** Returns the durable position that is stored in the file's header. It catches up with the last change within a
 *  second. Thread-safe. */
uint64_t journal_writer_recorded_position(const struct journal_writer *writer);

/** Reports a bad block that journal_scrub_step() has found. The writer then appends a new base, so that a replay no
 *  longer needs the block. Any thread. */
void journal_writer_report_damage(struct journal_writer *writer, uint64_t base_position, uint64_t offset);

/** Returns true if changes must be refused because the journal cannot store them. Returns false for NULL. Any
 *  thread. */
static inline bool journal_writer_refuses_changes(const struct journal_writer *writer)
{
    return writer && atomic_load_explicit((const _Atomic bool *)writer, memory_order_relaxed);
}

/** Records a mark, a point in time that all nodes' journals share (snapd/past/marker.h). `time_ns` is by the leader's
 *  steady clock. Writes must be frozen on all nodes. shift_ns and measured are as for timeline_observe(). Set `idle` if
 *  no node has changed since an earlier common mark; writing may then be deferred. Returns false, and records nothing,
 *  unless the time is later than that of all earlier marks. With two copies, the mark is written only once the backup
 *  has confirmed it, so a deposed primary never shows data that was not acknowledged. Thread-safe, like the next four
 *  functions. */
MUST_CHECK bool journal_writer_add_mark(struct journal_writer *writer, uint64_t time_ns, uint64_t shift_ns,
                                        bool measured, bool idle);

/** Returns true if the node has not changed since its newest mark. Writes must be frozen. */
bool journal_writer_is_at_mark(struct journal_writer *writer);

/** Records an earlier mark again, after the node has rolled back to it. */
void journal_writer_repeat_mark(struct journal_writer *writer, uint64_t time_ns);

/** Returns the steady-clock time of the newest mark, or 0. Sets *shift_ns to the shift that was recorded with it (see
 *  timeline_observe()). */
uint64_t journal_writer_newest_mark(struct journal_writer *writer, uint64_t *shift_ns);

/** Converts the steady-clock time of a mark to the leader's wall-clock time. */
uint64_t journal_writer_mark_utc(struct journal_writer *writer, uint64_t time_ns);

enum journal_state {
    JOURNAL_STATE_FIRST, /* no usable base (checkpoint) exists yet, so the journal protects nothing */
    JOURNAL_STATE_WHOLE, /* all acknowledged changes are durable */
    JOURNAL_STATE_FAILS  /* the disk fails, so changes are refused */
};

struct journal_writer_status {
    bool has_updates; /* see journal_info */
    enum journal_state state;
    uint32_t percent;        /* progress of the first base */
    uint64_t bytes;          /* size of the ring */
    uint64_t used;           /* bytes in use */
    uint64_t syncs;          /* number of syncs since the start */
    uint64_t sync_ns;        /* total time of all syncs */
    uint64_t slow_syncs;     /* syncs that took longer than JOURNAL_SLOW_NS */
    uint64_t slow_sync_ns;   /* duration of the last such sync if most recent ones were slow, otherwise 0 */
    uint64_t unmarked_ns;    /* time since the last synced or deferred mark, or since the start */
    uint64_t last_change_ns; /* wall-clock time of the last change on disk, up to a second too early; 0 if unknown */
    bool late;               /* in asynchronous mode, replies wait because the disk is over a second behind */
    char problem[ERR_TEXT_BYTES]; /* the error, in state JOURNAL_STATE_FAILS */
    enum reason reason;           /* the code for `problem` */
};
#define JOURNAL_SLOW_NS UINT64_C(100000000)

/** Copies the writer's current state and counters. Any thread. */
void journal_writer_get_status(struct journal_writer *writer, struct journal_writer_status *status);

#endif
