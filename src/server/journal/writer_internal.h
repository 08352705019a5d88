/* SPDX-License-Identifier: Apache-2.0 */
/** The state of a journal's writer, and the functions that its files share. They run on the writer's thread unless
 *  noted. Private to this directory. */
#ifndef SERVER_JOURNAL_WRITER_INTERNAL_H
#define SERVER_JOURNAL_WRITER_INTERNAL_H

#include <pthread.h>

#include "server/journal/base.h"
#include "server/journal/follower.h"
#include "server/request/feed.h"

#define HANG_NS UINT64_C(10000000000) /* a sync that takes this long counts as failed */
#define QUEUED_MARKS 8u               /* capacity of the queue of unwritten marks */
/* free space needed to start a base, in base sizes: one for it, one for concurrent writes, one for an interrupted
 * base */
#define RESERVED_BASES 3u

/** What a follower's journal is in the middle of, as of its last block. */
struct follower_state {
    bool in_gap;
    bool is_in_sync; /* a replay up to `in_sync_from` or later gives the data that the primary had at that LSN */
    uint64_t in_sync_from;
    enum {
        CHECKPOINT_NONE, /* none is running, or the journal lacks its start */
        CHECKPOINT_ARRIVING,
        CHECKPOINT_RECEIVED /* it is complete, but not the base yet */
    } checkpoint;
};

struct follower {
    struct follower_state state;
    uint64_t history, predecessor;
    /* Shared with the thread that applies records. */
    _Atomic uint32_t request;  /* enum journal_follower_start of a pending journal_follower_attach(), or 0 */
    struct journal_stamp next; /* its argument */
    _Atomic uint64_t committed;
    _Atomic uint32_t percent; /* progress of the checkpoint */
    _Atomic bool wants_checkpoint, is_full, has_ended;
};

struct journal_writer {
    _Atomic bool refuses_changes; /* must be first, for journal_writer_refuses_changes() */
    struct receiver receiver;
    struct journal_writer_options options;
    struct journal_base *base; /* owned */
    uint64_t journal_id;       /* constant for a primary */
    pthread_t thread;
    bool started;
    /* Used only by the writer thread. */
    enum journal_job job;          /* current job of the base thread */
    struct journal_location begin; /* where the base in progress starts */
    uint64_t last_base_end;        /* position after the last base that this writer has completed, or 0 */
    uint64_t updates_end;          /* no record from this position on holds an update */
    struct journal_fork fork;      /* the header's fork when the writer was opened; constant */
    uint64_t lsn_offset;           /* LSN minus position; constant, and readable by any thread, for a primary */
    struct follower follower;
    bool paused; /* the node is not serving clients, as during a restore */
    /* position from which replies wait for a new journal; 0 until its first base (checkpoint) is recorded */
    uint64_t awaited;
    /* when the file was last checked, and when its header last had the durable position; monotonic */
    uint64_t verified_ns, header_updated_ns;
    uint64_t evidence_version; /* evidence_version() as of the last header that was written for it */
    uint64_t mark_written_ns;  /* when a mark was last written, monotonic; 0 if never, or if a write has failed since */
    /* Shared between threads. */
    _Atomic bool ends_idle; /* the last block on disk may be an idle block, so replies must not run ahead of it */
    _Atomic uint64_t header_position;  /* copy of journal_recorded_position() */
    _Atomic uint64_t durable_position; /* copy of journal_durable_position() as of the last sync */
    /* arguments of a pending journal_writer_report_damage(); the offset is 0 if there is none */
    _Atomic uint64_t bad_offset, bad_base_position;
    _Atomic bool damaged;     /* a replay from the newest base would fail */
    _Atomic bool has_updates; /* copy of journal_info.has_updates */
    _Atomic bool sleeping, is_complete;
    _Atomic bool has_request;                    /* there is work other than records, such as a finished job */
    _Atomic uint32_t wanted_flags, stored_flags; /* enum journal_flag */
    _Atomic uint64_t checkpoint_request; /* 1 + the position of a pending journal_writer_request_checkpoint(), or 0 */
    /* position from which a partner needs the records to use the running checkpoint; UINT64_MAX if none is needed */
    _Atomic uint64_t checkpoint_from;
    _Atomic bool expedites_checkpoint; /* a journal_writer_expedite_checkpoint() is pending */
    _Atomic bool expedited;            /* async mode: a reply is waiting, so sync now */
    _Atomic bool stopping;             /* the server is shutting down */
    _Atomic bool must_exit;            /* no thread changes the segment any more */
    _Atomic bool given_up;             /* the disk failed during shutdown, and waiting replies were dropped */
    _Atomic bool is_detached;   /* the ring no longer keeps records for this writer (detached.h); set under `lock` */
    _Atomic bool has_recovered; /* it is detached, and the disk works again */
    _Atomic uint64_t timeline_version; /* see journal_writer_timeline_version() */
    _Atomic uint64_t shared_mark_ns;   /* a primary's copy of shared_mark.last_ns */
    _Atomic uint64_t last_change_ns;   /* copy of journal_last_change_utc() */
    _Atomic uint64_t io_started_ns;    /* start of the write or sync in progress, or 0 */
    _Atomic uint64_t syncs, sync_ns, slow_syncs, used, ring_bytes;
    _Atomic uint8_t slow_history;              /* a bit for each of the last 8 syncs, set if it was slow */
    _Atomic uint64_t slow_sync_ns, slow_at_ns; /* duration and monotonic end time of the last slow sync */
    pthread_mutex_t lock;                      /* guards the fields below */
    pthread_cond_t work;                       /* signalled when there are records to write */
    pthread_cond_t changed; /* signalled when the journal becomes complete or fails, or the thread exits */
    struct err problem;     /* the current failure, or MCOMP_OK */
    bool exited;
    struct journal_stamp stamp;                    /* see journal_writer_get_stamp() */
    struct journal_mark last_mark;                 /* the newest mark, merged with earlier ones at the same position */
    struct journal_mark marks[QUEUED_MARKS];       /* marks not yet written, oldest first */
    struct feed_ticket mark_tickets[QUEUED_MARKS]; /* each mark is written only once its ticket is confirmed */
    uint32_t mark_count;
    /* the last mark that the primary has written, for the follower's journal; its position is an LSN */
    struct journal_mark shared_mark;
    uint64_t newest_mark_ns; /* time of the newest mark, written or not */
    struct timeline mark_timeline;
    uint64_t marked_ns;        /* when the last synced mark was written, or one was deferred; monotonic */
    uint64_t unsynced_mark_ns; /* likewise for a mark that awaits its sync, or 0; only for the writer's thread */
    uint64_t deferred_mark_ns; /* time of the last mark that was deferred */
    bool grid_is_idle;         /* no node had changed at the newest mark */
    /* marks before this position are invalid, because the journal lacks changes from that period */
    uint64_t marks_from;
};

