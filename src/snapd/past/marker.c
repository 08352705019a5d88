/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/past/marker.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "snapd/round/peer.h"
#include "snapd/snapd.h"
#include "storage/journal/journal.h"

#define INTERVAL_NS UINT64_C(1000000000)
#define PAUSE_RATIO 100u                       /* writers are paused for at most 1/PAUSE_RATIO of the time */
#define HOLD_TIMEOUT_NS UINT64_C(100000000)    /* timeout for all nodes to pause their writers */
#define LEASE_MS 200u                          /* paused writers resume by themselves after this time */
#define RECORD_TIMEOUT_NS UINT64_C(1000000000) /* timeout for the final responses, after writers have resumed */
/* period over which the pauses are averaged, so that one slow mark does not delay the next */
#define AVERAGE_NS INT64_C(60000000000)
#define QUIET_FAILURES_MAX 3u /* consecutive failures tolerated without logging */

#define HOLD MCOMP__SNAPSHOT__V1__MARK__STEP__STEP_HOLD
#define NOTE MCOMP__SNAPSHOT__V1__MARK__STEP__STEP_NOTE
#define RELEASE MCOMP__SNAPSHOT__V1__MARK__STEP__STEP_RELEASE

void marker_init(struct marker *marker, const struct snapd *snapd, struct peers *peers)
{
    *marker =
        (struct marker){.snapd = snapd, .peers = peers, .nodes = snapd->config->nodes, .budget_restored_ns = INT64_MIN};
}

/** Returns true if the node has a journal. Prefers the segment's state, since the setting may have changed after this
 *  process read it. */
static bool has_journal(const struct snapd *snapd)
{
    struct segment_found found;
    if (segment_find(snapd->config->grid, snapd_memory(snapd), &found, NULL) == MCOMP_OK && found.exists)
        return found.journal != 0;
    return snapd->config->journal.mode != CONFIG_JOURNAL_OFF;
}

/** Returns the protocol step for a phase. Probing sends RELEASE although no writers are paused, which reaches the
 *  server but has no effect. */
static uint32_t step_for_phase(enum marker_phase phase)
{
    return phase == MARKER_PROBING ? RELEASE : phase == MARKER_HOLDING ? HOLD : NOTE;
}

static void send_all(struct marker *marker, struct peer_call call)
{
    call.op = PEER_MARK;
    call.mark = marker->mark;
    call.lease_ms = LEASE_MS;
    call.node_count = marker->nodes;
    for (uint32_t i = 0; i < marker->nodes; i++) {
        struct journal_point seen[JOURNAL_POINTS] = {0};
        for (uint32_t j = 0; j < JOURNAL_POINTS && j + 1 < marker->nodes; j++)
            seen[j] = marker->durable[(i + j + 1) % marker->nodes];
        call.seen = call.step == NOTE ? seen : NULL;
        if (call.step != RELEASE || peers_are_connected(marker->peers, i))
            (void)peers_send(marker->peers, i, &call); /* a failed send shows up as a missing response */
    }
}

/** Enters a phase of the mark protocol, and sends its request to all nodes. `call` holds the phase-specific fields. */
static void enter_phase(struct marker *marker, enum marker_phase phase, struct peer_call call, uint64_t now_ns)
{
    marker->phase = phase;
    marker->phase_started_ns = now_ns;
    marker->pending = marker->nodes;
    memset(marker->answered, 0, sizeof marker->answered);
    call.step = step_for_phase(phase);
    send_all(marker, call);
}

/** Schedules the next attempt. Writers were held for `held_ns`. */
static void schedule_next(struct marker *marker, uint64_t held_ns, uint64_t now_ns)
{
    int64_t oldest_ns = (int64_t)now_ns - AVERAGE_NS, earliest_ns = (int64_t)(now_ns + INTERVAL_NS);
    /* a pause cannot outlast the lease; a longer measurement means that a process stalled */
    uint64_t lease_ns = LEASE_MS * NS_PER_MS;
    marker->phase = MARKER_IDLE;
    marker->budget_restored_ns =
        MAX(marker->budget_restored_ns, oldest_ns) + (int64_t)(PAUSE_RATIO * MIN(held_ns, lease_ns));
    marker->next_ns = (uint64_t)MAX(marker->budget_restored_ns, earliest_ns);
}

