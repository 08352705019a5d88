/* SPDX-License-Identifier: Apache-2.0 */
/** Snapshot files: writer and reader. docs/reference/snapshot-format.md is the format. Knows nothing of rounds and processes.
 *
 *  Blocking file I/O; each object belongs to one thread at a time. */
#ifndef STORAGE_SNAPSHOT_FILE_H
#define STORAGE_SNAPSHOT_FILE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <sys/stat.h>

#include "base/err.h"
#include "core/snapshot/losses.h"
#include "snapshot.pb-c.h"
#include "storage/snapshot/chunk.h"
#include "storage/snapshot/ranges.h"

#define SNAPSHOT_HEADER_BYTES 4096u /* magic and header record together; chunks follow */
#define SNAPSHOT_TRAILER_BYTES 64u
#define SNAPSHOT_SUFFIX ".mcsnap"
/* Replaces SNAPSHOT_SUFFIX on disk for a differential. Everywhere else, a differential has the name of the merged snapshot. */
#define SNAPSHOT_DIFFERENTIAL_SUFFIX ".mcdiff"
#define SNAPSHOT_TEMPORARY_SUFFIX ".tmp" /* after the name: left behind by a crash, swept at start */
#define SNAPSHOT_NAME_BYTES 256u

/* ---- writing ---- */

struct snapshot_writer;

/** Begin a file in directory (made if missing; its parent is not) under the temporary name of `name`. The file is locked (flock) as long as it is
 *  being written, so that no other process sweeps it away.
 *  Errors: those of open(2), with the path; ALREADY_EXISTS when a file has one of the two names. */
MUST_CHECK enum mcomp_status snapshot_writer_open(struct snapshot_writer **writer, const char *directory, const char *name, uint64_t segment_size,
                                                  uint32_t nodes, struct err *err);

/** Like snapshot_writer_open(), but the commit atomically replaces any file of that name. Until then, that file stays. */
MUST_CHECK enum mcomp_status snapshot_writer_open_replacement(struct snapshot_writer **writer, const char *directory, const char *name, uint64_t segment_size,
                                                              uint32_t nodes, struct err *err);

/** Makes the file a differential against a base in the same directory. Call it before the first chunk; all chunks must then be deltas. The commit keeps the
 *  caller's pages_stored, which counts the merged pages, and fails if the base has disappeared. */
void snapshot_writer_set_base(struct snapshot_writer *writer, const char *base_name, uint32_t base_header_crc);

/** Append one chunk as it came (compressed or not). Its checksum is verified. Chunks must be given in ascending order for each node. Memory: 8 MiB,
 *  20 KiB for each node, 32 bytes for 1024 chunks.
 *  Errors: RESOURCE_EXHAUSTED disk full, …; INVALID_ARGUMENT the chunk is malformed; DATA_LOSS its checksum does not hold. After an error only
 *  snapshot_writer_discard is allowed. */
MUST_CHECK enum mcomp_status snapshot_writer_put(struct snapshot_writer *writer, const Mcomp__Snapshot__V1__Chunk *chunk, struct err *err);

/** Bytes of the file so far, header included. */
uint64_t snapshot_writer_bytes(const struct snapshot_writer *writer);
/** Pages that the chunks so far hold. */
uint64_t snapshot_writer_pages(const struct snapshot_writer *writer);

/** Index, header, trailer; fsync; rename to name; fsync of the directory. Fills in format_version, segment_size, nodes, page_bytes, chunk_bytes and
 *  pages_stored of *header, all else is the caller's. *bytes: of the file. On OK the writer is gone. On failure call discard.
 *  Errors: as of put; INVALID_ARGUMENT a field of the header is out of its bounds; ALREADY_EXISTS. */
MUST_CHECK enum mcomp_status snapshot_writer_commit(struct snapshot_writer *writer, Mcomp__Snapshot__V1__Header *header, uint64_t *bytes, struct err *err);

/** Like snapshot_writer_open(), for a scratch file that is unlinked at once. The directory must exist. */
MUST_CHECK enum mcomp_status snapshot_writer_open_unlinked(struct snapshot_writer **writer, const char *directory, uint64_t segment_size, uint32_t nodes,
                                                           struct err *err);

/** Like snapshot_writer_commit(), for such a file, which is not synced. The caller closes *fd, and reads the file by its path in /proc. */
MUST_CHECK enum mcomp_status snapshot_writer_finish_unlinked(struct snapshot_writer *writer, Mcomp__Snapshot__V1__Header *header, int *fd, struct err *err);

/** Remove the temporary file. NULL is allowed. */
void snapshot_writer_discard(struct snapshot_writer *writer);

/** Receives the next bytes of a streamed file. An error fails the writer. */
typedef enum mcomp_status snapshot_output(void *arg, const void *data, size_t bytes, struct err *err);

