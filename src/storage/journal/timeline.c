/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/journal/timeline.h"

#include <inttypes.h>
#include <string.h>

#include "base/minmax.h"
#include "base/steady_clock.h"
#include "base/time_units.h"

#define OVERLAP_NS (2 * NS_PER_S) /* a step of the wall clock is usually detected within this time */
#define GAP_NS (10 * NS_PER_S)    /* unmeasured periods shorter than this do not get their own span */

static uint32_t count_spans(const struct timeline *timeline)
{
    uint32_t count = 0;
    while (count < TIMELINE_SPANS && timeline->span[count].from_ns)
        count++;
    return count;
}

bool timeline_observe(struct timeline *timeline, uint64_t last_ns, uint64_t now_ns, uint64_t shift_ns, bool measured)
{
    struct timeline_span *span = timeline->span;
    if (!span->from_ns) {
        *span = (struct timeline_span){.from_ns = now_ns, .shift_ns = shift_ns};
        return true;
    }
    if (shift_ns == span->shift_ns && (measured || now_ns - last_ns < GAP_NS))
        return false;
    memmove(&span[1], &span[0], (TIMELINE_SPANS - 1) * sizeof *span);
    span[1].until_ns = measured ? now_ns : last_ns;
    span[0] = (struct timeline_span){.from_ns = now_ns, .shift_ns = shift_ns, .follows_gap = !measured};
    if (measured)
        span[0].from_ns = now_ns - last_ns < OVERLAP_NS ? last_ns : now_ns - OVERLAP_NS;
    return true;
}

uint64_t timeline_newest_ns(const struct timeline *timeline)
{
    const struct timeline_span *span = timeline->span;
    return MAX(span[0].from_ns, span[1].until_ns);
}

uint64_t timeline_to_utc(const struct timeline *timeline, uint64_t steady_ns)
{
    uint32_t i = 0, count = count_spans(timeline);
    while (i + 1 < count && (steady_ns < timeline->span[i].from_ns || steady_ns < timeline->span[i + 1].until_ns))
        i++;
    return steady_ns - timeline->span[i].shift_ns;
}

/* ---- finding a time ---- */

/** These two return the wall-clock time at the start and the end of a span. The newest span ends now. */
static uint64_t span_first_utc(const struct timeline_span *span)
{
    return span->from_ns - span->shift_ns;
}

static uint64_t span_last_utc(const struct timeline_span *span, uint64_t now_utc_ns)
{
    return span->until_ns ? span->until_ns - span->shift_ns : now_utc_ns + TIMELINE_AHEAD_NS;
}

/** Resolves a time that was given relative to now. Returns false if it is before a period of unmeasured length, such as
 *  a reboot. */
static bool resolve_relative_time(const struct timeline *timeline, uint64_t utc_ns, uint64_t *steady_ns)
{
    uint32_t i = 0, count = count_spans(timeline);
    while (i + 1 < count && !timeline->span[i].follows_gap)
        i++;
    *steady_ns = utc_ns + timeline->span[0].shift_ns;
    return (int64_t)(*steady_ns - timeline->span[i].from_ns) >= 0;
}

static enum mcomp_status refuse_ambiguous(const struct timeline *timeline, uint64_t earlier_ns, uint64_t later_ns,
                                          uint64_t now_utc_ns, struct err *err)
{
    uint64_t now_ns = now_utc_ns + timeline->span[0].shift_ns, ignored;
    uint64_t earlier_s = now_ns > earlier_ns ? (now_ns - earlier_ns) / NS_PER_S : 0,
             later_s = now_ns > later_ns ? (now_ns - later_ns) / NS_PER_S : 0;
    if (!resolve_relative_time(timeline, earlier_ns - timeline->span[0].shift_ns, &ignored))
        return err_set(
            err, MCOMP_OUT_OF_RANGE,
            "the clock was set back, and showed this time before and after a restart: choose another time, or write a time "
            "after the restart as in @-5min");
    if (earlier_s == later_s)
        return err_set(err, MCOMP_OUT_OF_RANGE,
                       "the clock was set back, and showed this time twice within a second: write @-%" PRIu64 "s",
                       earlier_s);
    return err_set(err, MCOMP_OUT_OF_RANGE,
                   "the clock was set back, and showed this time twice, %" PRIu64 " s ago and %" PRIu64
                   " s ago: write @-%" PRIu64 "s or @-%" PRIu64 "s",
                   earlier_s, later_s, earlier_s, later_s);
}

