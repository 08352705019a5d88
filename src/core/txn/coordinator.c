/* SPDX-License-Identifier: Apache-2.0 */
#include "core/txn/coordinator.h"

#include "base/err.h"

/** Any part may have to be told something now. */
static void look_again(struct coordinator *coordinator)
{
    coordinator->quiet_ns = 0;
    coordinator->next_part = 0;
    coordinator->soonest_ns = UINT64_MAX;
}

void coordinator_start(struct coordinator *coordinator, struct coordinator_part *parts, uint32_t count, uint64_t vote_end_ns, uint64_t deadline_ns)
{
    MC_ASSERT(count >= 1 && count <= GRID_NODES_MAX);
    *coordinator = (struct coordinator){.part = parts, .count = count, .vote_end_ns = vote_end_ns, .deadline_ns = deadline_ns};
    if (vote_end_ns > deadline_ns)
        coordinator->vote_end_ns = deadline_ns;
    for (uint32_t i = 0; i < count; i++)
        parts[i] = (struct coordinator_part){.who = parts[i].who, .pause_ns = COORDINATOR_REPEAT_NS};
    coordinator->in_state[PART_ASKED] = coordinator->untold = count;
    look_again(coordinator);
}

static bool is_decided(const struct coordinator *coordinator)
{
    return coordinator->phase == COORDINATOR_COMMITTING || coordinator->phase == COORDINATOR_ABORTING;
}

static void set_state(struct coordinator *coordinator, struct coordinator_part *part, enum coordinator_part_state state)
{
    coordinator->in_state[part->state]--;
    coordinator->in_state[state]++;
    coordinator->untold -= !part->answered && (state == PART_VOTED || state == PART_COMMITTED || state == PART_GONE);
    part->answered |= state == PART_VOTED || state == PART_COMMITTED;
    part->state = state;
}

static void tell(struct coordinator *coordinator, enum coordinator_outcome outcome)
{
    if (coordinator->outcome == COORDINATOR_RUNS)
        coordinator->outcome = outcome;
}

static void enter(struct coordinator *coordinator, enum coordinator_phase phase)
{
    coordinator->phase = phase;
    look_again(coordinator);
    for (uint32_t i = 0; i < coordinator->count; i++) {
        coordinator->part[i].due_ns = 0;
        coordinator->part[i].pause_ns = COORDINATOR_REPEAT_NS;
    }
}

static void abort_for(struct coordinator *coordinator, uint32_t index, enum lane_reason reason, uint32_t failed_compare)
{
    if (is_decided(coordinator))
        return;
    coordinator->part_aborted = index;
    coordinator->reason = reason;
    coordinator->failed_compare = failed_compare;
    enter(coordinator, COORDINATOR_ABORTING);
    tell(coordinator, COORDINATOR_ABORTED);
}

/** The votes that are missing will not be waited for. */
static void stop_voting(struct coordinator *coordinator)
{
    for (uint32_t i = 0; i < coordinator->count; i++) {
        struct coordinator_part *part = &coordinator->part[i];
        if (part->state != PART_ASKED || part->sends > 0)
            continue;
        set_state(coordinator, part, PART_GONE); /* never asked, so it never votes */
        abort_for(coordinator, i, LANE_REASON_NONE, 0);
    }
    if (coordinator->phase == COORDINATOR_VOTING)
        enter(coordinator, COORDINATOR_ASKING);
}

/** What the states of the parts mean, once one has changed. */
static void judge(struct coordinator *coordinator)
{
    const uint32_t *in = coordinator->in_state;
    if (!is_decided(coordinator)) {
        if (in[PART_COMMITTED] || (!in[PART_ASKED] && !in[PART_GONE])) {
            enter(coordinator, COORDINATOR_COMMITTING);
        } else if (!in[PART_ASKED] && !in[PART_VOTED]) { /* nobody knows anything of it any more */
            tell(coordinator, COORDINATOR_UNKNOWN);
            coordinator->finished = true;
        } else if (in[PART_GONE] && coordinator->phase == COORDINATOR_VOTING) {
            stop_voting(coordinator);
        }
    }
    if (!is_decided(coordinator))
        return;
    coordinator->finished = !in[PART_ASKED] && !in[PART_VOTED];
    if (coordinator->phase == COORDINATOR_COMMITTING && coordinator->untold == 0)
        tell(coordinator, COORDINATOR_COMMITTED);
    else if (coordinator->finished) /* one says that it is committed and one that it never will be, which breaks the rules */
        tell(coordinator, COORDINATOR_UNKNOWN);
}

/** What the part is to be told in this phase, however often it was. */
static enum txn_message wanted(const struct coordinator *coordinator, const struct coordinator_part *part)
{
    bool asked = part->state == PART_ASKED, open = asked || part->state == PART_VOTED;
    if (coordinator->finished || !open)
        return TXN_NOTHING;
    switch (coordinator->phase) {
    case COORDINATOR_VOTING: return !asked ? TXN_NOTHING : coordinator->count == 1 ? TXN_EXECUTE : TXN_PREPARE;
    case COORDINATOR_ASKING: return asked || coordinator->in_state[PART_GONE] ? TXN_RESOLVE : TXN_NOTHING;
    case COORDINATOR_COMMITTING: return TXN_COMMIT;
    case COORDINATOR_ABORTING: return TXN_ABORT;
    }
    return TXN_NOTHING;
}

