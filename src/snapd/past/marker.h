/* SPDX-License-Identifier: Apache-2.0 */
/** Creates marks: consistent points in the journals of all nodes, about one per second. The leader tells every node to
 *  pause its writers. Once all have, each node records the mark and resumes. No mark is created while a node is
 *  missing. Runs on the director's event loop.
 *
 *  A mark is identified by its steady time (base/steady_clock.h), which exceeds that of every earlier mark on any node.
 *  Marks therefore stay ordered when the wall clock is stepped, or when a node with a different clock becomes the
 *  leader.
 *
 *  After a failure, the leader probes all servers once a second without pausing writers, and creates the next mark as
 *  soon as all respond. */
#ifndef SNAPD_PAST_MARKER_H
#define SNAPD_PAST_MARKER_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "base/journal_point.h"
#include "base/limits.h"
#include "base/steady_clock.h"

struct exchange_response;
struct peer_call;
struct peers;
struct snapd;

enum marker_phase { MARKER_IDLE, MARKER_PROBING, MARKER_HOLDING, MARKER_RECORDING };

/** State of the protocol that creates journal marks. Owned by the director thread. */
struct marker {
    const struct snapd *snapd; /* borrowed */
    struct peers *peers;       /* borrowed */
    uint32_t nodes;            /* nodes in the latest mark */
    enum marker_phase phase;
    uint64_t mark;              /* id of the latest mark */
    uint64_t phase_started_ns;  /* start of the current phase */
    uint64_t next_ns;           /* monotonic time at which the next mark is due */
    int64_t budget_restored_ns; /* monotonic time from which all pauses so far fit the pause budget */
    uint32_t failures;          /* consecutive failed attempts */
    uint32_t pending;           /* outstanding responses */
    uint64_t longest_ns;        /* longest pause of any node for this mark */
    struct steady_clock clock;
    uint64_t own_time_ns;                     /* steady time of the last mark that this process created, or 0 */
    uint64_t newest_time_ns, newest_shift_ns; /* time and clock shift of the newest mark that any node reported */
    bool answered[GRID_NODES_MAX];
    struct journal_point durable[GRID_NODES_MAX]; /* as each node reported it for the latest mark */
    bool is_idle; /* all nodes have recorded a mark of this process, and have reported no change since */
    bool failed;  /* a failure has been logged since the last success */
};

void marker_init(struct marker *marker, const struct snapd *snapd, struct peers *peers);

/** Starts a mark if one is due, and handles timeouts. Set `may_start` if this node is the leader and no snapshot is
 *  pausing the writers. */
void marker_on_timer(struct marker *marker, bool may_start, uint64_t now_ns);
uint64_t marker_next_ns(const struct marker *marker, uint64_t now_ns);

/** Returns true while a mark is in progress. */
static inline bool marker_is_busy(const struct marker *marker)
{
    return marker->phase != MARKER_IDLE;
}

void marker_on_response(struct marker *marker, uint32_t node, const struct peer_call *call,
                        const struct exchange_response *response, uint64_t now_ns);
void marker_on_disconnect(struct marker *marker, uint32_t node, const struct err *err, uint64_t now_ns);

#endif
