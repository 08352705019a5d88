/* SPDX-License-Identifier: Apache-2.0 */
/** The history of a wall clock: translates between the times that it showed and steady times (base/steady_clock.h).
 *
 *  A journal orders everything by steady time. The wall clock is needed only to find the time that a user typed, and to
 *  show times. No I/O; any thread. */
#ifndef STORAGE_JOURNAL_TIMELINE_H
#define STORAGE_JOURNAL_TIMELINE_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

#define TIMELINE_SPANS 32u
#define TIMELINE_AHEAD_NS UINT64_C(1000000000) /* the clock of a client may be ahead by this much */

/** A period in which the wall clock ran without a step. This is also its format in the journal's header. */
struct timeline_span {
    uint64_t from_ns; /* steady time; 0 if the entry is unused */
    /* steady time; 0 for the newest span. Spans overlap by the period in which the step between them must have
     * happened */
    uint64_t until_ns;
    uint64_t shift_ns; /* steady time minus wall time, modulo 2^64 */
    /* 1 if the time since the previous span was not measured, but taken from the wall clock, as after a reboot */
    uint64_t follows_gap;
};

/** Newest span first. All zero if no clock was observed: steady times are then wall times. */
struct timeline {
    struct timeline_span span[TIMELINE_SPANS];
};

/** A point in time that a user asked for. */
struct timeline_query {
    uint64_t utc_ns; /* wall time */
    bool relative;   /* the user gave the time relative to now, as in "5 minutes ago" */
};

/** Records an observation of the clock at steady time `now_ns`. `last_ns` is the previous one, and no data changed
 *  between the two. Set `measured` if a monotonic clock ran between them. Returns true if the timeline changed. When it
 *  is full, the oldest span is forgotten. */
bool timeline_observe(struct timeline *timeline, uint64_t last_ns, uint64_t now_ns, uint64_t shift_ns, bool measured);

/** Returns the latest steady time in the timeline. */
uint64_t timeline_newest_ns(const struct timeline *timeline);

/** Converts a steady time to the wall-clock time at that instant. */
uint64_t timeline_to_utc(const struct timeline *timeline, uint64_t steady_ns);

/** Converts a requested wall-clock time to steady time. `now_utc_ns` is the current wall-clock time. The result may be
 *  in the future, or before the oldest data.
 *  Errors: OUT_OF_RANGE if the clock showed the time more than once, skipped it, or its span was dropped. The message
 *  suggests another time. */
MUST_CHECK enum mcomp_status timeline_resolve(const struct timeline *timeline, struct timeline_query query,
                                              uint64_t now_utc_ns, uint64_t *steady_ns, struct err *err);

/** Returns the earliest wall-clock time such that every time from then until now resolves to `first_ns` or later.
 *  Returns 0 if there is none. */
uint64_t timeline_earliest_resolvable(const struct timeline *timeline, uint64_t first_ns, uint64_t now_utc_ns);

#endif
