/* SPDX-License-Identifier: Apache-2.0 */
/** State and helpers of an open journal. Private to this directory. */
#ifndef STORAGE_JOURNAL_INTERNAL_H
#define STORAGE_JOURNAL_INTERNAL_H

#include "storage/journal/format.h"
#include "storage/journal/index.h"

#define JOURNAL_PATH_BYTES 4352u
/* size of the largest block, unless it holds one oversized record */
#define JOURNAL_STAGING_BYTES (JOURNAL_BLOCK_BYTES + JOURNAL_PAGE)

/** The read or write cursor of a journal. */
struct journal_cursor {
    struct journal_location next; /* location of the next block */
    uint64_t last;                /* offset of the previous block, or 0 */
    bool in_gap;                  /* the cursor is between JOURNAL_GAP_BEGIN and JOURNAL_GAP_END */
    struct journal_stamp stamp;   /* stamp of the previous block */
    /* first block of the checkpoint that was started last, if known (checkpoint.h) */
    struct journal_location checkpoint;
    uint32_t checkpoint_stripe; /* first stripe that this checkpoint lacks */
};

struct journal {
    int fd;
    int direct;       /* the same file opened with O_DIRECT, or -1 if that is unsupported */
    uint8_t *staging; /* owned; aligned buffer of JOURNAL_STAGING_BYTES for direct I/O */
    char path[JOURNAL_PATH_BYTES];
    struct journal_header header; /* the newest durable header */
    struct journal_info info;     /* `header`, decoded */
    _Atomic uint64_t last_sync_ns;
    /* index of a header page that is known to be current; an update writes the other page first */
    uint32_t header_page;
    bool allows_damage; /* opened for salvage, so a truncated file or a possibly outdated header is not an error */
    uint64_t expected_position; /* position that the journal must reach; set by journal_expect_position() */
    uint64_t bytes;             /* file size */
    bool wraps_early;           /* the next block goes to the start of the ring, to vacate the end of the file */
    struct journal_cursor cursor;
    struct journal_cursor synced; /* `cursor` as of the last sync */
    uint64_t durable_position;    /* a replay that stops before this position has found damage */
    uint64_t unwritten_offset;    /* from this offset on, the file may be allocated but unwritten */
    uint64_t mean_block_bytes;    /* moving average of the length of the blocks written */
    uint64_t mean_interval_ns;    /* moving average of the time between those blocks */
    uint64_t appended_ns;         /* when the last of them was written, or 0 */
    uint64_t last_ns;             /* time of the last block that was read, or written with records */
    /* after DATA_LOSS: end position and time of the newest block that is known to have existed */
    uint64_t lost_position, lost_ns;
    uint64_t read;           /* total length of the blocks read, to detect a cycle */
    bool is_read_only;       /* opened read-only, while another process may write */
    uint64_t until_ns;       /* reading stops at the first block after this time; UINT64_MAX for no limit */
    bool reached_limit;      /* reading has stopped at until_ns */
    uint64_t until_position; /* reading stops at this position; UINT64_MAX for no limit */
    struct journal_mark mark[JOURNAL_MARKS]; /* marks for the next block */
    uint32_t marks;
    struct journal_mark last_mark; /* the last mark that was appended successfully */
    struct journal_mark idle_mark; /* mark of the idle block after which the journal was resumed, or zero */
    uint64_t idle_block_ns;        /* when that block was written */
    struct journal_stamp stamp;    /* stamp for the next block */
    uint64_t newest_mark_ns;       /* time of the newest mark; copied into the next block's header */
    bool paused;                   /* the node is not serving clients; copied into the next block's header */
    struct journal_clocks clocks;  /* current values, written with each header */
    bool clocks_changed;           /* `clocks` or `unbroken_ns` differs from the header on disk */
    uint64_t unbroken_ns;          /* current value of the header's field */
    const _Atomic bool *cancel;    /* borrowed, or NULL; see journal_set_cancel_flag() */
    bool has_clock;                /* journal_now() has been called */
    uint64_t now_ns;               /* last result of journal_now() */
    /* Set by journal_set_index(). */
    struct journal_index *index;     /* borrowed, or NULL */
    const struct journal_keys *keys; /* borrowed; selects the blocks that must not be skipped */
    uint64_t until_mark_ns;          /* blocks with a mark that starts after this time must not be skipped */
    /* Read buffer. */
    bool unbuffered;                /* read only the bytes that are needed */
    uint8_t *buffer;                /* owned */
    uint64_t buffer_bytes;          /* capacity of `buffer` */
    uint64_t buffer_at, buffer_end; /* range of the file that is in `buffer` */
};

