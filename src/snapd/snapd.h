/* SPDX-License-Identifier: Apache-2.0 */
/** The snapshot process: what its parts share.
 *
 *    main loop   accepts connections, decodes requests, sends answers; answers RoundQuery itself
 *    member      this node's part in rounds: owns the attachment to the segment, freezes, cuts, captures
 *    director    leads, if it is this node's turn: rounds, the file, the list of files
 *    files       copies of files on other nodes, in the background
 *    labeler     sets, resolves and deletes labels, together with the other snapshot processes
 *    scrubber    verifies labeled files, and replaces damaged or missing copies of them */
#ifndef SNAPD_SNAPD_H
#define SNAPD_SNAPD_H

#include "base/clock.h"
#include "config/config.h"
#include "snapd/board.h"
#include "snapd/task.h"
#include "storage/segment/segment.h"

struct member;
struct director;
struct files;
struct labeler;
struct label_store;
struct scrubber;

/** Owner: main(). Set before threads start; what is not const then looks after its own locks. */
struct snapd {
    const struct config *config; /* borrowed */
    uint32_t node;
    bool second;                 /* it is beside the node's second process */
    struct inbox answers;        /* tasks on their way back to the main loop */
    struct board board;
    struct member *member;       /* owned */
    struct director *director;   /* owned */
    struct files *files;         /* owned */
    struct labeler *labeler;     /* owned */
    struct scrubber *scrubber;   /* owned */
    struct label_store *labels;  /* owned */
    _Atomic uint64_t doubt_ns;   /* where the node has two processes: until then the server beside this one is taken not to serve it, monotonic */
    _Atomic uint64_t leader_offset_ns; /* the leader's wall clock minus this machine's at the last mark, modulo 2^64 */
    _Atomic bool awaits_marks;   /* a read of the past is waiting, so even an idle grid must write its marks to disk */
    _Atomic uint64_t mark_time_ns; /* time of the last mark that the server accepted, by the leader's steady clock */
    _Atomic uint64_t mark_began_ns; /* lower bound, on our monotonic clock, of when that mark began; write mark_time_ns first */
    _Atomic uint32_t spoiled_base; /* round of the newest base on which differentials have proved useless, here or in a copy; 0: none */
    _Atomic uint32_t label_hold_round; /* round of the oldest file that awaits its label from this process; 0: none */
    _Atomic bool hurries;        /* this node's capture has to: see yield.h */
    _Atomic bool director_ended; /* the main loop may end; set before the last inbox_wake */
};

/** The memory of the server beside this process, for segment/. */
static inline uint32_t snapd_memory(const struct snapd *snapd)
{
    return snapd->node | (snapd->second ? SEGMENT_SECOND : 0);
}

/** Whether that server serves the node. If not, and the node has two, the snapshot process beside the other one acts for the node. Any thread. */
static inline bool snapd_acts(const struct snapd *snapd)
{
    return snapd->config->copies < 2 || (clock_mono_ns() >= atomic_load(&snapd->doubt_ns) && segment_is_served(snapd->config->grid, snapd_memory(snapd)));
}

/** Returns the current time of the wall clock that points in the past refer to: the leader's, or without marks this machine's. Any thread. */
static inline uint64_t snapd_grid_utc_ns(const struct snapd *snapd)
{
    return clock_utc_ns() + atomic_load(&snapd->leader_offset_ns);
}

/** Reads the node count from the segment. If nodes have joined, rereads mcomp.cfg for their addresses and for rights, and raises config_node_count(). Any
 *  thread. Errors: UNAVAILABLE if this node has not joined; those of added_nodes_load(). */
MUST_CHECK enum mcomp_status snapd_follow_node_count(const struct snapd *snapd, uint32_t *count, struct err *err);

#define SNAPD_DOUBT_NS UINT64_C(2000000000)

/** The server beside this process did not answer: if it is frozen, the node's other one may have taken over, and this process cannot see that. */
static inline void snapd_doubt(struct snapd *snapd)
{
    atomic_store(&snapd->doubt_ns, clock_mono_ns() + SNAPD_DOUBT_NS);
}

/** Give a task back to the main loop. Any thread. */
static inline void snapd_return(struct snapd *snapd, struct task *task)
{
    inbox_put(&snapd->answers, task);
}

#endif
