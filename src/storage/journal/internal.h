/* SPDX-License-Identifier: Apache-2.0 */
/** What the files of this folder share about an open journal. */
#ifndef STORAGE_JOURNAL_INTERNAL_H
#define STORAGE_JOURNAL_INTERNAL_H

#include "storage/journal/format.h"

#define JOURNAL_PATH_BYTES 4352u
#define JOURNAL_STAGING (JOURNAL_BLOCK_BYTES + JOURNAL_PAGE) /* the longest block, but for one with a single longer record */

/** How far a journal was read, or written. */
struct journal_tip {
    struct journal_place next; /* of the next block */
    uint64_t last;             /* offset of the block before it; 0: there is none */
    bool fills;                /* there is no FULL yet behind the last FILL */
};

struct journal {
    int fd;
    int direct;                    /* the same file, for writing past the kernel's cache; -1: its file system does not allow that */
    uint8_t *staging;              /* owned; JOURNAL_STAGING bytes, for that */
    char path[JOURNAL_PATH_BYTES];
    struct journal_header header;  /* the newest that is on the disk */
    struct journal_facts facts;    /* the same */
    uint32_t header_page;          /* a page that holds `header`; the other one is written first */
    bool allows_damage;            /* opened for salvage: a truncated file or a doubtful header is no error */
    uint64_t expected_position;    /* from journal_expect_position() */
    uint64_t bytes;                /* of the file */
    struct journal_tip tip;
    struct journal_tip synced;     /* the same after the last sync */
    uint64_t promised;             /* a replay gets to this position, or something is damaged */
    uint64_t fresh;                /* offset from which on the file may have no bytes yet, only room for them */
    uint64_t last_ns;              /* time of the last block that was read, or written with records */
    uint64_t lost_position, lost_ns; /* after DATA_LOSS: the end and the time of the newest block known to have existed */
    uint64_t read;                 /* bytes of blocks */
    bool is_past;                  /* journal_open_past(): another process writes it */
    uint64_t until_ns;             /* later blocks do not count; UINT64_MAX: all do */
    bool is_over;                  /* there was such a block */
    uint64_t until_position;       /* the same for records */
    struct journal_mark mark[JOURNAL_MARKS]; /* for the next block */
    uint32_t marks;
    struct journal_mark last_mark; /* the last one that was appended, unless that failed */
    uint64_t newest_mark_ns;       /* for the next block */
    bool paused;                   /* for the next block */
    struct journal_clocks clocks;  /* current; each new header includes them */
    bool clocks_changed;           /* since the header was written */
    bool has_clock;                /* journal_now() has been called */
    uint64_t now_ns;               /* what it last returned */
    /* what was read last */
    uint8_t *buffer;               /* owned */
    uint64_t buffer_bytes;         /* that it has room for */
    uint64_t buffer_at, buffer_end; /* in the file; equal: it is empty */
};

/** Read so many bytes. False: errno says why not; EIO if the file ends before. */
bool journal_pread(int fd, void *to, size_t bytes, uint64_t offset);

/** Errors: as of journal_open(). */
MUST_CHECK enum mcomp_status journal_read_header(struct journal *journal, struct err *err);

/** Like journal_open(), but accepts any file with one valid header page. *damage gets the error that journal_open() would have returned, or MCOMP_OK. */
MUST_CHECK enum mcomp_status journal_open_damaged(struct journal **journal, const char *folder, const char *name, struct err *damage, struct err *err);

/** Appends a block of another journal, with its flags, time and marks. Errors: as journal_append(). */
MUST_CHECK enum mcomp_status journal_append_copy(struct journal *journal, const struct journal_block_header *block, struct err *err);

/** The block that follows at this place; good until the next call. NULL: none does. Errors: UNIMPLEMENTED, those of read(2). */
MUST_CHECK enum mcomp_status journal_load(struct journal *journal, const struct journal_place *place, const struct journal_block_header **found,
                                          struct err *err);

/** Read the file again, and not what was read before. */
static inline void journal_forget(struct journal *journal)
{
    journal->buffer_end = journal->buffer_at;
}

/** The next block is the first one that is kept. */
void journal_begin(struct journal *journal);

/** The place behind a block. */
struct journal_place journal_behind(const struct journal_place *place, const struct journal_block_header *block);

#endif