enum txn_message coordinator_next(struct coordinator *coordinator, uint64_t now_ns, uint32_t *index)
{
    if (coordinator->finished || now_ns < coordinator->quiet_ns)
        return TXN_NOTHING;
    while (coordinator->next_part < coordinator->count) {
        struct coordinator_part *part = &coordinator->part[*index = coordinator->next_part++];
        enum txn_message message = wanted(coordinator, part);
        if (message == TXN_NOTHING)
            continue;
        bool due = now_ns >= part->due_ns;
        if (due) {
            part->due_ns = now_ns + part->pause_ns;
            part->pause_ns = 2 * part->pause_ns < COORDINATOR_REPEAT_LAST_NS ? 2 * part->pause_ns : COORDINATOR_REPEAT_LAST_NS;
            part->sends += message == TXN_PREPARE || message == TXN_EXECUTE;
        }
        if (part->due_ns < coordinator->soonest_ns)
            coordinator->soonest_ns = part->due_ns;
        if (due)
            return message;
    }
    uint64_t soonest_ns = coordinator->soonest_ns;
    look_again(coordinator);
    coordinator->quiet_ns = soonest_ns;
    return TXN_NOTHING;
}

void coordinator_on_unsent(struct coordinator *coordinator, uint32_t index)
{
    MC_ASSERT(index < coordinator->count && coordinator->part[index].sends > 0);
    coordinator->part[index].sends--;
}

void coordinator_on_connected(struct coordinator *coordinator, uint32_t index)
{
    MC_ASSERT(index < coordinator->count);
    coordinator->part[index].due_ns = 0;
    coordinator->part[index].pause_ns = COORDINATOR_REPEAT_NS;
    look_again(coordinator);
}

void coordinator_on_answer(struct coordinator *coordinator, uint32_t index, enum txn_message to, const struct txn_answer *answer)
{
    MC_ASSERT(index < coordinator->count);
    struct coordinator_part *part = &coordinator->part[index];
    if (coordinator->finished || (part->state != PART_ASKED && part->state != PART_VOTED))
        return;
    if (coordinator->phase == COORDINATOR_ASKING) /* what one part says may be a reason to ask another */
        look_again(coordinator);
    switch (answer->says) {
    case TXN_PREPARED:
        set_state(coordinator, part, PART_VOTED);
        break;
    case TXN_COMMITTED:
        set_state(coordinator, part, PART_COMMITTED);
        break;
    case TXN_ABORTED:
        set_state(coordinator, part, PART_ABORTED);
        abort_for(coordinator, index, answer->reason, answer->failed_compare);
        break;
    case TXN_NO_SESSION:
    case TXN_STALE:
        set_state(coordinator, part, PART_GONE);
        /* Sent once, and this is the answer: so it was never voted on. Otherwise the other copy may have been, and all of it forgotten since,
         * unless the node says that it was not. */
        if (((to == TXN_PREPARE || to == TXN_EXECUTE) && part->sends == 1) || answer->reason == LANE_TOLD)
            abort_for(coordinator, index, LANE_REASON_NONE, 0);
        break;
    case TXN_MISUSE: /* as long as it is not decided, as good as no answer */
        if (is_decided(coordinator))
            set_state(coordinator, part, PART_GONE);
        break;
    }
    judge(coordinator);
}

void coordinator_on_time(struct coordinator *coordinator, uint64_t now_ns)
{
    if (coordinator->phase == COORDINATOR_VOTING && !coordinator->finished && now_ns >= coordinator->vote_end_ns) {
        stop_voting(coordinator);
        judge(coordinator);
    }
    if (now_ns >= coordinator->deadline_ns)
        tell(coordinator, COORDINATOR_UNKNOWN);
}

uint64_t coordinator_next_ns(const struct coordinator *coordinator)
{
    if (coordinator->finished)
        return UINT64_MAX;
    uint64_t next_ns = coordinator->phase == COORDINATOR_VOTING ? coordinator->vote_end_ns : UINT64_MAX;
    if (coordinator->outcome == COORDINATOR_RUNS && coordinator->deadline_ns < next_ns)
        next_ns = coordinator->deadline_ns;
    return coordinator->quiet_ns < next_ns ? coordinator->quiet_ns : next_ns;
}

bool coordinator_abandon(struct coordinator *coordinator)
{
    bool reusable = coordinator->finished;
    tell(coordinator, COORDINATOR_UNKNOWN);
    coordinator->finished = true;
    return reusable;
}

bool coordinator_may_retry(const struct coordinator *coordinator)
{
    return coordinator->outcome == COORDINATOR_ABORTED && coordinator->reason != LANE_COMPARE;
}

uint64_t coordinator_pause_ns(uint32_t attempt, uint64_t random)
{
    uint64_t pause_ns = COORDINATOR_PAUSE_NS;
    for (uint32_t i = 1; i < attempt && pause_ns < COORDINATOR_PAUSE_LAST_NS; i++)
        pause_ns *= 2;
    if (pause_ns > COORDINATOR_PAUSE_LAST_NS)
        pause_ns = COORDINATOR_PAUSE_LAST_NS;
    return pause_ns / 2 + random % (pause_ns / 2 + 1);
}
