/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/past/marker.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "snapd/round/peer.h"
#include "snapd/snapd.h"

#define INTERVAL_NS UINT64_C(1000000000)
#define SHARE 100u                     /* writers are held for one part in so many of the time, at most */
#define HOLD_NS UINT64_C(100000000)    /* for all nodes to hold their writers, */
#define LEASE_MS 200u                  /* which go on by themselves after that */
#define NOTE_NS UINT64_C(1000000000)   /* for the last answers, when no request waits any more */
#define AVERAGE_NS INT64_C(60000000000) /* SHARE applies to the average over this time, so one slow mark does not delay the next */
#define FAILURES 3u                    /* that are not worth a line in the log */

#define HOLD MCOMP__SNAPSHOT__V1__MARK__STEP__STEP_HOLD
#define NOTE MCOMP__SNAPSHOT__V1__MARK__STEP__STEP_NOTE
#define RELEASE MCOMP__SNAPSHOT__V1__MARK__STEP__STEP_RELEASE

void marker_init(struct marker *marker, const struct snapd *snapd, struct peers *peers)
{
    const struct config *config = snapd->config;
    *marker = (struct marker){.snapd = snapd, .peers = peers, .nodes = config->nodes > 1 && config->copies == 1 ? config->nodes : 0, .repaid_ns = INT64_MIN};
}

/** The server knows best: the journal may have been switched on or off since this process read the configuration. */
static bool has_journal(const struct snapd *snapd)
{
    struct segment_found found;
    if (segment_find(snapd->config->grid, snapd_memory(snapd), &found, NULL) == MCOMP_OK && found.exists)
        return found.journal != 0;
    return snapd->config->journal.mode != CONFIG_JOURNAL_OFF;
}

/** A probe is a RELEASE for a mark that holds nothing: it reaches the server, and has no effect there. */
static uint32_t step_of(enum marker_phase phase)
{
    return phase == MARKER_PROBING ? RELEASE : phase == MARKER_HOLDING ? HOLD : NOTE;
}

static void send_all(struct marker *marker, struct peer_call call)
{
    call.op = PEER_MARK;
    call.mark = marker->mark;
    call.lease_ms = LEASE_MS;
    for (uint32_t i = 0; i < marker->nodes; i++)
        if (call.step != RELEASE || peers_are_connected(marker->peers, i))
            (void)peers_send(marker->peers, i, &call); /* what cannot be sent has no answer */
}

/** Sends the step of a phase to all nodes. `call` has the fields that are particular to it. */
static void enter(struct marker *marker, enum marker_phase phase, struct peer_call call, uint64_t now_ns)
{
    marker->phase = phase;
    marker->began_ns = now_ns;
    marker->waits = marker->nodes;
    memset(marker->answered, 0, sizeof marker->answered);
    call.step = step_of(phase);
    send_all(marker, call);
}

/** Schedules the next attempt. Writers were held for `held_ns`. */
static void end(struct marker *marker, uint64_t held_ns, uint64_t now_ns)
{
    int64_t oldest_ns = (int64_t)now_ns - AVERAGE_NS, earliest_ns = (int64_t)(now_ns + INTERVAL_NS);
    uint64_t lease_ns = LEASE_MS * UINT64_C(1000000); /* a longer time means that a process stalled, and not that writers were held */
    marker->phase = MARKER_IDLE;
    marker->repaid_ns = (marker->repaid_ns > oldest_ns ? marker->repaid_ns : oldest_ns) + (int64_t)(SHARE * (held_ns < lease_ns ? held_ns : lease_ns));
    marker->next_ns = (uint64_t)(marker->repaid_ns > earliest_ns ? marker->repaid_ns : earliest_ns);
}

/** There is no mark this time. */
static void fail(struct marker *marker, uint32_t node, const char *why, uint64_t now_ns)
{
    uint64_t held_ns = marker->phase == MARKER_HOLDING ? now_ns - marker->began_ns : 0;
    if (marker->phase == MARKER_HOLDING)
        send_all(marker, (struct peer_call){.step = RELEASE});
    if (!marker->failed && ++marker->failures > FAILURES) /* once may be a busy machine */
        log_line(LOG_WARN, "marks", "failed", "",
                 "the journals get no common marks, for the past and for the return after a power cut: node %" PRIu32 ": %s", node, why);
    marker->failed |= marker->failures > FAILURES;
    end(marker, held_ns, now_ns);
}