/** Starts a copy of a snapshot that goes to `output` instead of a file. The header goes first, so it must be the complete one of the original. The same chunks
 *  in the same order give the same bytes as in a file. Add them with snapshot_writer_put(), and always free the writer with snapshot_writer_discard().
 *  Errors: INVALID_ARGUMENT if a field of the header is out of bounds; RESOURCE_EXHAUSTED; those of `output`. */
MUST_CHECK enum mcomp_status snapshot_writer_open_stream(struct snapshot_writer **writer, const Mcomp__Snapshot__V1__Header *header, snapshot_output *output,
                                                         void *arg, struct err *err);

/** Writes the index and the trailer of a streamed file. Errors: DATA_LOSS, with nothing written, if the number of pages is not the header's; as of put. */
MUST_CHECK enum mcomp_status snapshot_writer_end_stream(struct snapshot_writer *writer, struct err *err);

/* ---- reading ---- */

struct snapshot_reader;

/** Open and check magic, trailer, header and index. Memory: 20 KiB for each node, 30 bytes for 1024 chunks, 1 MiB.
 *  A differential is found under either suffix. It is opened together with its base, and reads as the merged snapshot.
 *  Errors: those of open(2); INVALID_ARGUMENT no regular file; DATA_LOSS with what is wrong and at which offset; UNIMPLEMENTED a later format. */
MUST_CHECK enum mcomp_status snapshot_reader_open(struct snapshot_reader **reader, const char *path, struct err *err);
void snapshot_reader_close(struct snapshot_reader *reader);
const Mcomp__Snapshot__V1__Header *snapshot_reader_header(const struct snapshot_reader *reader);
uint64_t snapshot_reader_grid_bytes(const struct snapshot_reader *reader);

/** Returns the reference to the base if the file is a differential, or else NULL. */
const Mcomp__Snapshot__V1__Differential *snapshot_reader_differential(const struct snapshot_reader *reader);

/** Returns the name of the differential's base if that caused the reader's last error, or else NULL. */
const char *snapshot_reader_failed_base(const struct snapshot_reader *reader);

/** Returns the number of nodes without the added ones. The region directory is at the end of the last of these. */
static inline uint32_t snapshot_initial_nodes(const Mcomp__Snapshot__V1__Header *header)
{
    return header->initial_nodes ? header->initial_nodes : header->nodes;
}

/** The same, if the file's array fits into a grid of grid_bytes bytes. Errors: also OUT_OF_RANGE it does not (both sizes). */
MUST_CHECK enum mcomp_status snapshot_reader_open_fitting(struct snapshot_reader **reader, const char *path, uint64_t grid_bytes, struct err *err);

/** Declares that the file is an excerpt of a snapshot with only these addresses. snapshot_reader_read() then fails for other addresses with OUT_OF_RANGE,
 *  instead of returning zeros. `ranges` is borrowed until the reader is closed. */
void snapshot_reader_restrict(struct snapshot_reader *reader, const struct snapshot_ranges *ranges);

/** Reads and checks the chunks of [address, address + length), so that a caller can refuse before it changes anything. Errors: as of snapshot_reader_read(). */
MUST_CHECK enum mcomp_status snapshot_reader_check(struct snapshot_reader *reader, uint64_t address, uint64_t length, struct err *err);

/** A number that tells this file from others, by the checksums of its header and of its index, which has those of all else. */
uint64_t snapshot_reader_identity(const struct snapshot_reader *reader);

/** What the identities of a snapshot's file and of its copies have in common: copies have the same chunks in another order. Never 0. */
static inline uint64_t snapshot_identity_of_copies(uint64_t identity)
{
    return identity | UINT32_MAX; /* the upper half is the header's */
}

/** Bytes [address, address+length) of the grid; what has no chunk is zero. Checks the CRC of each chunk that it touches.
 *  Errors: OUT_OF_RANGE; DATA_LOSS, naming file offset and address range lost. */
MUST_CHECK enum mcomp_status snapshot_reader_read(struct snapshot_reader *reader, uint64_t address, uint64_t length, void *buf, struct err *err);

/** The first window that has a chunk and ends after address: its first address (which may lie before `address`), or UINT64_MAX. For walking without
 *  reading zeros; chunk_window_bytes() is its length. Errors: DATA_LOSS as of read. */
MUST_CHECK enum mcomp_status snapshot_reader_next(struct snapshot_reader *reader, uint64_t address, uint64_t *found, struct err *err);

/** Counts the chunks, without reading them. Errors: as of snapshot_reader_next(). */
MUST_CHECK enum mcomp_status snapshot_reader_count_chunks(struct snapshot_reader *reader, uint64_t *chunks, struct err *err);

