/* SPDX-License-Identifier: Apache-2.0 */
#include "core/snapshot/pace.h"

#include <stddef.h>

#include "base/minmax.h"

/* ---- events ---- */

void pace_set_round(struct pace *pace, uint32_t round, uint32_t progress, uint64_t now_ns)
{
    pace->round = round;
    pace->has_stalled = pace->exempts_migration = false;
    pace->progress = progress;
    pace->progress_ns = pace->delayed_ns = now_ns;
    pace->delay_ns = pace->migration_ns = 0;
    pace->reported = 0;
}

void pace_observe(struct pace *pace, const struct pace_observation *observation, uint64_t now_ns)
{
    if (observation->live_round != pace->round)
        pace->round = 0;
    if (observation->progress - pace->progress >= PACE_STALL_WINDOWS) {
        pace->progress = observation->progress;
        pace->progress_ns = now_ns;
    }
    pace->has_stalled = pace->round && now_ns >= pace->progress_ns + PACE_STALL_NS;
    if (!observation->has_migration_waiters)
        pace->migration_ns = 0;
    bool exempts_migration = pace->round && pace->migration_ns && now_ns >= pace->migration_ns;
    if (exempts_migration && !pace->exempts_migration)
        pace->first_due_ns = 0; /* The next release looks for the migration's requests. */
    pace->exempts_migration = exempts_migration;
}

void pace_report_migration_wait(struct pace *pace, uint64_t received_ns, uint64_t deadline_ns)
{
    uint64_t timeout_ns = !deadline_ns ? UINT64_MAX : deadline_ns > received_ns ? deadline_ns - received_ns : 0;
    uint64_t at_ns = received_ns + MIN(timeout_ns / PACE_MIGRATION_TIMEOUT_DIVISOR, PACE_MIGRATION_WAIT_MAX_NS);
    if (!pace->migration_ns || at_ns < pace->migration_ns)
        pace->migration_ns = at_ns;
}

/** Returns the time until which the call of a long request may be delayed, and remembers the call. Each of its requests
 *  would wait only briefly, but together they could use up its timeout. */
static uint64_t find_call_due_time(struct pace_call *call, uint64_t deadline_ns, uint64_t now_ns)
{
    /* The deadlines of one call differ by the time that its requests take to arrive. */
    uint64_t tolerance_ns = (call->deadline_ns - call->first_ns) / PACE_TIMEOUT_DIVISOR / 2;
    if (deadline_ns + tolerance_ns < call->deadline_ns || deadline_ns > call->deadline_ns + tolerance_ns) {
        if (now_ns < call->deadline_ns && now_ns < call->last_ns + PACE_STALL_NS) /* The earlier call may go on. */
            return UINT64_MAX;
        *call = (struct pace_call){.first_ns = now_ns, .deadline_ns = deadline_ns};
    }
    call->last_ns = now_ns;
    return call->first_ns + (call->deadline_ns - call->first_ns) / PACE_TIMEOUT_DIVISOR;
}

uint64_t pace_find_due_time(struct pace_call *call, uint64_t deadline_ns, uint64_t wait_max_ns, uint64_t now_ns)
{
    if (!deadline_ns)
        return now_ns + wait_max_ns;
    if (deadline_ns <= now_ns)
        return now_ns;
    uint64_t due_ns = now_ns + MIN((deadline_ns - now_ns) / PACE_TIMEOUT_DIVISOR, wait_max_ns);
    return call ? MIN(due_ns, find_call_due_time(call, deadline_ns, now_ns)) : due_ns;
}

static bool is_exempt(const struct pace *pace, const struct pace_request *request)
{
    return request->is_migration && pace->exempts_migration;
}

void pace_add(struct pace *pace, struct pace_request *request, uint64_t now_ns)
{
    if (!pace->first)
        pace->delayed_ns = now_ns;
    request->prev = pace->last;
    request->next = NULL;
    *(pace->last ? &pace->last->next : &pace->first) = request;
    pace->last = request;
    pace->bytes += request->bytes;
    pace->first_due_ns = is_exempt(pace, request) ? 0 : MIN(request->due_ns, pace->first_due_ns);
}

/* ---- releases ---- */

struct release {
    struct pace *pace;
    struct pace_effects effects;
    struct pace_request **end; /* The link after the last released request. */
};

static void warn_once(struct release *release, enum pace_reason reason)
{
    unsigned bit = 1u << reason;
    release->effects.warnings |= bit & ~release->pace->reported;
    release->pace->reported |= bit;
}

static void release_request(struct release *release, struct pace_request *request, enum pace_reason reason)
{
    struct pace *pace = release->pace;
    if (!request->prev)
        pace->recount_ns = 0;
    *(request->prev ? &request->prev->next : &pace->first) = request->next;
    *(request->next ? &request->next->prev : &pace->last) = request->prev;
    pace->bytes -= request->bytes;
    request->reason = reason;
    request->next = NULL;
    *release->end = request;
    release->end = &request->next;
    if (reason != PACE_AFFORDABLE && reason != PACE_ENDED)
        warn_once(release, reason);
}

/** Releases as many requests as the budget allows, oldest first. */
static void release_affordable(struct release *release, int64_t left)
{
    struct pace *pace = release->pace;
    /* Steps may use more than was estimated, so half of the budget stays until their real use shows. */
    for (int64_t spare = left / 2; pace->first && left >= spare && pace->first->slots <= left;) {
        left -= pace->first->slots;
        release_request(release, pace->first, PACE_AFFORDABLE);
    }
}

static void release_due(struct release *release, uint64_t now_ns)
{
    struct pace *pace = release->pace;
    if (now_ns < pace->first_due_ns)
        return;
    pace->first_due_ns = UINT64_MAX;
    for (struct pace_request *request = pace->first, *next; request; request = next) {
        next = request->next;
        if (is_exempt(pace, request))
            release_request(release, request, PACE_MIGRATION);
        else if (request->due_ns <= now_ns)
            release_request(release, request, PACE_DUE);
        else
            pace->first_due_ns = MIN(request->due_ns, pace->first_due_ns);
    }
}

struct pace_effects pace_release(struct pace *pace, int64_t slots_left, uint64_t now_ns)
{
    struct release release = {.pace = pace, .end = &release.effects.released};
    if (pace->first && now_ns > pace->delayed_ns) {
        release.effects.delay_ns = now_ns - pace->delayed_ns;
        pace->delay_ns += release.effects.delay_ns;
        pace->delayed_ns = now_ns;
    }
    while (pace->first && !pace_get_round(pace))
        release_request(&release, pace->first, pace->round ? PACE_STALLED : PACE_ENDED);
    release_affordable(&release, slots_left);
    release_due(&release, now_ns);
    while (pace->first && pace->bytes > pace->bytes_max)
        release_request(&release, pace->first, PACE_OVERFLOW);
    if (pace->exempts_migration && pace->first) /* The migration's own steps skip the FIFO, at the others' expense. */
        warn_once(&release, PACE_MIGRATION);
    return release.effects;
}

struct pace_request *pace_choose_recount(struct pace *pace, int64_t slots_left, uint64_t now_ns)
{
    if (!pace->first || slots_left < 0 || pace->first->slots <= slots_left || now_ns < pace->recount_ns)
        return NULL;
    pace->recount_ns = now_ns + PACE_RECOUNT_NS;
    return pace->first;
}