/** Reads exactly `bytes`. Returns false and sets errno on failure, to EIO if the file is too short. */
bool journal_pread(int fd, void *to, size_t bytes, uint64_t offset);

/** Reads both header pages and selects the current one. Errors: as journal_open(). */
MUST_CHECK enum mcomp_status journal_read_header(struct journal *journal, struct err *err);

/** Like journal_open(), but accepts any file with one valid header page. *damage gets the error that journal_open()
 *  would have returned, or MCOMP_OK. */
MUST_CHECK enum mcomp_status journal_open_damaged(struct journal **journal, const char *directory, const char *name,
                                                  struct err *damage, struct err *err);

/** Opens the file without locking it, and reads its header. Errors: as journal_open(). */
MUST_CHECK enum mcomp_status journal_open_read_only(struct journal **journal, const char *directory, const char *name,
                                                    struct err *err);

/** Appends a block of another journal, with its flags, time and marks. Errors: as journal_append(). */
MUST_CHECK enum mcomp_status journal_append_copy(struct journal *journal, const struct journal_block_header *block,
                                                 struct err *err);

/** Sets *found to the block at `location` if it is valid and follows the previous block, else to NULL. The pointer is
 *  valid until the next call. Errors: UNIMPLEMENTED; those of read(2). */
MUST_CHECK enum mcomp_status journal_load_block(struct journal *journal, const struct journal_location *location,
                                                const struct journal_block_header **found, struct err *err);

/** Returns the start of the unfinished checkpoint for a new header with `info`. */
struct journal_stored_location journal_checkpoint_encode(const struct journal *journal,
                                                         const struct journal_info *info);

/** Returns true if the header must be written before the next block, because it does not name the right unfinished
 *  checkpoint. */
bool journal_checkpoint_needs_header(const struct journal *journal);

/** Restores the unfinished checkpoint from the header and the last block. */
void journal_checkpoint_resume(struct journal *journal, const struct journal_block_header *last);

/** Returns the stamp that follows a valid block's records, or zeros if it has none. */
struct journal_stamp journal_block_stamp(const struct journal_block_header *block);

/** Replaces *last with a mark that follows it in the journal, unless that is unused or only repeats part of it, as
 *  after a rollback. */
static inline void journal_mark_advance(struct journal_mark *last, const struct journal_mark *mark)
{
    if (mark->first_ns && (mark->first_ns < last->first_ns || mark->last_ns >= last->last_ns))
        *last = *mark;
}

/** Consecutive blocks, as an index describes them. */
struct journal_run {
    struct journal_location next; /* location after the last block */
    uint64_t last;                /* offset of the last block */
    uint64_t length;              /* total length of the blocks */
    uint64_t time_ns;             /* time of the newest block */
    struct journal_mark mark;     /* the last mark, or zero */
};

/** Adds a verified block to the journal's index, if it has one. */
void journal_index_add(struct journal *journal, const struct journal_location *location,
                       const struct journal_block_header *block);

/** Finds the longest run of blocks from `location` on that the reader does not need. A run never enters or leaves a
 *  gap. Returns false if there is none. */
bool journal_index_skip(struct journal *journal, const struct journal_location *location, bool in_gap,
                        struct journal_run *run);

/** Discards the read buffer, so that the next read sees the current file. */
static inline void journal_drop_buffer(struct journal *journal)
{
    journal->buffer_end = journal->buffer_at;
}

/** Moves the cursor to the first retained block. */
void journal_rewind(struct journal *journal);

/** Returns the location of the block that follows `block`. */
struct journal_location journal_location_after(const struct journal_location *location,
                                               const struct journal_block_header *block);

#endif