/** Returns the size of the file. For a differential, estimates that of the merged file. */
uint64_t snapshot_reader_file_bytes(const struct snapshot_reader *reader);

/** The pages that the window at `window` (its first address) stores: bit i of *pages is page i; 0: none, all are zero. They stand at *data one behind the
 *  other, in room, which is the caller's and has SNAPSHOT_ROOM_BYTES: so they are copied once, out of the file. Errors: as of read. */
#define SNAPSHOT_ROOM_BYTES (SNAPSHOT_CHUNK_BYTES + 64u)
MUST_CHECK enum mcomp_status snapshot_reader_pages(struct snapshot_reader *reader, uint64_t window, uint8_t room[SNAPSHOT_ROOM_BYTES], uint64_t *pages,
                                                   const uint8_t **data, struct err *err);

/** The first chunk at or after the window that has `address`, as it stands in the file; its data is borrowed until the next call. *found false: there is
 *  none. Its checksums were checked. Errors: as of read. */
MUST_CHECK enum mcomp_status snapshot_reader_chunk(struct snapshot_reader *reader, uint64_t address, Mcomp__Snapshot__V1__Chunk *chunk, bool *found,
                                                   struct err *err);

/** Like snapshot_reader_chunk(), but returns the deltas of a differential instead of merged chunks. */
MUST_CHECK enum mcomp_status snapshot_reader_unmerged_chunk(struct snapshot_reader *reader, uint64_t address, Mcomp__Snapshot__V1__Chunk *chunk, bool *found,
                                                            struct err *err);

/** Looks up the crc32c of a window's chunk in the index of a full file. Sets *crc to 0 if the window is zero. Errors: as of read. */
MUST_CHECK enum mcomp_status snapshot_reader_checksum(struct snapshot_reader *reader, uint64_t window, uint32_t *crc, struct err *err);

/** Checks the next window at or after *address in the file and in its base, and advances *address past it, or to UINT64_MAX at the end. Start at 0. Reads from
 *  the disk, and leaves nothing in the page cache. Errors: as of read. */
MUST_CHECK enum mcomp_status snapshot_reader_scrub(struct snapshot_reader *reader, uint64_t *address, struct err *err);

/** One problem of a file. */
struct snapshot_problem {
    uint64_t offset, bytes;    /* in the file */
    uint64_t address, length;  /* of the grid, that is lost; length 0: nothing is, or it cannot be told */
    char text[ERR_TEXT_BYTES]; /* what is wrong there */
};

/** Check everything: each record, checksum, index entry. report is called for each problem, in file order; several times for one bad range when more
 *  than one range of addresses is lost with it. *chunks: read and found sound. Works on a file that snapshot_reader_open refuses, and on a disk that
 *  refuses to read some of it. progress (may be NULL): bytes done of bytes.
 *  Returns OK when there was no problem, else DATA_LOSS. Errors: those of open(2); INVALID_ARGUMENT no regular file; UNIMPLEMENTED a later format. */
MUST_CHECK enum mcomp_status snapshot_verify(const char *path, void (*report)(void *arg, const struct snapshot_problem *problem),
                                             void (*progress)(void *arg, uint64_t done, uint64_t bytes), void *arg, uint64_t *chunks, struct err *err);

/** Ranges in which two files' arrays differ, ascending, at a grain of one byte, neighbours merged. Where one array is shorter, the comparison ends
 *  with it (the caller tells of it). The files may have other k and N. Errors: as of read; ranges before the damage were reported. */
MUST_CHECK enum mcomp_status snapshot_diff(struct snapshot_reader *left, struct snapshot_reader *right,
                                           void (*range)(void *arg, uint64_t address, uint64_t length), void *arg, struct err *err);

/* ---- the directory ---- */

/** "GRID-0000abcd-20260203T101112Z.mcsnap" for a round: its number in hexadecimal, the time of the cut in UTC. */
void snapshot_name(char name[SNAPSHOT_NAME_BYTES], const char *grid, uint32_t round, uint64_t utc_ns);

/** Is this how a complete snapshot of the grid is called? Then it has no slash in it. */
bool snapshot_is_name(const char *name, const char *grid);

/** Returns the round in the name of a snapshot of the grid, or 0 for any other name. */
uint32_t snapshot_round_of_name(const char *name, const char *grid);

/** Replaces SNAPSHOT_SUFFIX at the end of a name or path with SNAPSHOT_DIFFERENTIAL_SUFFIX. Returns false if it has another ending. */
bool snapshot_to_differential_name(char *name);

/** Like stat(2), but also finds a differential under the name of the merged snapshot. Returns false and sets errno on failure. */
bool snapshot_stat(const char *path, struct stat *st);

