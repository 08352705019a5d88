/* SPDX-License-Identifier: Apache-2.0 */
/** The journal of a node: a file with the records of all changes to its segment, in order. Knows nothing of what is in a record.
 *
 *  The file is a ring of blocks, allocated when it is made. Each block names the checksum of the one before it, so that an old block, which a power cut has
 *  left behind a torn one, is never taken for the next. A replay begins at the newest base: the contents of the whole segment, written as records. All from
 *  there on is kept; room for new blocks is what lies before it.
 *
 *  Times are steady times (base/steady_clock.h), so they keep their order when a wall clock is stepped. Blocks and bases have the time of this node, marks that
 *  of their leader. The header has a timeline for each.
 *
 *  Blocking file I/O; one thread at a time. */
#ifndef STORAGE_JOURNAL_JOURNAL_H
#define STORAGE_JOURNAL_JOURNAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "base/limits.h"
#include "storage/journal/timeline.h"

#define JOURNAL_SUFFIX ".mcjournal"
#define JOURNAL_NAME_BYTES (GRID_NAME_BYTES_MAX + 32u)
#define JOURNAL_BYTES_MIN (UINT64_C(1) << 20) /* of a file */
#define JOURNAL_BLOCK_BYTES (UINT64_C(1) << 20) /* of records that are worth a block; a single one may be longer */
#define JOURNAL_SEGMENT_BYTES 512u

struct journal;

/** Where a block is, or goes. Position: bytes of all records before it, since the journal was made. */
struct journal_place {
    uint64_t offset; /* in the file; 0: nowhere */
    uint64_t position;
    uint32_t before; /* checksum of the block before it */
};

/** A place at which a replay can begin. */
struct journal_start {
    struct journal_place base; /* where it begins; offset 0: there is none */
    uint64_t end;              /* position behind the base */
    uint64_t since_ns;         /* when it was whole: the data of all times from then on can be made from here */
    uint64_t served_ns;        /* the first time from then on at which the node served clients; 0 if there was none before the next base */
    uint64_t first_mark_ns;    /* the first mark that is known to follow it; 0 if there is none */
};
#define JOURNAL_STARTS 16u

/** All nodes were held at these moments, between which nothing changed here. */
struct journal_mark {
    uint64_t first_ns, last_ns; /* by the steady clock of the process that held them; 0: there is none */
    uint64_t position;          /* what is recorded from here on came later */
};
#define JOURNAL_MARKS 2u /* in one block */
#define JOURNAL_MARK_NS UINT64_C(4000000000) /* so long a mark may not be in the file yet, if nothing changes */

/** What the file's header says. */
struct journal_facts {
    uint64_t id;         /* of the journal: random, not 0 */
    uint64_t bytes_id;   /* of the memory that the data belongs to */
    uint64_t redo_bytes; /* no write in it is longer */
    struct journal_place base; /* a replay begins there. offset 0: there is no whole base yet */
    uint64_t base_end;   /* position behind the base: a replay that ends before it lacks data */
    bool ended;          /* changes were made later that are not in it */
    bool lags;           /* the last second of what was said may not be in it */
    struct journal_start start[JOURNAL_STARTS]; /* for the past: the newest base first, and those before it, which may be overwritten by now */
    uint8_t segment[JOURNAL_SEGMENT_BYTES]; /* the fixed part of the segment's header, which tells what places in records mean */
};

/** What the journal of a node is called. Returns name. */
const char *journal_name(char name[JOURNAL_NAME_BYTES], const char *grid, uint32_t node);

/** Make a file, also in place of an old one, in a folder that is made if it is missing. bytes: of the file, at least JOURNAL_BYTES_MIN. It is on the disk when
 *  this returns. Errors: RESOURCE_EXHAUSTED, with how much is missing; those of open(2) and the like, with the path. */
MUST_CHECK enum mcomp_status journal_create(struct journal **journal, const char *folder, const char *name, uint64_t bytes, const struct journal_facts *facts,
                                            struct err *err);

/** The next thing to be read is the base, if there is one.
 *  Errors: NOT_FOUND; those of open(2); FAILED_PRECONDITION  another process has it open
 *                                       DATA_LOSS            its header is damaged, or the file is truncated
 *                                       UNIMPLEMENTED        a later version has written it */
MUST_CHECK enum mcomp_status journal_open(struct journal **journal, const char *folder, const char *name, struct err *err);