/** Aborts the current mark and releases any paused writers. */
static void abort_mark(struct marker *marker, uint32_t node, const char *reason, uint64_t now_ns)
{
    uint64_t held_ns = marker->phase == MARKER_HOLDING ? now_ns - marker->phase_started_ns : 0;
    if (marker->phase == MARKER_HOLDING)
        send_all(marker, (struct peer_call){.step = RELEASE});
    if (!marker->failed && ++marker->failures > QUIET_FAILURES_MAX) /* isolated failures may only mean a busy machine */
        log_line(LOG_WARN, "marks", "failed", "",
                 "the journals get no common marks, for the past and for the return after a power cut: node %" PRIu32
                 ": %s",
                 node, reason);
    marker->failed |= marker->failures > QUIET_FAILURES_MAX;
    schedule_next(marker, held_ns, now_ns);
}

/** Starts creating a journal mark. All nodes must be connected before any is paused. */
static void start_mark(struct marker *marker, uint64_t now_ns)
{
    static const struct peer_call ping = {.op = PEER_PING};
    uint64_t number = clock_utc_ns(); /* the mark's id only has to differ from those of other leaders */
    struct err err;
    bool is_journaled = has_journal(marker->snapd);
    if (is_journaled && snapd_follow_node_count(marker->snapd, &marker->nodes, &err) != MCOMP_OK) {
        abort_mark(marker, marker->snapd->node, err.text, now_ns);
        return;
    }
    if (!is_journaled || marker->nodes == 1) {
        schedule_next(marker, 0, now_ns);
        return;
    }
    uint32_t missing = marker->nodes;
    for (uint32_t i = 0; i < marker->nodes; i++) {
        if (peers_are_connected(marker->peers, i))
            continue;
        missing = i;
        if (!peers_await(marker->peers, i, PEER_PING, 0))
            (void)peers_send(marker->peers, i, &ping);
    }
    if (missing < marker->nodes) {
        abort_mark(marker, missing, "it cannot be reached", now_ns);
        return;
    }
    marker->mark = number > marker->mark ? number : marker->mark + 1;
    marker->longest_ns = 0;
    memset(marker->durable, 0, sizeof marker->durable);
    enter_phase(marker, marker->failures ? MARKER_PROBING : MARKER_HOLDING, (struct peer_call){0}, now_ns);
}

/** Returns true if the newest mark can be this process's last one, as a restarted server has extended it. The clock
 *  then continues, so that the restart does not use up a span of each journal's timeline. */
static bool extends_own_mark(const struct marker *marker)
{
    struct steady_clock clock = marker->clock;
    return marker->own_time_ns && marker->newest_shift_ns == clock.shift_ns &&
           marker->newest_time_ns <= marker->own_time_ns + JOURNAL_EXTENSION_NS &&
           marker->newest_time_ns < steady_clock_read(&clock, 0);
}

/** Chooses the mark's time and tells all nodes to record it. All writers are paused at this point. */
static void record_mark(struct marker *marker, uint64_t now_ns)
{
    bool is_own = marker->own_time_ns && marker->own_time_ns >= marker->newest_time_ns;
    bool measured = is_own || extends_own_mark(marker);
    marker->is_idle &= is_own; /* another leader's mark may have reached only some nodes */
    marker->own_time_ns =
        measured ? steady_clock_read(&marker->clock, (is_own ? marker->own_time_ns : marker->newest_time_ns) + 1)
                 : steady_clock_start(&marker->clock, marker->newest_shift_ns, marker->newest_time_ns);
    enter_phase(marker, MARKER_RECORDING,
                (struct peer_call){.time_ns = marker->own_time_ns,
                                   .shift_ns = marker->clock.shift_ns,
                                   .measured = measured,
                                   .idle = marker->is_idle},
                now_ns);
}

