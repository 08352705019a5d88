/* SPDX-License-Identifier: Apache-2.0 */
/** What a node does that does not serve its bytes, when some node has lost its memory: decided from what all nodes say, without I/O, clock or thread.
 *
 *  Each such node asks the same question again and again, and each finds the same answer when it has heard the same: so one of them acts and the others wait.
 *  Where they have heard different things, two may act. Nodes then refuse one of the two, since a restore has one client at a time; and since both use an order
 *  that a node obeys only as long as it serves nothing (restore_lost), nothing that is served is ever overwritten. */
#ifndef SERVER_RECOVERY_DECIDE_H
#define SERVER_RECOVERY_DECIDE_H

#include <stdbool.h>
#include <stdint.h>

enum decide_bytes {
    DECIDE_SERVED,  /* also by a node that is closed for a restore which has changed nothing */
    DECIDE_PART,    /* nothing that may be served */
    DECIDE_COMPLETE /* all are those of restore_id, and not served yet */
};

/** Between these two moments, nothing changed on a node, and at both, all nodes were held at once. The times never go back (snapd/past/marker.h). */
struct decide_mark {
    uint64_t first_ns, last_ns;
    uint64_t later_ns; /* for so long, the node's journal has changes behind it */
};
#define DECIDE_MARKS 16u

/** What is known of a node. */
struct decide_node {
    bool answered;
    bool lost;           /* its memory is gone, and its bytes have not been replaced */
    bool restoring;      /* a restore is under way, and its client is there */
    bool misses_process; /* its other process, which may have newer snapshots, does not answer */
    bool saved_problem;  /* there are snapshots in its folder that cannot be used, or the folder cannot be read */
    enum decide_bytes bytes;
    uint64_t restore_id; /* of the restore that the bytes come from; 0: none */
    uint32_t saved_round; /* of its newest snapshot that can be used; 0: none */
    uint32_t mark_round;   /* if it is back at a mark and does not serve yet: the last snapshot round before the mark; else 0 */
    uint32_t journal_round; /* at the same time: the last snapshot round in its whole journal; else 0 */
    bool has_journal;      /* its memory is lost, and can be made from its journal as of these moments, the newest first */
    uint64_t journal_ns;   /* for so long, there are changes in that */
    uint32_t mark_count;
    struct decide_mark mark[DECIDE_MARKS];
    uint32_t unchanged_since; /* round of the snapshot whose bytes it serves, since nothing was written behind that; 0: something was, or it cannot tell */
};

enum decide_step {
    DECIDE_REST,    /* this node serves its bytes */
    DECIDE_WAIT,    /* for `node`, which does not answer */
    DECIDE_MISSING, /* for the other process of `node`, which may have the newest snapshot */
    DECIDE_WATCH,   /* `node` is being restored, or is the one that acts */
    DECIDE_ASK,     /* `node` serves its bytes: if they have changed, only a person can choose between two moments. See decide_unchanged() */
    DECIDE_BY_HAND, /* no memory was lost: a restore by hand was interrupted, and whoever began it ends it */
    DECIDE_STUCK,   /* all is lost, there are snapshots at `node`, and none can be used: a person has to look */
    DECIDE_FINISH,  /* all nodes have all bytes of one restore: tell those to serve that do not yet */
    DECIDE_APART,   /* all is lost, and the journals have no moment in common that is recent enough: a person has to choose */
    DECIDE_MARK,    /* this node has all come back from their journals, as of the newest moment that all have: time_ns */
    DECIDE_RESTORE, /* this node restores its newest snapshot to all */
    DECIDE_ZEROS    /* there never was a snapshot: this node lets all begin with zeros */
};

struct decision {
    enum decide_step step;
    uint32_t node;
    uint64_t time_ns; /* MARK */
};

/** Is this node as it was at that moment? */
static inline bool decide_is_marked(const struct decide_node *node, uint64_t time_ns)
{
    return node->answered && !node->has_journal && node->bytes == DECIDE_COMPLETE && node->restore_id == time_ns;
}

/** nodes: count of them, this one (self) among them. */
struct decision decide(const struct decide_node *nodes, uint32_t count, uint32_t self);

/** What lost nodes get where a setting says that others may keep their bytes: the snapshot of `node` (RESTORE), or ZEROS if there never was one. WAIT for
 *  `node`, which does not answer, or MISSING, for one of its processes: they may have one. STUCK: a person has to look. */
struct decision decide_for_lost(const struct decide_node *nodes, uint32_t count);

/** Whether the node serves the bytes of the snapshot of this round, and no others. */
bool decide_is_unchanged(const struct decide_node *node, uint32_t round);

/** With ASK: whether the nodes that serve have all changed nothing since the newest snapshot. Then the grid is as of one moment when the lost nodes have their
 *  part of it, and there is nothing to choose. *holder: the node that has it. While the lost ones get their part, this may end: so whoever brings it asks
 *  again after they are kept from being served by others. */
bool decide_unchanged(const struct decide_node *nodes, uint32_t count, uint32_t *holder);

#endif
