/* SPDX-License-Identifier: Apache-2.0 */
/** Recovery from lost memory, as used by `mcomp recover`: find out which nodes lost their data and what it can be
 *  restored from, and start the recovery. */
#ifndef MCOMP_RECOVER_H
#define MCOMP_RECOVER_H

#include "mcomp.h"

#ifdef __cplusplus
extern "C" {
#endif

#define MCOMP_RECOVERY_TEXT_BYTES 320u

/** A node's recovery state. Times are nanoseconds since 1970, by the node's clock. */
struct mcomp_recovery {
    uint64_t lost_ns; /* when the node found its memory lost; 0 if it has its data, or a replacement */
    enum mcomp_restore_state restore_state;
    uint64_t restore_id;
    int restoring; /* nonzero while a restore is in progress and its client is connected */
    /* round of the newest complete snapshot in its directory; 0 if there is none or it was not checked */
    uint32_t saved_round;
    uint64_t saved_cut_ns;
    uint64_t saved_file; /* identifies that snapshot file */
    int working;         /* nonzero while it is executing a recovery choice */
    /* why some snapshots in the directory are unusable; empty if all are usable */
    char saved_problem[MCOMP_RECOVERY_TEXT_BYTES];
    char doing[MCOMP_RECOVERY_TEXT_BYTES];         /* what the node is doing about its lost memory, or waiting for */
    char state_problem[MCOMP_RECOVERY_TEXT_BYTES]; /* error from writing its state directory, or empty */
    char failure[MCOMP_RECOVERY_TEXT_BYTES];       /* why the last recovery choice failed, or empty */
    char oplog_problem[MCOMP_RECOVERY_TEXT_BYTES]; /* error from writing its operation log, or empty */
    /* with `look`: the node's other process if it does not respond, since it may have newer snapshots; otherwise
     * empty */
    char missing[160];
    uint64_t back_file; /* the snapshot file that an operator rolled the node back to */
    /* last round before that rollback; other snapshots up to it are obsolete. 0 if there was no rollback */
    uint32_t back_round;
    /* when it started with empty memory although older snapshots on other nodes have its data, or 0 */
    uint64_t zeros_ns;
    /* with `look`: time of the oldest snapshot in its directory that matches the grid's current shape, or 0 */
    uint64_t history_ns;
    /* when its lost memory was restored from a snapshot; 0 if it was not, or the server has restarted since */
    uint64_t returned_ns;
    /* with `look`: snapshot round since which nothing was written; 0 if there were writes, or if unknown */
    uint32_t unchanged_since;
    uint32_t has_journal; /* nonzero if it lost its memory and its journal has the data; see MCOMP_RECOVER_JOURNAL */
    uint64_t journal_ns;  /* time span of the changes in that journal */
    /* with returned_ns: the point in time restored from the journals, or 0 if the data came from a snapshot */
    uint64_t returned_moment_ns;
    /* while rolled back to a mark and not yet serving: the last snapshot round before the mark; otherwise 0 */
    uint32_t mark_round;
    uint32_t journal_round; /* in the same state: the last snapshot round in its entire journal; otherwise 0 */
    /* round of the snapshot that history_ns refers to */
    uint32_t history_round;
    /* With `look`, two copies and a journal: nonzero if the node's other process has a copy on its disk, or may have.
     * If has_journal is set too, MCOMP_RECOVER_JOURNAL continues with that copy. other_copy_ns is the time of its last
     * change, or 0 if that is unknown. */
    uint32_t has_other_copy;
    uint64_t other_copy_ns;
    uint64_t reserved[1]; /* always 0 */
};

/** Queries a node's recovery state. If `look` is nonzero, the node also checks its snapshot directory. Errors: those of
 *  mcomp_node_status(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_recovery(mcomp_t *grid, uint32_t node, int look,
                                                                 struct mcomp_recovery *recovery, uint32_t timeout_ms,
                                                                 struct mcomp_error *error);

/** Like mcomp_node_recovery() with `look`, for use between servers: also tells the node which snapshot other nodes were
 *  rolled back to.
 *  Requires the right to restore. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_recovery_back(mcomp_t *grid, uint32_t node, uint64_t back_file,
                                                                      uint32_t back_round,
                                                                      struct mcomp_recovery *recovery,
                                                                      uint32_t timeout_ms, struct mcomp_error *error);

/** A journal mark: two points in time at which all nodes were paused together, and between which this node did not
 *  change. Times are nanoseconds since 1970, by a clock that ignores steps of the wall clock. */
struct mcomp_journal_mark {
    uint64_t first_ns, last_ns;
    uint64_t later_ns; /* time span of the journal's changes after the mark */
};

/** Lists the latest marks that a node with has_journal can roll back to, newest first. *count is the capacity of
 *  `marks` on entry, and their number on return. Errors: those of mcomp_node_recovery(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_marks(mcomp_t *grid, uint32_t node,
                                                              struct mcomp_journal_mark *marks, size_t *count,
                                                              uint32_t timeout_ms, struct mcomp_error *error);

enum mcomp_recover_choice {
    MCOMP_RECOVER_REWIND = 1, /* roll all nodes back to the snapshot */
    /* restore only the nodes that lost their memory from the snapshot; the others keep their data */
    MCOMP_RECOVER_SNAPSHOT = 2,
    MCOMP_RECOVER_EMPTY = 3, /* the nodes that lost their memory start with zeros */
    MCOMP_RECOVER_ALL = 4,   /* between servers only: all nodes lost their memory, and load the snapshot */
    /* between servers only: like SNAPSHOT, provided that the other nodes are unchanged since then */
    MCOMP_RECOVER_UNCHANGED = 5,
    MCOMP_RECOVER_JOURNAL = 6, /* replay the entire journal of this node, which must have has_journal set */
    /* between servers only: replay it up to a time from mcomp_node_marks(), passed as saved_file */
    MCOMP_RECOVER_MARK = 7
};

/** Starts a recovery on a node, using its newest snapshot. Pass `saved_file` from struct mcomp_recovery, or 0 for EMPTY
 *  and JOURNAL.
 *  Returns once the recovery has started; poll mcomp_node_recovery() for its progress.
 *  Errors: FAILED_PRECONDITION if the node's newest snapshot has changed, or it is busy with another recovery. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_recover(mcomp_t *grid, uint32_t node,
                                                                enum mcomp_recover_choice choice, uint64_t saved_file,
                                                                uint32_t timeout_ms, struct mcomp_error *error);

/** Like mcomp_queue_restore_begin(), but only for a node that lost its memory. A node that is serving its data fails
 *  with FAILED_PRECONDITION. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_restore_lost(struct mcomp_queue *queue, uint32_t node,
                                                                      const struct mcomp_restore *restore,
                                                                      uint32_t timeout_ms, mcomp_callback callback,
                                                                      void *arg, struct mcomp_error *error);

/** Like mcomp_queue_restore_begin() or, if `lost` is set, mcomp_queue_restore_lost(), for a grid that may have added
 *  nodes, which refuses those two. Pass the value of mcomp_total_nodes() that the restore was planned with. Errors:
 *  also FAILED_PRECONDITION if the grid has more nodes by now. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_restore_nodes(struct mcomp_queue *queue, uint32_t node,
                                                                       const struct mcomp_restore *restore,
                                                                       uint32_t node_count, int lost,
                                                                       uint32_t timeout_ms, mcomp_callback callback,
                                                                       void *arg, struct mcomp_error *error);

#ifdef __cplusplus
}
#endif

#endif
