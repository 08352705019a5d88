/* SPDX-License-Identifier: Apache-2.0 */
/** Persistent state of a voter: its term and vote, and its log, with older entries compacted into a snapshot. All of it
 *  is also held in memory.
 *
 *  The file DIRECTORY/log is a sequence of frames, each with a length, a CRC-32C and items. Each frame is synced before
 *  the next is written, so only the last can be torn. When the file grows too long, it is replaced by a new one with a
 *  single frame. */
#ifndef SERVER_COUNCIL_RAFT_STORE_H
#define SERVER_COUNCIL_RAFT_STORE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "base/limits.h"
#include "config/config.h"

#define STORE_TRAILING 64u /* Entries retained before the end of a snapshot, for voters that lag slightly. */

struct store_bytes {
    uint8_t *data; /* Owned by the enclosing struct. */
    size_t count;
};

struct store_entry {
    uint64_t term;
    uint32_t type;
    struct store_bytes bytes;
};

struct store_snapshot {
    uint64_t index, term; /* Last entry covered. The index is 0 if there is no snapshot. */
    uint64_t voters_index;
    struct store_bytes voters, bytes;
};

/** An open store. Not thread-safe. */
struct store {
    char directory[CONFIG_PATH_BYTES];
    char grid[GRID_NAME_BYTES_MAX + 1];
    uint32_t node;
    int directory_fd, fd; /* owned; the directory is locked */
    int watermark_fd;     /* owned; -1 until the first write (store_watermark.h) */
    uint64_t first_frame; /* length and checksum of the log's first frame */
    uint64_t id;          /* Random nonzero voter ID, tied to this directory. */
    uint64_t term, vote;
    uint64_t version;        /* Grows with each sync. Only versions with the same random upper half are comparable. */
    uint64_t opened_version; /* Value of `version` when the store was opened. */
    uint64_t run;            /* Random ID, chosen when the store was opened. */
    struct store_snapshot snapshot;
    uint64_t first;            /* index of entry[0] */
    struct store_entry *entry; /* owned */
    size_t count, capacity;
    struct store_bytes out; /* owned: the frame that store_sync() writes */
    size_t out_capacity;
    size_t file_bytes, rewritten_bytes; /* Size of the file now, and when it was last rewritten. */
};

/** Opens and reads the store, creating the directory if needed. Rewrites the file, so that anything left in doubt by a
 *  crash or failed write becomes durable.
 *  Errors: I/O errors, with the path and a remedy; FAILED_PRECONDITION if the directory is in use or belongs to another
 *  node. */
MUST_CHECK enum mcomp_status store_open(struct store *store, const char *directory, const char *grid, uint32_t node,
                                        struct err *err);
/** Closes the store. Safe if it is already closed. */
void store_close(struct store *store);

/** Renames the log to log.old, so that the next store_open() starts empty, with a new ID. The store must then be
 *  closed. Errors: those of rename(2). */
MUST_CHECK enum mcomp_status store_set_aside(struct store *store, struct err *err);

/* The next three changes become durable with store_sync(). They return false if out of memory; the store must then be
 * closed. */
MUST_CHECK bool store_set_vote(struct store *store, uint64_t term, uint64_t vote);
/** Writes the entry at `index`, discarding any entries from there on. `index` may be at most one past the last
 *  entry. */
MUST_CHECK bool store_put(struct store *store, uint64_t index, uint64_t term, uint32_t type, const void *bytes,
                          size_t count);
/** Installs a snapshot and discards the entries that it covers, except the last STORE_TRAILING. Discards the whole log
 *  unless it contains the snapshot's last entry. */
MUST_CHECK bool store_put_snapshot(struct store *store, const struct store_snapshot *snapshot);

/** Makes all changes durable. Errors: those of write(2) and fdatasync(2). The file's contents are then uncertain, and
 *  the store must be closed. */
MUST_CHECK enum mcomp_status store_sync(struct store *store, struct err *err);

/** Returns the entry at `index`, or NULL if it is not in the log. */
const struct store_entry *store_get(const struct store *store, uint64_t index);
/** Returns the term of the entry at `index`, or 0 if unknown. */
uint64_t store_term_of(const struct store *store, uint64_t index);
uint64_t store_last_index(const struct store *store);

#endif