/** NULL is allowed. */
void journal_close(struct journal *journal);

/** OK also if there was none. */
MUST_CHECK enum mcomp_status journal_remove(const char *folder, const char *name, struct err *err);

const struct journal_facts *journal_facts(const struct journal *journal);

/** Change what the header says, but for the id. What lies before the base is free from now on. It is on the disk when this returns; after an error, either may
 *  be true. Errors: those of write(2) and fsync(2). */
MUST_CHECK enum mcomp_status journal_note(struct journal *journal, const struct journal_facts *facts, struct err *err);

/** Returns the position that the header calls durable. journal_note() advances it to journal_durable_position(). */
uint64_t journal_noted_position(const struct journal *journal);

/** Returns the position that a replay would reach after a power cut. */
uint64_t journal_durable_position(const struct journal *journal);

/** Declares that the journal once had all records before `position`, as recorded outside the file. If the file has fewer, this call, journal_read() or
 *  journal_resume() fails. Errors: DATA_LOSS, the file is an old copy. */
MUST_CHECK enum mcomp_status journal_expect_position(struct journal *journal, uint64_t position, struct err *err);

/** Checks that the next server would find this file. Errors: DATA_LOSS, it was deleted, replaced, truncated or overwritten; those of stat(2) and read(2). */
MUST_CHECK enum mcomp_status journal_verify_file(const struct journal *journal, struct err *err);

/** There is a new base, which was whole at this time. */
void journal_facts_start(struct journal_facts *facts, const struct journal_start *start);

/** Make the file longer, or shorter if what is kept allows that now. Older bases whose records are cut off are forgotten. Errors: as of journal_create(). */
MUST_CHECK enum mcomp_status journal_resize(struct journal *journal, uint64_t bytes, struct err *err);

/* ---- reading ---- */

enum journal_flags {
    JOURNAL_FILL = 1, /* the memory had changes that the journal lacks. They come from here on, in another order */
    JOURNAL_FULL = 2, /* at the end of this block it has them all */
    JOURNAL_WRAP = 4  /* private: the next block is at the beginning of the file */
};

struct journal_block {
    uint64_t position;
    uint64_t time_ns;       /* when it was written */
    const uint8_t *records; /* whole ones, at a multiple of 8 bytes; good until the next call */
    size_t bytes;           /* may be 0 */
    bool fills;             /* between FILL and FULL, with both */
    bool paused;            /* the node served no clients, as during a restore */
    struct journal_mark mark[JOURNAL_MARKS]; /* of positions up to the end of this block */
};

/** Read the next block. *end: there is none. This is normal behind the last block that was synced: it may be torn, or never have been written. A replay never
 *  ends between FILL and FULL: if there is no FULL, the block before FILL is the last. New blocks are appended behind the last one that was read.
 *  Errors: DATA_LOSS, if a block is damaged that was there; OUT_OF_RANGE, if it was overwritten, which only journal_open_past() allows; those of read(2). */
MUST_CHECK enum mcomp_status journal_read(struct journal *journal, struct journal_block *block, bool *end, struct err *err);

/* ---- the past ----
 * For another process, while a server writes to the journal. */

/** Sets *since_ns to the wall time from which on every moment can be read. by_marks: the grid has several nodes.
 *  Errors: NOT_FOUND, there is no journal, or no such time yet; as of journal_open(). */
MUST_CHECK enum mcomp_status journal_get_past(const char *folder, const char *name, bool by_marks, uint64_t *since_ns, struct err *err);

/** A time that a user asked for, in terms of the journal. */
struct journal_time {
    uint64_t steady_ns;
    uint64_t shift_ns; /* subtract it from a steady time near this one to get the wall time */
    bool is_future;    /* by the clock of this machine */
    bool has_steps;    /* the wall clock was stepped at some time */
    bool just_stepped; /* this machine's clock was stepped so recently that the marks may not show it yet */
};

/** Translates a wall time for journal_open_past(), or with by_marks for journal_open_mark(). Errors: as journal_open(), timeline_resolve(). */
MUST_CHECK enum mcomp_status journal_find_time(const char *folder, const char *name, bool by_marks, struct timeline_query query, struct journal_time *time,
                                               struct err *err);

/** Open it for journal_read(), from the newest base before this time to the last block that was written until then. The facts say where the base is. Nothing
 *  else may be done with it. Errors: as of journal_get_past(); OUT_OF_RANGE  it does not reach back so far. */
