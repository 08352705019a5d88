/* SPDX-License-Identifier: Apache-2.0 */
/** The policy for replicating a node's snapshot files to other nodes.
 *
 *  Performs no I/O, like freeze.h; times are monotonic. The newest file goes first, to the leader's successor. If that
 *  node is full, down or too old, the file goes to the next node, and so on. Only one copy is in progress at a time.
 *  A follower offers its files only to node 0, which is normally the leader, in case that has lost its disk. */
#ifndef STORAGE_SNAPSHOT_COPIES_H
#define STORAGE_SNAPSHOT_COPIES_H

#include <stdbool.h>
#include <stdint.h>

#include "base/limits.h"
#include "storage/snapshot/file.h"

#define COPIES_FILES_MAX 256u                /* only this many of the newest files are tracked */
#define COPIES_BACKOFF_MIN_NS 1000000000ull  /* initial backoff after a node fails; doubles each time */
#define COPIES_BACKOFF_MAX_NS 60000000000ull /* maximum backoff */
/* how long to remember that a node has a copy, shares the directory, or cannot copy */
#define COPIES_CACHE_NS 600000000000ull

/** The result of offering a file to a node. */
enum copies_outcome {
    COPIES_STORED,         /* the node has the file */
    COPIES_UNWANTED,       /* the node already has enough newer snapshots, or its machine keeps none */
    COPIES_SAME_DIRECTORY, /* the node uses the same directory as the leader */
    COPIES_FAILED,         /* temporary failure: the node is full or unreachable */
    COPIES_SOURCE_MISSING  /* the leader's file was deleted or is damaged */
};

struct copy_scheduler_file {
    char name[SNAPSHOT_NAME_BYTES];
    uint32_t stored; /* number of other nodes known to have the file */
    bool missing;
    bool responded[GRID_NODES_MAX]; /* the node has given its final response for this file */
};

/** Replication state. It points into itself, so it must not be moved. */
struct copy_scheduler {
    uint32_t self, nodes;
    uint32_t target; /* target number of copies on other nodes */
    bool is_follower;
    uint64_t cache_expiry_ns;
    uint32_t files;
    struct copy_scheduler_file *file; /* points into `storage`; newest first */
    struct copy_scheduler_file storage[2][COPIES_FILES_MAX];
    struct {
        bool unusable;                 /* the node shares the directory or does not support copies */
        uint64_t until_ns, backoff_ns; /* time of the earliest next attempt, and the backoff after the next failure */
    } node[GRID_NODES_MAX];
};

/** Initializes the state. `files` is the total number of nodes that should hold each snapshot, at least 1. */
void copy_scheduler_init(struct copy_scheduler *copies, uint32_t self, uint32_t nodes, uint32_t files);

/** Raises the number of nodes after nodes were added. `files` is as in copy_scheduler_init(). */
void copy_scheduler_set_nodes(struct copy_scheduler *copies, uint32_t nodes, uint32_t files);

/** Forgets all files and results, and sets the role. Must not be called during a copy. */
void copy_scheduler_reset(struct copy_scheduler *copies, bool is_follower);

/** Sets the list of files, newest first. Results for known files are kept for up to COPIES_CACHE_NS. Must not be called
 *  during a copy. */
void copy_scheduler_set_files(struct copy_scheduler *copies, const struct snapshot_entry *entries, size_t count,
                              uint64_t now_ns);

/** Selects the next file to copy and its target node. Returns false if nothing is due. */
bool copy_scheduler_pick(const struct copy_scheduler *copies, uint64_t now_ns, uint32_t *file, uint32_t *node);

/** Records the outcome of copying a file to a node. */
void copy_scheduler_on_result(struct copy_scheduler *copies, uint32_t file, uint32_t node, enum copies_outcome outcome,
                              uint64_t now_ns);

/** Returns the time at which copy_scheduler_pick() will next have work, or UINT64_MAX if only an event can create
 *  any. */
uint64_t copy_scheduler_next_due_ns(const struct copy_scheduler *copies, uint64_t now_ns);

/** Returns the number of under-replicated files that some node could still accept. */
uint32_t copy_scheduler_count_missing(const struct copy_scheduler *copies);

#endif
