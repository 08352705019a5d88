/* SPDX-License-Identifier: Apache-2.0 */
/** What a voter must not forget: for whom it voted, and the list of entries, the older ones as one snapshot. All of it is in memory, too.
 *
 *  One file, FOLDER/log, of frames: their length, their CRC-32C, and items. Each frame is written at once and is on the disk before the next one begins, so
 *  only the last can be cut short. When the file gets long it is written anew, as one frame, and takes the old one's place. */
#ifndef SERVER_COUNCIL_RAFT_STORE_H
#define SERVER_COUNCIL_RAFT_STORE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "base/limits.h"
#include "config/config.h"

#define STORE_TRAILING 64u /* entries before the end of a snapshot that stay: for voters that are a little behind */

struct store_bytes {
    uint8_t *at; /* owned by whatever it is part of */
    size_t count;
};

struct store_entry {
    uint64_t term;
    uint32_t type;
    struct store_bytes bytes;
};

struct store_snapshot {
    uint64_t index, term; /* of its last entry; index 0: there is none */
    uint64_t voters_index;
    struct store_bytes voters, bytes;
};

/** Owner: one thread. */
struct store {
    char folder[CONFIG_PATH_BYTES];
    char grid[GRID_NAME_BYTES_MAX + 1];
    uint32_t node;
    int folder_fd, fd;         /* owned; the folder is locked */
    int watermark_fd;          /* owned; -1 until the first write (store_watermark.h) */
    uint64_t first_frame;      /* length and checksum of the log's first frame */
    uint64_t id;               /* random, not 0: of this folder */
    uint64_t term, vote;
    struct store_snapshot snapshot;
    uint64_t first;            /* index of entry[0] */
    struct store_entry *entry; /* owned */
    size_t count, room;
    struct store_bytes out;    /* owned: the frame that store_sync() writes */
    size_t out_room;
    size_t file_bytes, anew_bytes; /* now, and when it was written anew */
};

/** Read a folder, which is made if it is missing, and write its file anew: what a crash or a failed write has left in doubt is on the disk then.
 *  Errors: those of the folder and the file, with the path and a remedy; FAILED_PRECONDITION: it is another node's, or in use. */
MUST_CHECK enum mcomp_status store_open(struct store *store, const char *folder, const char *grid, uint32_t node, struct err *err);
/** Safe on a closed one. */
void store_close(struct store *store);

/* The next three are durable with the next store_sync(). False: out of memory; the store is to be closed. */
MUST_CHECK bool store_set_vote(struct store *store, uint64_t term, uint64_t vote);
/** The entry `index`, in place of it and all that follow. At most one behind the last. */
MUST_CHECK bool store_put(struct store *store, uint64_t index, uint64_t term, uint32_t type, const void *bytes, size_t count);
/** In place of all entries up to its index, but for STORE_TRAILING of them; and of all others, unless the last one of it is in the list. */
MUST_CHECK bool store_put_snapshot(struct store *store, const struct store_snapshot *snapshot);

/** Errors: those of write(2) and fdatasync(2); the store is to be closed: what the file has is in doubt. */
MUST_CHECK enum mcomp_status store_sync(struct store *store, struct err *err);

/** NULL: there is none. */
const struct store_entry *store_get(const struct store *store, uint64_t index);
/** 0: not known. */
uint64_t store_term_of(const struct store *store, uint64_t index);
uint64_t store_last(const struct store *store);

#endif
