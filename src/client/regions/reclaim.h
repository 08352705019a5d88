/* SPDX-License-Identifier: Apache-2.0 */
/** Asks nodes to shrink their dictionaries and queues now, and to close gaps. */
#ifndef CLIENT_REGIONS_RECLAIM_H
#define CLIENT_REGIONS_RECLAIM_H

#include "base/limits.h"
#include "client/regions/directory_access.h"

#define RECLAIM_GAP_NODES_MAX 3u /* Nodes that are asked for a gap before a request is refused. */

/** Tracks the requests to all nodes. Start with `grid` and `nodes` set, and zeros otherwise. */
struct reclaim {
    struct mcomp *grid;
    uint32_t nodes;
    uint64_t ticket[GRID_NODES_MAX]; /* 0 unless the node is at work */
    bool is_skipped[GRID_NODES_MAX]; /* set once a request to the node has failed */
    struct mcomp_error error;        /* the last such failure */
};

struct reclaim_options {
    uint32_t node; /* MCOMP_NO_NODE for all */
    /* The rest is as in the protocol's Reclaim: */
    bool is_tight, drops_unwritten, drops_awaited, pauses_queues;
    uint64_t gap_bytes;
    const char *user; /* may be NULL */
    struct region_span vacate;
};

void reclaim_start(struct reclaim *reclaim, struct reclaim_options options);

/** Returns true if a node is still at work. */
bool reclaim_poll(struct reclaim *reclaim);

/** Waits for the nodes. Returns false if one is still at work at the deadline. */
bool reclaim_wait(struct reclaim *reclaim, uint64_t deadline_ns);

#endif
