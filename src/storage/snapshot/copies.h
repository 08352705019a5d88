/* SPDX-License-Identifier: Apache-2.0 */
/** Which snapshot is to be copied to which node. Decided by the leader, for the files in its folder.
 *
 *  Pure, as freeze.h; times are monotonic. The newest file comes first, and goes to the node behind the leader, which would take its place; where that is full,
 *  down or too old for it, to the one behind that, and so on. One copy is under way at a time. */
#ifndef STORAGE_SNAPSHOT_COPIES_H
#define STORAGE_SNAPSHOT_COPIES_H

#include <stdbool.h>
#include <stdint.h>

#include "base/limits.h"
#include "storage/snapshot/file.h"

#define COPIES_FILES_MAX 256u                  /* the newest */
#define COPIES_REST_FIRST_NS 1000000000ull     /* before a node that failed is asked again; doubles … */
#define COPIES_REST_LAST_NS 60000000000ull     /* … up to this */
#define COPIES_TRUST_NS 600000000000ull        /* for so long it is believed that a node has a copy, shares the folder, or cannot copy */

/** What became of a copy. */
enum copies_outcome {
    COPIES_KEPT,     /* the node has it */
    COPIES_UNWANTED, /* the node has newer ones enough */
    COPIES_SHARED,   /* the node looks into the leader's own folder */
    COPIES_UNABLE,   /* the node's version knows nothing of copies */
    COPIES_FAILED,   /* not now: it is full, or cannot be reached */
    COPIES_GONE      /* the leader does not have the file any more, or it is damaged */
};

struct copies_file {
    char name[SNAPSHOT_NAME_BYTES];
    uint32_t kept;              /* by so many other nodes, as far as is known */
    bool gone;
    bool asked[GRID_NODES_MAX]; /* the node has said what it will say about this file */
};

/** Not to be moved. */
struct copies {
    uint32_t self, nodes;
    uint32_t wanted;     /* copies on other nodes */
    uint64_t trusted_until_ns;
    uint32_t files;
    struct copies_file *file; /* in room; newest first */
    struct copies_file room[2][COPIES_FILES_MAX];
    struct {
        bool of_no_use;          /* it shares the folder, or knows nothing of copies */
        uint64_t until_ns, rest_ns; /* it is not asked before; how long it rests if it fails again */
    } node[GRID_NODES_MAX];
};

/** files: on how many nodes each snapshot is to be in all, 1 or more. */
void copies_init(struct copies *copies, uint32_t self, uint32_t nodes, uint32_t files);

/** These are the files, newest first. What is known of those that were there before stays known for a while. Not while a copy is under way. */
void copies_see(struct copies *copies, const struct snapshot_entry *entries, size_t count, uint64_t now_ns);

/** The next copy to be made: which file, to which node. false: none, now. */
bool copies_next(const struct copies *copies, uint64_t now_ns, uint32_t *file, uint32_t *node);

/** That is what became of it. */
void copies_on_end(struct copies *copies, uint32_t file, uint32_t node, enum copies_outcome outcome, uint64_t now_ns);

/** When copies_next may have another answer by time alone; UINT64_MAX: never. */
uint64_t copies_next_ns(const struct copies *copies, uint64_t now_ns);

/** Files that fewer nodes have than are to have them, and that some node could still have. */
uint32_t copies_missing(const struct copies *copies);

#endif
