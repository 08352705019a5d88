/* SPDX-License-Identifier: Apache-2.0 */
/** Finds the newest local snapshot that the grid can be recovered from. */
#ifndef SERVER_RECOVERY_LOCAL_SNAPSHOTS_H
#define SERVER_RECOVERY_LOCAL_SNAPSHOTS_H

#include <stddef.h>
#include <stdint.h>

#include "config/config.h"
#include "server/recovery/state_file.h"
#include "storage/snapshot/file.h"

#define LOCAL_SNAPSHOT_PATH_BYTES (CONFIG_PATH_BYTES + SNAPSHOT_NAME_BYTES)
#define BAD_SNAPSHOTS_MAX 64u

/** Snapshot files that were found to be damaged while reading. Owned by the reader. A zeroed struct is an empty
 *  list. */
struct bad_snapshots {
    char name[BAD_SNAPSHOTS_MAX][SNAPSHOT_NAME_BYTES];
    size_t count; /* total number added; only the last BAD_SNAPSHOTS_MAX names are kept */
};

void local_snapshots_mark_bad(struct bad_snapshots *bad, const char *path);

struct local_snapshot {
    uint32_t round;      /* 0 if there is no usable snapshot */
    uint64_t cut_ns;     /* cut time in ns since 1970 */
    uint64_t identity;   /* snapshot_reader_identity() */
    uint32_t node_count; /* nodes in the snapshot; 0 if it has another segment_size or number of initial nodes */
    char path[LOCAL_SNAPSHOT_PATH_BYTES];
    bool has_abandoned;           /* a newer file was skipped because it is abandoned */
    char problem[ERR_TEXT_BYTES]; /* why newer files are unusable or the directory is unreadable, or empty */
    /* time of the oldest valid file with the grid's current shape, which proves that every node had data; if all files
     * are damaged, the time of the oldest; 0 if there is none */
    uint64_t history_ns;
    uint32_t history_round; /* round of that file */
};

/** Finds the usable snapshot with the highest round, skipping files in `bad` and those abandoned by the rollback
 *  `rollback`. Blocks on file I/O. Thread-safe.
 *
 *  An intact snapshot that is too large hides the older ones. If it only has added nodes that have not joined, it is
 *  returned, so that no other node's older snapshot wins either. Call local_snapshots_check_nodes() before restoring
 *  it. */
void local_snapshots_find(const struct config *config, const struct bad_snapshots *bad, const struct rollback *rollback,
                          struct local_snapshot *snapshot);

/** Checks that a grid of `node_count` nodes has all nodes of the snapshot. Errors: FAILED_PRECONDITION, with the
 *  remedy. */
MUST_CHECK enum mcomp_status local_snapshots_check_nodes(const struct config *config,
                                                         const struct local_snapshot *snapshot, uint32_t node_count,
                                                         struct err *err);

/** If `node` is an added node, replaces the history in *snapshot with that of the snapshots that include it. */
void local_snapshots_find_added(const struct config *config, uint32_t node, struct local_snapshot *snapshot);

#endif