MUST_CHECK enum mcomp_status journal_open_past(struct journal **journal, const char *folder, const char *name, uint64_t until_ns, struct err *err);

/** The same up to a mark: the last one until this time that is in the journal. In *found, last_ns is at most until_ns. The last block that journal_read() gives
 *  ends at the mark. *is_final is false if a better mark may still be on its way to the file. Errors: also OUT_OF_RANGE, there is none. */
MUST_CHECK enum mcomp_status journal_open_mark(struct journal **journal, const char *folder, const char *name, uint64_t until_ns, struct journal_mark *found,
                                               bool *is_final, struct err *err);

/** A mark, and how much time had changes behind it. */
struct journal_marked {
    struct journal_mark mark;
    uint64_t later_ns; /* for how long the node served from then to the last change; 0: there was none */
};
#define JOURNAL_MARKED 16u

/** The newest marks that the journal has, the newest first; *count: at most JOURNAL_MARKED, 0: there is none. *age_ns: from the oldest base that was read to
 *  the last change. Reads on from one of the last bases.
 *  Errors: as of journal_get_past(), journal_read(). */
MUST_CHECK enum mcomp_status journal_get_marks(const char *folder, const char *name, struct journal_marked marks[JOURNAL_MARKED], uint32_t *count,
                                               uint64_t *age_ns, struct err *err);

/** The same as journal_open_past(), up to this mark, which journal_get_marks() has given. */
MUST_CHECK enum mcomp_status journal_open_marked(struct journal **journal, const char *folder, const char *name, const struct journal_mark *mark,
                                                 struct err *err);

/* ---- writing ---- */

/** After a kill: the block at this offset was the last one that was synced (journal_synced); 0: there was none. What can be read behind it does not count,
 *  since the kernel may show data that is not on the disk. The next block is to have the flag FILL. Errors: DATA_LOSS, if it is not there; those of read(2). */
MUST_CHECK enum mcomp_status journal_resume(struct journal *journal, uint64_t last, struct err *err);

/** Write a block. flags: of enum journal_flags. It counts when it is synced.
 *  Errors: RESOURCE_EXHAUSTED without sys_errno, if there is no room: nothing was done; those of write(2), as of journal_sync(). */
MUST_CHECK enum mcomp_status journal_append(struct journal *journal, uint32_t flags, const uint8_t *records, size_t bytes, struct err *err);

/** Returns the steady time, which stamps new blocks. Call it only after journal_create() or journal_resume(). */
uint64_t journal_now(struct journal *journal);

/** Returns what this node's wall clock showed at the time of a block or base. 0 stays 0. */
uint64_t journal_to_utc(const struct journal *journal, uint64_t steady_ns);

/** Returns what the leader's wall clock showed at a mark. */
uint64_t journal_mark_to_utc(const struct journal *journal, uint64_t steady_ns);

/** Sets whether the node serves no clients while the next blocks are written. */
void journal_set_paused(struct journal *journal, bool paused);

/** Copies the timeline of the marks, and returns a time that no mark in the journal exceeds. */
uint64_t journal_get_mark_timeline(const struct journal *journal, struct timeline *timeline);

/** Replaces the timeline of the marks. It reaches the disk before the next block. */
void journal_set_mark_timeline(struct journal *journal, const struct timeline *timeline);

/** Updates the header if the wall clock was stepped, or the newest base got its first readable moment. Call it at least once a second, when all blocks are
 *  synced. Errors: as journal_note(). */
MUST_CHECK enum mcomp_status journal_note_times(struct journal *journal, struct err *err);

/** The next block that is written is to have this mark, too. At most JOURNAL_MARKS. */
void journal_add_mark(struct journal *journal, const struct journal_mark *mark);

/** All blocks are on the disk when this returns. After an error here or in journal_append(), those since the last sync are void, since the kernel may have
 *  dropped them: append their records again. */
MUST_CHECK enum mcomp_status journal_sync(struct journal *journal, struct err *err);

/** Where the next block goes, and the last one that was synced, for journal_resume(). */
const struct journal_place *journal_next(const struct journal *journal);
uint64_t journal_synced(const struct journal *journal);

/** Bytes of the file: for blocks in all, and that are free. Up to one block more may be lost at the end of the file. */
uint64_t journal_bytes(const struct journal *journal);
uint64_t journal_room(const struct journal *journal);

#endif