/** In place of the name of a file, that of a time (ns since 1970): "@1797957850000000000". The snapshot process makes the data of then from the journal. */
void snapshot_name_time(char name[SNAPSHOT_NAME_BYTES], uint64_t utc_ns);
/** Is it the name of a time? */
bool snapshot_is_time(const char *name, uint64_t *utc_ns);

/** The highest round that a name in the directory has, be the file complete, damaged or temporary; 0 if there is none, or no directory. So that a
 *  leader numbers its rounds above all that are on disk: retention takes a lower number for an older file. */
MUST_CHECK enum mcomp_status snapshot_highest_round(const char *directory, const char *grid, uint32_t *round, struct err *err);

/** Close the grid's snapshots to other local users, if they can read them (restrict_to_owner). A missing directory is an empty one. Errors: those of opendir(3)
 *  and fchmod(2), after all files were tried. */
MUST_CHECK enum mcomp_status snapshot_close_to_others(const char *directory, const char *grid, struct err *err);

/** Remove temporary files of the grid that nobody writes any more. *removed: how many. A missing directory is an empty one.
 *  Errors: those of opendir(3) and unlink(2), after all files were tried. */
MUST_CHECK enum mcomp_status snapshot_sweep(const char *directory, const char *grid, uint32_t *removed, struct err *err);

struct label_table;

/** How many files stay; retention.h says which. */
struct retention {
    uint32_t keep;          /* the newest; 0 counts as 1 */
    uint32_t hourly, daily; /* of so many hours and days the last one */
    uint64_t restored;      /* identity of one more file to keep, or 0 */
    const struct label_table *labels; /* borrowed; NULL if there are none */
    uint32_t unknown_round; /* requested files up to this round may have labels that `labels` lacks */
    uint32_t hold_round;    /* requested files from this round on may be about to get a label; 0 if none are */
};

/** Remove the sound files of the grid that retention_choose() gives no reason to keep. Sound is as in snapshot_list. Errors: as of sweep. */
MUST_CHECK enum mcomp_status snapshot_retain(const char *directory, const char *grid, const struct retention *retention, struct err *err);

#define SNAPSHOT_USER_BYTES 65u
#define SNAPSHOT_ANY_USER "*" /* Header.taken_for if an administrator asked, or a client of a grid without users */

/** Returns true if a Header.taken_for names a particular user. */
static inline bool snapshot_is_user(const char *taken_for)
{
    return taken_for[0] && strcmp(taken_for, SNAPSHOT_ANY_USER) != 0;
}

struct snapshot_entry {
    char name[SNAPSHOT_NAME_BYTES];
    uint64_t bytes;
    uint64_t merged_bytes; /* snapshot_reader_file_bytes(); zero unless sound */
    uint64_t identity;     /* snapshot_reader_identity(); zero unless sound */
    uint32_t round;        /* as the name has it */
    bool sound;            /* trailer, header and index could be read, and agree with the name */
    bool is_orphan;        /* an intact differential whose base is missing or damaged */
    char problem[ERR_TEXT_BYTES]; /* what is wrong; a sound file has one if damage was found in its data (damage.h) */
    char base[SNAPSHOT_NAME_BYTES]; /* name of a differential's base; empty for a full file */
    uint64_t cut_utc_ns;   /* from the header; unless sound: from the name */
    uint64_t segment_size, duration_ns, longest_pause_ns, pages_stored; /* zero unless sound, as is nodes */
    uint32_t nodes, initial_nodes;
    struct loss_list losses;
    char user[SNAPSHOT_USER_BYTES]; /* who asked for it, as in Header.taken_for; empty: the schedule */
};

/** Returns true if no damage is known in the file or its base. */
static inline bool snapshot_entry_is_intact(const struct snapshot_entry *entry)
{
    return entry->sound && !entry->problem[0];
}

/** Returns true if the entry is the file with this identity, or a copy of it. No file has the identity 0. */
static inline bool snapshot_entry_has_identity(const struct snapshot_entry *entry, uint64_t identity)
{
    return entry->identity && identity && snapshot_identity_of_copies(entry->identity) == snapshot_identity_of_copies(identity);
}

/** Returns the entry with this name, or NULL. */
static inline const struct snapshot_entry *snapshot_find_entry(const struct snapshot_entry *entries, size_t count, const char *name)
{
    for (size_t i = 0; i < count; i++)
        if (strcmp(entries[i].name, name) == 0)
            return &entries[i];
    return NULL;
}

/** Files of the grid, newest round first; what is not named like one is passed over. *entries is malloc'ed, the caller frees it; NULL when there is
 *  none. A missing directory is an empty one. Errors: those of opendir(3); RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status snapshot_list(const char *directory, const char *grid, struct snapshot_entry **entries, size_t *count, struct err *err);

#endif
