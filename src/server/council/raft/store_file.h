/* SPDX-License-Identifier: Apache-2.0 */
/** The on-disk log of a Raft store. Private to store*.c. */
#ifndef SERVER_COUNCIL_RAFT_STORE_FILE_H
#define SERVER_COUNCIL_RAFT_STORE_FILE_H

#include "server/council/raft/store.h"

enum store_item {
    STORE_BEGIN = 1, /* File header. numbers: format (1), voter ID, node. first: grid name. */
    STORE_VOTE = 2,  /* numbers: term, vote. */
    STORE_ENTRY = 3, /* Log entry. numbers: index, term, type. first: payload. */
    /* numbers: index, term, index of the configuration. first: configuration. second: state machine data. */
    STORE_SNAPSHOT = 4
};

/** Appends an item to the pending frame. Returns false if out of memory. */
MUST_CHECK bool store_file_put(struct store *store, enum store_item item, const uint64_t numbers[3],
                               struct store_bytes first, struct store_bytes second);

/** Reads DIRECTORY/log into an empty store. Errors: NOT_FOUND if the file does not exist. */
MUST_CHECK enum mcomp_status store_file_read(struct store *store, struct err *err);

/** Appends the pending frame to the file and syncs it. */
MUST_CHECK enum mcomp_status store_file_append(struct store *store, struct err *err);

/** Atomically replaces the file with one that contains only the pending frame. On failure, the old file remains. */
MUST_CHECK enum mcomp_status store_file_replace(struct store *store, struct err *err);

#endif