/* ---- disk.c ---- */

/** Wakes the writer's thread. Use the second function for work other than records. Any thread. */
void writer_wake(struct journal_writer *writer);
void writer_request_work(struct journal_writer *writer);

/** Returns true if some records are not on disk yet. */
bool writer_has_records(const struct journal_writer *writer);

/** Like journal_append(), for the records that start at the journal's next position. If they may hold an update, the
 *  header says so first. */
MUST_CHECK enum mcomp_status writer_append(struct journal_writer *writer, uint32_t flags, const uint8_t *records,
                                           size_t bytes, struct err *err);

/** Returns true if a downgrade is requested, and a replay may still meet updates. */
bool writer_must_replace_updates(const struct journal_writer *writer);

/** Returns true if a replay would succeed. Any thread. */
bool writer_has_usable_base(const struct journal_writer *writer);

/** Updates the result of journal_writer_get_stamp(). */
void writer_publish_stamp(struct journal_writer *writer);

/** Starts or stops refusing changes. The first may be called on any thread. */
void writer_report_failure(struct journal_writer *writer, const struct err *err);
void writer_clear_failure(struct journal_writer *writer);

/** Checks the disk, and reports to the deadline. The main thread calls it repeatedly while it waits for the writer.
 *  *consumed keeps the writer's position between calls. */
void writer_watch_stop(struct journal_writer *writer, uint64_t *consumed);

/** Syncs the appended blocks, and tells the segment. `io_started_ns` must be set. Errors: as journal_sync(). */
MUST_CHECK enum mcomp_status writer_sync(struct journal_writer *writer, struct err *err);

/** Writes the header, and reports a failure. Errors: as journal_write_info(). */
MUST_CHECK enum mcomp_status writer_write_header(struct journal_writer *writer, const struct journal_info *info,
                                                 struct err *err);

/** Records in the header that no acknowledged change is missing. If this write fails, a later replay only assigns a new
 *  segment id unnecessarily. */
void writer_clear_lag_flag(struct journal_writer *writer);

/** Returns true if journal_append() has failed because the ring is full. Unlike other errors, that keeps the blocks
 *  since the last sync. */
static inline bool writer_is_out_of_space(enum mcomp_status code, const struct err *err)
{
    return code == MCOMP_RESOURCE_EXHAUSTED && err->sys_errno == 0;
}

/* ---- marks.c ---- */

/** Adds the queued marks up to position `end` to the next block, which must end there. Returns true if it added any. */
bool writer_attach_marks(struct journal_writer *writer, uint64_t end);

/** Records whether the attached marks have reached the disk. Only then does the status count them. */
void writer_finish_marks(struct journal_writer *writer, bool is_synced);

/** Returns true if a node without pending records should write an empty block for its marks. */
bool writer_marks_are_due(struct journal_writer *writer, uint64_t now_ns);

/** Invalidates the marks before `position`. */
void writer_set_marks_from(struct journal_writer *writer, uint64_t position);

/* ---- checkpoints.c ---- */

/** Returns true if the journal has space for this many bases, and for the records that may be pending. */
bool writer_has_space_for(const struct journal_writer *writer, uint32_t bases);

/** Makes replays start at a checkpoint whose records are all synced. Returns false, and reports the failure, if the
 *  header cannot be written. */
bool writer_set_base(struct journal_writer *writer, const struct journal_location *begin, uint64_t end);

/** Shrinks the file if it exceeds journal_size. Returns true if that needs a new base first. No base or gap may be in
 *  progress. */
bool writer_shrink_file(struct journal_writer *writer);

/** Finishes the base (checkpoint) in progress, resumes an interrupted one, or starts a new one before space runs out.
 *  Older blocks are freed only when a base is complete. */
void writer_manage_bases(struct journal_writer *writer);

/* ---- replicated.c ---- */

/** Adopts the flags that the header has, or writes the header if other flags are wanted. */
void writer_init_flags(struct journal_writer *writer);
void writer_store_flags(struct journal_writer *writer);

/** Clears the header's flags that describe the data from before a gap or resync. */
void writer_clear_old_flags(struct journal_writer *writer);

/* ---- detached.c ---- */

/** Tests whether the disk of a detached writer works again. */
void detached_probe_disk(struct journal_writer *writer);

/** Implements journal_writer_request_checkpoint() for a detached writer, whose thread may hang. Call it on the thread
 *  that detached it. */
void detached_request_checkpoint(struct journal_writer *writer, uint64_t position);

/* ---- follower.c ---- */

/** Handles a pending journal_follower_attach(), or writes the pending records. Returns true if it made progress. */
bool follower_write_pending(struct journal_writer *writer);

#endif
