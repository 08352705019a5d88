/* SPDX-License-Identifier: Apache-2.0 */
/** Memory that was lost: which nodes miss theirs, what there is to come back with, and what is to be done. As `mcomp recover` does it. */
#ifndef MCOMP_RECOVER_H
#define MCOMP_RECOVER_H

#include "mcomp.h"

#ifdef __cplusplus
extern "C" {
#endif

#define MCOMP_RECOVERY_TEXT_BYTES 320u

/** What a node tells. Times are nanoseconds since 1970, by its clock. */
struct mcomp_recovery {
    uint64_t lost_ns; /* when it found its memory gone; 0: it has its bytes, or others in their place */
    enum mcomp_restore_state restore_state;
    uint64_t restore_id;
    int restoring;         /* not 0: a restore is under way, and its client is there */
    uint32_t saved_round;  /* the newest whole snapshot in its folder; 0: none, or nobody looked */
    uint64_t saved_cut_ns;
    uint64_t saved_file;   /* tells it from others */
    int working;           /* not 0: it is carrying out a choice */
    char saved_problem[MCOMP_RECOVERY_TEXT_BYTES]; /* why snapshots in the folder are of no use; empty: all are */
    char doing[MCOMP_RECOVERY_TEXT_BYTES];         /* what it does about lost memory, or waits for */
    char state_problem[MCOMP_RECOVERY_TEXT_BYTES]; /* why it could not write to its state folder; empty: it could */
    char failure[MCOMP_RECOVERY_TEXT_BYTES];       /* why the last choice was not carried out; empty: it was, or there was none */
    char oplog_problem[MCOMP_RECOVERY_TEXT_BYTES]; /* why it could not write the last lines of its operation log; empty: it could, or has none */
    char missing[160];     /* with look: the node's other process, if that does not answer: it may have newer snapshots; empty: it does, or there is none */
    uint64_t back_file;    /* somebody took the node back to this snapshot, … */
    uint32_t back_round;   /* … after this round: other snapshots up to it are not wanted. 0: nobody did */
    uint64_t zeros_ns;     /* when its memory began with zeros though snapshots from before, on other nodes, have data of it; 0: it did not */
    uint64_t history_ns;   /* with look: time of the oldest snapshot in its folder that is of the grid in its present shape; 0: there is none */
    uint64_t returned_ns;  /* when bytes of a snapshot came in place of lost ones; 0: they did not, or the server has been restarted since */
    uint32_t unchanged_since; /* with look: round of the snapshot whose bytes it serves: nothing was written since; 0: it was, or the node cannot tell */
    uint32_t has_journal;  /* not 0: it lost its memory, and its journal has the data: MCOMP_RECOVER_JOURNAL */
    uint64_t journal_ns;   /* for so long, there are changes in that journal */
    uint64_t returned_moment_ns; /* with returned_ns: the bytes came from the journals, and are of this moment; 0: they are those of a snapshot */
    uint32_t mark_round;    /* while it is back at a mark and does not serve yet: the last snapshot round before the mark; else 0 */
    uint32_t journal_round; /* at the same time: the last snapshot round in its whole journal; else 0 */
    uint32_t history_round; /* round of the snapshot that history_ns belongs to; 0 also if the server is of version 0.3 or older */
    uint32_t padding;       /* 0 */
    uint64_t reserved[2];   /* 0 */
};

/** Ask one node. look, not 0: also for its newest snapshot. Errors: as mcomp_node_status(); UNIMPLEMENTED by a server of an earlier release. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_recovery(struct mcomp *grid, uint32_t node, int look, struct mcomp_recovery *recovery,
                                                                 uint32_t timeout_ms, struct mcomp_error *error);

/** The same with look, as servers do it: the node also learns to which snapshot somebody took other nodes back. Takes the right to restore. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_recovery_back(struct mcomp *grid, uint32_t node, uint64_t back_file, uint32_t back_round,
                                                                      struct mcomp_recovery *recovery, uint32_t timeout_ms, struct mcomp_error *error);

/** Between these two moments, nothing changed on the node, and at both, all nodes were held at once. Nanoseconds since 1970, by a clock that
 *  does not follow steps of the wall clock. */
struct mcomp_journal_mark {
    uint64_t first_ns, last_ns;
    uint64_t later_ns; /* for so long, the journal has changes behind it */
};

/** The newest moments that a node with has_journal could go back to, the newest first; *count: room for them, and then how many there are. Errors: as
 *  mcomp_node_recovery(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_marks(struct mcomp *grid, uint32_t node, struct mcomp_journal_mark *marks, size_t *count,
                                                              uint32_t timeout_ms, struct mcomp_error *error);

enum mcomp_recover_choice {
    MCOMP_RECOVER_REWIND = 1,   /* all nodes go back to the snapshot */
    MCOMP_RECOVER_SNAPSHOT = 2, /* the nodes that lost their memory get their bytes of the snapshot, the others keep theirs */
    MCOMP_RECOVER_EMPTY = 3,    /* the nodes that lost their memory begin with zeros */
    MCOMP_RECOVER_ALL = 4,      /* servers among themselves: all nodes have lost their memory, and get the snapshot */
    MCOMP_RECOVER_UNCHANGED = 5, /* servers among themselves: as SNAPSHOT, if the others have changed nothing since */
    MCOMP_RECOVER_JOURNAL = 6,  /* this node, with has_journal, gets all that its journal has */
    MCOMP_RECOVER_MARK = 7      /* servers among themselves: the same as of a moment of mcomp_node_marks(), which is given as saved_file */
};

/** Have a node carry out a choice with its newest snapshot, of which saved_file is that of struct mcomp_recovery (EMPTY and JOURNAL: 0). It has begun when this
 *  returns; mcomp_node_recovery() tells how it goes. Errors: FAILED_PRECONDITION it has another newest snapshot by now, or does something else already. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_recover(struct mcomp *grid, uint32_t node, enum mcomp_recover_choice choice, uint64_t saved_file,
                                                                uint32_t timeout_ms, struct mcomp_error *error);

/** As mcomp_queue_restore_begin(), for a node that lost its memory: one that serves its bytes refuses with FAILED_PRECONDITION. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_restore_lost(struct mcomp_queue *queue, uint32_t node, const struct mcomp_restore *restore,
                                                                      uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                                      struct mcomp_error *error);

#ifdef __cplusplus
}
#endif

#endif