static void complete_mark(struct marker *marker, uint64_t now_ns)
{
    char keys[64];
    snprintf(keys, sizeof keys, "longest_pause_ns=%" PRIu64, marker->longest_ns);
    log_line(marker->failed ? LOG_INFO : LOG_DEBUG, "marks", "done", keys, "the journals have a moment in common%s",
             marker->failed ? " again" : "");
    marker->failed = false;
    marker->failures = 0;
    marker->is_idle = true;
    schedule_next(marker, marker->longest_ns, now_ns);
}

static uint64_t phase_deadline(const struct marker *marker)
{
    return marker->phase_started_ns + (marker->phase == MARKER_RECORDING ? RECORD_TIMEOUT_NS : HOLD_TIMEOUT_NS);
}

void marker_on_timer(struct marker *marker, bool may_start, uint64_t now_ns)
{
    uint32_t late = 0;
    if (marker->phase == MARKER_IDLE) {
        if (may_start && now_ns >= marker->next_ns)
            start_mark(marker, now_ns);
        return;
    }
    if (now_ns < phase_deadline(marker))
        return;
    while (late + 1 < marker->nodes && marker->answered[late])
        late++;
    abort_mark(marker, late, "it did not answer in time", now_ns);
}

uint64_t marker_next_ns(const struct marker *marker, uint64_t now_ns)
{
    if (marker->phase == MARKER_IDLE)
        /* the mark is overdue but may not start yet, so check again later */
        return marker->next_ns > now_ns ? marker->next_ns : now_ns + INTERVAL_NS;
    return phase_deadline(marker);
}

/** Returns true if the node has carried out the step. */
static bool process_result(struct marker *marker, uint32_t node, const struct exchange_response *response)
{
    Mcomp__Snapshot__V1__MarkResult *result =
        response->status == MCOMP_OK && response->result == MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_MARK
            ? mcomp__snapshot__v1__mark_result__unpack(NULL, response->bytes, response->data)
            : NULL;
    bool done = result && result->done;
    if (done && marker->phase == MARKER_HOLDING && !result->idle)
        marker->is_idle = false;
    if (done && marker->phase == MARKER_HOLDING && result->durable.len == sizeof marker->durable[node])
        memcpy(&marker->durable[node], result->durable.data, result->durable.len);
    if (done && result->pause_ns > marker->longest_ns)
        marker->longest_ns = result->pause_ns;
    if (done && result->last_time_ns > marker->newest_time_ns) {
        marker->newest_time_ns = result->last_time_ns;
        marker->newest_shift_ns = result->last_shift_ns;
    }
    mcomp__snapshot__v1__mark_result__free_unpacked(result, NULL);
    return done;
}

void marker_on_response(struct marker *marker, uint32_t node, const struct peer_call *call,
                        const struct exchange_response *response, uint64_t now_ns)
{
    if (call->op != PEER_MARK || marker->phase == MARKER_IDLE || call->mark != marker->mark ||
        call->step != step_for_phase(marker->phase) || marker->answered[node])
        return;
    if (!process_result(marker, node, response)) {
        abort_mark(marker, node, "it is busy, has no journal, or runs an older version", now_ns);
        return;
    }
    marker->answered[node] = true;
    if (--marker->pending > 0)
        return;
    if (marker->phase == MARKER_PROBING)
        enter_phase(marker, MARKER_HOLDING, (struct peer_call){0}, now_ns);
    else if (marker->phase == MARKER_HOLDING)
        record_mark(marker, now_ns);
    else
        complete_mark(marker, now_ns);
}

void marker_on_disconnect(struct marker *marker, uint32_t node, const struct err *err, uint64_t now_ns)
{
    if (marker->phase != MARKER_IDLE)
        abort_mark(marker, node, err->text, now_ns);
}
