/* SPDX-License-Identifier: Apache-2.0 */
/** The thread that writes the records of all changes to the node's journal. A receiver of the feed (feed.h): no reply leaves before what it says is on the
 *  disk.
 *
 *  It takes all records that there are, writes them, syncs, confirms, and begins again. If the disk fails, new changes are to be refused
 *  (journal_writer_refuses), and it tries again each second: the ring keeps all records that are not on the disk.
 *  With a new journal nothing waits until its first base is on the disk.
 *
 *  lax: replies leave at once as long as the disk has all changes that are older than a second. It gets them four times a second. If it is later than that,
 *  replies wait for it as usual, so a power cut never costs more than what was said in one second. */
#ifndef SERVER_JOURNAL_WRITER_H
#define SERVER_JOURNAL_WRITER_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

struct feed;
struct journal;
struct journal_writer;
struct segment;

struct journal_writer_options {
    bool lax;                /* replies may be a second ahead of the disk */
    struct segment *segment; /* borrowed; not in use yet, and segment_journal_begin() or segment_journal_resume() was called */
    struct feed *feed;       /* borrowed; of this segment */
    struct journal *journal; /* owned from now on, also after an error */
    bool is_new;             /* the journal has nothing yet */
    uint64_t room;           /* feed_room() */
};

/** Is there room for a new base, and what clients write meanwhile? Otherwise the journal is to be made anew: servers were killed again and again in the middle
 *  of one. */
bool journal_writer_has_room(const struct journal *journal, uint64_t segment_size, uint64_t room);

/** From now on all changes are recorded. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status journal_writer_open(struct journal_writer **writer, const struct journal_writer_options *options, struct err *err);

/** Start the threads. wait: until the journal protects the segment, which takes long if that has much data. Errors: those of pthread_create(3), and with `wait`
 *  those of the disk. */
MUST_CHECK enum mcomp_status journal_writer_start(struct journal_writer *writer, bool wait, struct err *err);

/** The server stops. If the disk does not take what waits for it, nothing waits any more, and that is never said. NULL is allowed. */
void journal_writer_begin_stop(struct journal_writer *writer);

/** No thread changes the segment any more: write the rest. False: the disk has not answered for seconds, and only the end of the process can end this
 *  thread. NULL is allowed. */
MUST_CHECK bool journal_writer_stop(struct journal_writer *writer);
void journal_writer_free(struct journal_writer *writer);

/** Once a second: is the disk still there? Any thread. */
void journal_writer_look(struct journal_writer *writer);

/** Returns a position that the file's header calls durable. It follows the last change within a second. Any thread. */
uint64_t journal_writer_noted_position(const struct journal_writer *writer);

/** Are changes refused, since the journal cannot have them? NULL: no. Any thread. */
static inline bool journal_writer_refuses(const struct journal_writer *writer)
{
    return writer && atomic_load_explicit((const _Atomic bool *)writer, memory_order_relaxed);
}

/** Records a mark: the node is held together with all others at this steady time of the leader (snapd/past/marker.h), and the data changes again only
 *  afterwards.
 *  shift_ns and measured are as for timeline_observe(). Returns false, and records nothing, unless the time is later than that of all earlier marks.
 *  Any thread, like the next three. */
MUST_CHECK bool journal_writer_mark(struct journal_writer *writer, uint64_t time_ns, uint64_t shift_ns, bool measured);

/** Records an earlier mark again, after the node has gone back to it. */
void journal_writer_repeat_mark(struct journal_writer *writer, uint64_t time_ns);

/** Returns the steady time of the newest mark, or 0, and sets *shift_ns to its shift. */
uint64_t journal_writer_newest_mark(struct journal_writer *writer, uint64_t *shift_ns);

/** Returns what the leader's wall clock showed at a mark. */
uint64_t journal_writer_mark_utc(struct journal_writer *writer, uint64_t time_ns);

enum journal_state {
    JOURNAL_STATE_FIRST, /* it gets its first base, and protects nothing yet */
    JOURNAL_STATE_WHOLE, /* all that was ever said is on the disk */
    JOURNAL_STATE_FAILS  /* the same, but no change can be made */
};

struct journal_writer_status {
    enum journal_state state;
    uint32_t percent;     /* FIRST: of the segment */
    uint64_t bytes;       /* of the file */
    uint64_t used;        /* of them */
    uint64_t syncs;       /* so far */
    uint64_t sync_ns;     /* that they took in all */
    uint64_t slow_syncs;  /* of them: took longer than JOURNAL_SLOW_NS */
    uint64_t unmarked_ns; /* so long ago, the last mark was written, or the server began */
    bool late;            /* WHOLE, and lax: replies wait all the same, since the disk has not taken the changes of the last second */
    char problem[ERR_TEXT_BYTES]; /* FAILS: why */
};
#define JOURNAL_SLOW_NS UINT64_C(100000000)

/** Any thread. */
void journal_writer_get_status(struct journal_writer *writer, struct journal_writer_status *status);

#endif
