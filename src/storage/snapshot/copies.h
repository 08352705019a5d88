/* SPDX-License-Identifier: Apache-2.0 */
/** The leader's policy for replicating its snapshot files to other nodes.
 *
 *  Performs no I/O, like freeze.h; times are monotonic. The newest file goes first, to the leader's successor. If that node is full, down or too old, the
 *  file goes to the next node, and so on. Only one copy is in progress at a time. */
#ifndef STORAGE_SNAPSHOT_COPIES_H
#define STORAGE_SNAPSHOT_COPIES_H

#include <stdbool.h>
#include <stdint.h>

#include "base/limits.h"
#include "storage/snapshot/file.h"

#define COPIES_FILES_MAX 256u                  /* only this many of the newest files are tracked */
#define COPIES_BACKOFF_MIN_NS 1000000000ull     /* initial backoff after a node fails; doubles each time */
#define COPIES_BACKOFF_MAX_NS 60000000000ull     /* maximum backoff */
#define COPIES_TRUST_NS 600000000000ull        /* how long to remember that a node has a copy, shares the directory, or cannot copy */

/** The result of offering a file to a node. */
enum copies_outcome {
    COPIES_KEPT,     /* the node has the file */
    COPIES_UNWANTED, /* the node already has enough newer snapshots */
    COPIES_SHARED,   /* the node uses the same directory as the leader */
    COPIES_UNABLE,   /* the node's version does not support copies */
    COPIES_FAILED,   /* temporary failure: the node is full or unreachable */
    COPIES_GONE      /* the leader's file was deleted or is damaged */
};

struct copies_file {
    char name[SNAPSHOT_NAME_BYTES];
    uint32_t kept;              /* number of other nodes known to have the file */
    bool gone;
    bool asked[GRID_NODES_MAX]; /* the node has given its final response for this file */
};

/** Replication state. It points into itself, so it must not be moved. */
struct copies {
    uint32_t self, nodes;
    uint32_t wanted;     /* target number of copies on other nodes */
    uint64_t trusted_until_ns;
    uint32_t files;
    struct copies_file *file; /* points into `room`; newest first */
    struct copies_file room[2][COPIES_FILES_MAX];
    struct {
        bool of_no_use;          /* the node shares the directory or does not support copies */
        uint64_t until_ns, rest_ns; /* earliest next attempt; backoff after the next failure */
    } node[GRID_NODES_MAX];
};

/** Initializes the state. `files` is the total number of nodes that should hold each snapshot, at least 1. */
void copies_init(struct copies *copies, uint32_t self, uint32_t nodes, uint32_t files);

/** Sets the list of files, newest first. Results for known files are kept for up to COPIES_TRUST_NS. Must not be called during a copy. */
void copies_set_files(struct copies *copies, const struct snapshot_entry *entries, size_t count, uint64_t now_ns);

/** Selects the next file to copy and its target node. Returns false if nothing is due. */
bool copies_next(const struct copies *copies, uint64_t now_ns, uint32_t *file, uint32_t *node);

/** Records the outcome of copying a file to a node. */
void copies_on_result(struct copies *copies, uint32_t file, uint32_t node, enum copies_outcome outcome, uint64_t now_ns);

/** Returns the time at which copies_next() will next have work, or UINT64_MAX if only an event can create any. */
uint64_t copies_next_ns(const struct copies *copies, uint64_t now_ns);

/** Returns the number of under-replicated files that some node could still accept. */
uint32_t copies_missing(const struct copies *copies);

#endif