/** All nodes have to be there before one is held. */
static void begin(struct marker *marker, uint64_t now_ns)
{
    static const struct peer_call ping = {.op = PEER_PING};
    uint64_t number = clock_utc_ns(); /* only has to differ from the numbers of other leaders */
    uint32_t missing = marker->nodes;
    if (!has_journal(marker->snapd)) {
        end(marker, 0, now_ns);
        return;
    }
    for (uint32_t i = 0; i < marker->nodes; i++) {
        if (peers_are_connected(marker->peers, i))
            continue;
        missing = i;
        if (!peers_await(marker->peers, i, PEER_PING, 0))
            (void)peers_send(marker->peers, i, &ping);
    }
    if (missing < marker->nodes) {
        fail(marker, missing, "it cannot be reached", now_ns);
        return;
    }
    marker->mark = number > marker->mark ? number : marker->mark + 1;
    marker->longest_ns = 0;
    enter(marker, marker->failures ? MARKER_PROBING : MARKER_HOLDING, (struct peer_call){0}, now_ns);
}

/** All nodes hold their writers, and none has gone on: this is the moment. */
static void note(struct marker *marker, uint64_t now_ns)
{
    bool measured = marker->own_time_ns && marker->own_time_ns >= marker->newest_time_ns;
    marker->own_time_ns = measured ? steady_clock_read(&marker->clock, marker->own_time_ns + 1)
                                   : steady_clock_start(&marker->clock, marker->newest_shift_ns, marker->newest_time_ns);
    enter(marker, MARKER_NOTING, (struct peer_call){.time_ns = marker->own_time_ns, .shift_ns = marker->clock.shift_ns, .measured = measured}, now_ns);
}

static void succeed(struct marker *marker, uint64_t now_ns)
{
    char keys[64];
    snprintf(keys, sizeof keys, "longest_pause_ns=%" PRIu64, marker->longest_ns);
    log_line(marker->failed ? LOG_INFO : LOG_DEBUG, "marks", "done", keys, "the journals have a moment in common%s", marker->failed ? " again" : "");
    marker->failed = false;
    marker->failures = 0;
    end(marker, marker->longest_ns, now_ns);
}

static uint64_t deadline_of(const struct marker *marker)
{
    return marker->began_ns + (marker->phase == MARKER_NOTING ? NOTE_NS : HOLD_NS);
}

void marker_on_time(struct marker *marker, bool may, uint64_t now_ns)
{
    uint32_t late = 0;
    if (marker->phase == MARKER_IDLE) {
        if (may && marker->nodes && now_ns >= marker->next_ns)
            begin(marker, now_ns);
        return;
    }
    if (now_ns < deadline_of(marker))
        return;
    while (late + 1 < marker->nodes && marker->answered[late])
        late++;
    fail(marker, late, "it did not answer in time", now_ns);
}

uint64_t marker_next_ns(const struct marker *marker, uint64_t now_ns)
{
    if (!marker->nodes)
        return UINT64_MAX;
    if (marker->phase == MARKER_IDLE)
        return marker->next_ns > now_ns ? marker->next_ns : now_ns + INTERVAL_NS; /* it may not begin now */
    return deadline_of(marker);
}

/** Returns true if the node has carried out the step. */
static bool take_result(struct marker *marker, const struct exchange_response *response)
{
    Mcomp__Snapshot__V1__MarkResult *result = response->status == MCOMP_OK && response->result == MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_MARK
                                                  ? mcomp__snapshot__v1__mark_result__unpack(NULL, response->bytes, response->data)
                                                  : NULL;
    bool done = result && result->done;
    if (done && result->pause_ns > marker->longest_ns)
        marker->longest_ns = result->pause_ns;
    if (done && result->last_time_ns > marker->newest_time_ns) {
        marker->newest_time_ns = result->last_time_ns;
        marker->newest_shift_ns = result->last_shift_ns;
    }
    mcomp__snapshot__v1__mark_result__free_unpacked(result, NULL);
    return done;
}

void marker_on_answer(struct marker *marker, uint32_t node, const struct peer_call *call, const struct exchange_response *response, uint64_t now_ns)
{
    if (call->op != PEER_MARK || marker->phase == MARKER_IDLE || call->mark != marker->mark || call->step != step_of(marker->phase) || marker->answered[node])
        return;
    if (!take_result(marker, response)) {
        fail(marker, node, "it is busy, has no journal, or runs an older version", now_ns);
        return;
    }
    marker->answered[node] = true;
    if (--marker->waits > 0)
        return;
    if (marker->phase == MARKER_PROBING)
        enter(marker, MARKER_HOLDING, (struct peer_call){0}, now_ns);
    else if (marker->phase == MARKER_HOLDING)
        note(marker, now_ns);
    else
        succeed(marker, now_ns);
}

void marker_on_lost(struct marker *marker, uint32_t node, const struct err *err, uint64_t now_ns)
{
    if (marker->phase != MARKER_IDLE)
        fail(marker, node, err->text, now_ns);
}
