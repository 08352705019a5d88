/* SPDX-License-Identifier: Apache-2.0 */
/** Recovery policy: decides what a non-serving node does after some node has lost its memory. It is a pure function of
 *  all nodes' reports.
 *
 *  Every such node polls the others repeatedly. Given the same reports they reach the same decision, so one acts and
 *  the rest wait. Given different reports, two may act. That is safe: a node accepts only one restore at a time, and it
 *  accepts a recovery restore (restore_lost) only while it is not serving. Served data is therefore never
 *  overwritten. */
#ifndef SERVER_RECOVERY_DECIDE_H
#define SERVER_RECOVERY_DECIDE_H

#include <stdbool.h>
#include <stdint.h>

enum decide_data_state {
    DECIDE_SERVED,  /* serving, or closed for a restore that has changed nothing yet */
    DECIDE_PARTIAL, /* no servable data */
    DECIDE_COMPLETE /* has all data of restore_id, but does not serve it yet */
};

/** An interval between two marks in which a node's data did not change. Mark times never decrease
 *  (snapd/past/marker.h). */
struct decide_mark {
    uint64_t first_ns, last_ns;
    uint64_t later_ns; /* time span of the changes that follow in the node's journal */
};
#define DECIDE_MARKS 16u
#define DECIDE_UNCHANGED_ALWAYS UINT32_MAX /* unchanged_since of an added or lost node that was never written */

/** One node's recovery state, as reported by that node. */
struct decide_node {
    bool answered;
    bool lost;                 /* the node lost its memory and has not been restored */
    bool restoring;            /* a restore is in progress, and its client is connected */
    bool other_process_down;   /* the node's other process, which may have newer snapshots, is not responding */
    bool has_other_copy;       /* the journal of the node's other process has its data, or may have */
    bool has_snapshot_problem; /* the snapshot directory is unreadable or has unusable snapshots */
    enum decide_data_state data_state;
    uint64_t restore_id;     /* the restore that produced the node's data, or 0 */
    uint32_t snapshot_round; /* round of the node's newest usable snapshot, or 0 */
    /* if the node has rolled back to a journal mark and is not serving yet: the last snapshot round before the mark;
     * else 0 */
    uint32_t mark_round;
    uint32_t journal_round; /* if mark_round applies: the last snapshot round in the entire journal; else 0 */
    bool has_journal;       /* the lost memory can be rebuilt from the journal at the marks below, newest first */
    uint64_t journal_ns;    /* time span of the changes in the journal */
    uint32_t mark_count;
    struct decide_mark mark[DECIDE_MARKS];
    /* round of the snapshot that the served data still equals; 0 if modified since, or unknown */
    uint32_t unchanged_since;
};

enum decide_step {
    DECIDE_IDLE,         /* nothing to do: this node is serving */
    DECIDE_WAIT,         /* wait for `node`, which is not responding */
    DECIDE_MISSING,      /* wait for the other process of `node`, which may have the newest snapshot */
    DECIDE_WATCH,        /* wait while `node` is being restored or runs the recovery */
    DECIDE_ASK_OPERATOR, /* `node` is serving; the operator must choose, unless decide_all_unchanged() holds */
    DECIDE_MANUAL,       /* no memory was lost; the operator must rerun an interrupted manual restore */
    DECIDE_STUCK,        /* all memory is lost and no snapshot on `node` is usable; needs the operator */
    DECIDE_NO_SNAPSHOT,  /* all memory is lost, some of it had data, and there is no snapshot; needs the operator */
    DECIDE_FINISH,       /* all nodes completed the same restore; tell the remaining ones to serve */
    DECIDE_DIVERGED,     /* all memory is lost and the journals share no recent mark; needs the operator */
    DECIDE_ROLL_BACK,    /* this node rolls all nodes back to time_ns, their newest common mark */
    DECIDE_RESTORE,      /* this node restores its newest snapshot to all nodes */
    DECIDE_START_EMPTY   /* no node ever had data; this node starts all nodes empty */
};

struct decision {
    enum decide_step step;
    uint32_t node;
    uint64_t time_ns; /* the mark's time, for DECIDE_ROLL_BACK */
};

/** Returns true if the node has already rolled back to the mark at `time_ns`. */
static inline bool decide_is_at_mark(const struct decide_node *node, uint64_t time_ns)
{
    return node->answered && !node->has_journal && node->data_state == DECIDE_COMPLETE && node->restore_id == time_ns;
}

/** Returns the next step for node `self`, given the reports of all `count` nodes, including its own. */
struct decision decide(const struct decide_node *nodes, uint32_t count, uint32_t self);

/** Replaces DECIDE_NO_SNAPSHOT with the step for node `self` if the configuration accepts the loss. */
struct decision decide_accept_loss(struct decision decision, uint32_t self);

/** Chooses the data for the lost nodes when the configuration lets the other nodes keep theirs. Returns RESTORE with
 *  the node that has the snapshot, ZEROS if there never was one, WAIT or MISSING if an unresponsive node or process may
 *  have one, or STUCK if the operator is needed. */
struct decision decide_for_lost_nodes(const struct decide_node *nodes, uint32_t count);

/** Returns true if the node serves exactly the data of the snapshot of `round`. */
bool decide_node_is_unchanged(const struct decide_node *node, uint32_t round);

/** Refines DECIDE_ASK_OPERATOR. Returns true if no serving node has changed since the newest snapshot, and sets *holder
 *  to the node that has it. Restoring only the lost nodes then yields a consistent grid without an operator's choice.
 *  The result can go stale, so the restorer must recheck it after it has claimed the lost nodes. */
bool decide_all_unchanged(const struct decide_node *nodes, uint32_t count, uint32_t *holder);

#endif