/** Resolves a wall-clock time that is outside all spans of the timeline. */
static enum mcomp_status resolve_outside(const struct timeline *timeline, uint64_t utc_ns, uint64_t now_utc_ns,
                                         uint64_t *steady_ns, struct err *err)
{
    const struct timeline_span *span = timeline->span;
    uint32_t count = count_spans(timeline);
    *steady_ns = utc_ns + span[0].shift_ns;
    if (count == 0 || utc_ns > now_utc_ns)
        return MCOMP_OK;
    for (uint32_t i = 0; i + 1 < count; i++) {
        if (utc_ns < span_last_utc(&span[i + 1], now_utc_ns) || utc_ns > span_first_utc(&span[i]))
            continue;
        if (span[i].follows_gap) { /* the node was down, so the data is as at the end of the older span */
            *steady_ns =
                utc_ns + span[i + 1].shift_ns < span[i].from_ns ? utc_ns + span[i + 1].shift_ns : span[i].from_ns - 1;
            return MCOMP_OK;
        }
        if (utc_ns >= span_first_utc(&span[count - 1]))
            return err_set(err, MCOMP_OUT_OF_RANGE,
                           "the clock was set forward, and skipped this time: say how long ago it was, as in @-5min");
    }
    *steady_ns = (int64_t)(utc_ns + span[count - 1].shift_ns) > 0 ? utc_ns + span[count - 1].shift_ns : 0;
    if (count == TIMELINE_SPANS)
        return err_set(err, MCOMP_OUT_OF_RANGE,
                       "the journal remembers only the last %u clock steps and restarts: choose a later time",
                       TIMELINE_SPANS - 1);
    return MCOMP_OK;
}

enum mcomp_status timeline_resolve(const struct timeline *timeline, struct timeline_query query, uint64_t now_utc_ns,
                                   uint64_t *steady_ns, struct err *err)
{
    bool found = false;
    if (query.relative && resolve_relative_time(timeline, query.utc_ns, steady_ns))
        return MCOMP_OK;
    for (uint32_t i = 0, count = count_spans(timeline); i < count; i++) {
        const struct timeline_span *span = &timeline->span[i];
        uint64_t candidate_ns = query.utc_ns + span->shift_ns;
        if (query.utc_ns < span_first_utc(span) || query.utc_ns > span_last_utc(span, now_utc_ns))
            continue;
        /* After a short step forward, a time can be in two spans only because they overlap. No data changed from the
         * step to the end of the older span, so that one is right whichever side of the step the time was on. */
        if (!found)
            *steady_ns = candidate_ns;
        else if (candidate_ns > *steady_ns)
            *steady_ns = candidate_ns < span->until_ns ? candidate_ns : span->until_ns - 1;
        else if (!steady_clock_is_near(candidate_ns, *steady_ns))
            return refuse_ambiguous(timeline, candidate_ns, *steady_ns, now_utc_ns, err);
        found = true;
    }
    return found ? MCOMP_OK : resolve_outside(timeline, query.utc_ns, now_utc_ns, steady_ns, err);
}

uint64_t timeline_earliest_resolvable(const struct timeline *timeline, uint64_t first_ns, uint64_t now_utc_ns)
{
    const struct timeline_span *span = timeline->span;
    /* the spans from 0 to `tail` have the same offset from the wall clock */
    uint32_t tail = 0, count = count_spans(timeline);
    while (tail + 1 < count && span[tail + 1].shift_ns == span[0].shift_ns)
        tail++;
    bool has_older = tail + 1 < count || count == TIMELINE_SPANS;
    uint64_t since_ns = (has_older && first_ns < span[tail].from_ns ? span[tail].from_ns : first_ns) - span[0].shift_ns;
    for (uint32_t i = tail + 1; i < count; i++) {
        uint64_t last_ns = span_last_utc(&span[i], now_utc_ns);
        if (span_first_utc(&span[i]) > now_utc_ns || last_ns < since_ns)
            continue;
        if (last_ns >= now_utc_ns)
            return 0;
        since_ns = last_ns + 1;
    }
    return since_ns;
}
