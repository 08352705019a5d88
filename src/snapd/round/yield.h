/* SPDX-License-Identifier: Apache-2.0 */
/** Decides when a capture pauses to leave CPU time to the node's server, namely while the server is busy and no CPU is
 *  idle. A nice value alone is not enough, because it only applies within a session or control group. Also decides when
 *  a capture must give up its nice value.
 *
 *  A user may be waiting for the snapshot, so the total pause is bounded. A capture never pauses if that could exhaust
 *  preserve_limit. */
#ifndef SNAPD_ROUND_YIELD_H
#define SNAPD_ROUND_YIELD_H

#include <stdbool.h>
#include <stdint.h>

#define YIELD_SAMPLE_NS 100000000ull  /* CPU sampling interval; the server publishes its usage twice as often */
#define YIELD_PAUSE_NS_MIN 5000000ull /* shortest pause that is worth its overhead */
#define YIELD_PAUSE_NS_MAX 50000000ull
#define YIELD_PAUSE_FACTOR 2u            /* total pause is at most this multiple of the capture's running time */
#define YIELD_TOTAL_NS_MAX 5000000000ull /* absolute limit on the total pause */
#define YIELD_INTERVAL_DIVISOR 4u        /* total pause is at most the snapshot interval divided by this */

/** A sample of cumulative CPU times. Only the differences between samples matter. */
struct cpu_sample {
    uint64_t now_ns;
    uint64_t server_ns;   /* the server's CPU time; 0 if unknown, which counts as idle */
    uint64_t idle, total; /* idle and total time of all CPUs, in ticks */
};

struct yield_state {
    struct cpu_sample last_sample; /* the latest sample */
    bool busy;                     /* that sample showed CPU contention */
    uint64_t paused_ns;            /* total pause in this capture */
    uint64_t pause_limit_ns;       /* limit on the total pause */
};

/** Progress of a capture. */
struct yield_progress {
    uint64_t elapsed_ns;       /* time since the snapshot's cut */
    uint64_t position, size;   /* bytes captured, and the segment size */
    uint64_t preserved, limit; /* bytes of preserved pages, and preserve_limit */
};

/** Resets the pause budget for a new capture. `interval_ns` is the snapshot interval, or 0 if snapshots are taken only
 *  on request. */
void yield_begin(struct yield_state *yield, uint64_t interval_ns);

/** Samples CPU usage if a sample is due. `server_ns` is the server's CPU time, or 0 if unknown. */
void yield_sample(struct yield_state *yield, uint64_t now_ns, uint64_t server_ns);

/* ---- policy, without I/O ---- */

/** Updates the contention state from a new sample. */
void yield_add_sample(struct yield_state *yield, const struct cpu_sample *sample);

/** Returns true if preserve_limit will run out before the capture finishes, at the current write rate. Capture and
 *  collection must then speed up. */
bool yield_is_urgent(const struct yield_progress *progress);

/** Returns true if writers are on course to use more than about half of preserve_limit. The capture should then stop
 *  yielding, and stop waiting for the leader. */
bool yield_needs_spool(const struct yield_progress *progress);

/** Returns how long the caller should pause now, and charges that to the budget. */
uint64_t yield_pause_ns(struct yield_state *yield, const struct yield_progress *progress);

#endif
