/* SPDX-License-Identifier: Apache-2.0 */
/** Marks, about one each second: moments that the journals of all nodes have in common. The leader has all nodes hold their writers, and when the last one
 *  does, each notes the moment and goes on. If a node is missing, there is no mark. On the director's loop.
 *
 *  A mark is identified by its steady time (base/steady_clock.h), which is greater than that of every mark that any node has. So marks keep their order when
 *  the wall clock is stepped, and when a node with another clock takes the lead.
 *
 *  After a failure, the leader probes all servers once a second without holding writers, and makes the next mark as soon as all respond. */
#ifndef SNAPD_PAST_MARKER_H
#define SNAPD_PAST_MARKER_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "base/limits.h"
#include "base/steady_clock.h"

struct exchange_response;
struct peer_call;
struct peers;
struct snapd;

enum marker_phase { MARKER_IDLE, MARKER_PROBING, MARKER_HOLDING, MARKER_NOTING };

/** Owner: the director. */
struct marker {
    const struct snapd *snapd; /* borrowed */
    struct peers *peers; /* borrowed */
    uint32_t nodes;      /* 0: this grid needs none */
    enum marker_phase phase;
    uint64_t mark;       /* the number of the last one */
    uint64_t began_ns;   /* of the phase */
    uint64_t next_ns;    /* when the next one is due, monotonic */
    int64_t repaid_ns;   /* monotonic time by which writers have had their share for all holds so far */
    uint32_t failures;   /* since the last one that worked */
    uint32_t waits;      /* for so many answers */
    uint64_t longest_ns; /* that a node was held */
    struct steady_clock clock;
    uint64_t own_time_ns; /* steady time of the last mark that this process made, or 0 */
    uint64_t newest_time_ns, newest_shift_ns; /* of the newest mark that a node has reported */
    bool answered[GRID_NODES_MAX];
    bool failed;         /* as far as it was logged */
};

void marker_init(struct marker *marker, const struct snapd *snapd, struct peers *peers);

/** may: this node leads, and no snapshot holds the writers. */
void marker_on_time(struct marker *marker, bool may, uint64_t now_ns);
uint64_t marker_next_ns(const struct marker *marker, uint64_t now_ns);

/** Returns true while a mark is in progress. */
static inline bool marker_is_busy(const struct marker *marker)
{
    return marker->phase != MARKER_IDLE;
}

void marker_on_answer(struct marker *marker, uint32_t node, const struct peer_call *call, const struct exchange_response *response, uint64_t now_ns);
void marker_on_lost(struct marker *marker, uint32_t node, const struct err *err, uint64_t now_ns);

#endif
