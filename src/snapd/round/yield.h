/* SPDX-License-Identifier: Apache-2.0 */
/** When a capture rests, to leave the processors to its node's server: while the server works and no processor is idle. A nice value does less: it counts
 *  only among the threads of a session or a control group. And when a capture does without that nice value, too.
 *
 *  Somebody may wait for the snapshot. So there are bounds to how long a capture rests, and it does not where it might use up preserve_limit. */
#ifndef SNAPD_ROUND_YIELD_H
#define SNAPD_ROUND_YIELD_H

#include <stdbool.h>
#include <stdint.h>

#define YIELD_LOOK_NS 100000000ull    /* between two looks at who uses the processors; the server tells its part twice as often */
#define YIELD_REST_NS_MIN 5000000ull  /* at once: to stop and go on costs, too */
#define YIELD_REST_NS_MAX 50000000ull
#define YIELD_PART 2u                 /* in all at most so many times what the capture takes without, */
#define YIELD_ALL_NS_MAX 5000000000ull /* and this; */
#define YIELD_INTERVAL_PART 4u        /* and at most this part of the interval between snapshots */

/** Times that only grow; what counts is how much they did between two looks. */
struct yield_use {
    uint64_t now_ns;
    uint64_t server_ns; /* processor time of the server; 0: unknown, as is a server that does nothing */
    uint64_t idle, all; /* time of all processors, in ticks */
};

struct yield {
    struct yield_use seen; /* at the last look */
    bool busy;             /* as it was found then */
    uint64_t rested_ns;    /* in this capture */
    uint64_t all_ns;       /* as long as it may */
};

/** How far a capture is. */
struct yield_progress {
    uint64_t elapsed_ns;       /* since the cut */
    uint64_t position, size;   /* bytes of the segment: captured, and all */
    uint64_t preserved, limit; /* bytes of preserved pages: used, and preserve_limit */
};

/** A capture begins. interval_ns: between snapshots; 0: they are taken on request. */
void yield_begin(struct yield *yield, uint64_t interval_ns);

/** Look at who uses the processors, if it is time to. server_ns: as in yield_use. */
void yield_look(struct yield *yield, uint64_t now_ns, uint64_t server_ns);

/* ---- pure ---- */

/** Take what a look has found. */
void yield_note(struct yield *yield, const struct yield_use *use);

/** Will preserve_limit run out before the capture is through, if writers go on like this? Then who captures or collects has to hurry. */
bool yield_has_to_hurry(const struct yield_progress *progress);

/** How long to rest now; the caller does. */
uint64_t yield_rest_ns(struct yield *yield, const struct yield_progress *progress);

#endif
