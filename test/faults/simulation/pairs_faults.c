/* SPDX-License-Identifier: Apache-2.0 */
/** Fault injection for the simulated pairs. */
#include "faults/simulation/pairs.h"

enum fault {
    KILL,
    KILL_BOTH,
    LOSE_MEMORY,
    DIE,
    FREEZE,
    CUT_OFF,
    CUT_LINK,
    ELECT,
    FREEZE_LEADER,
    STALL,
    FORGET,
    RESIGN,
    FAULTS
};

static const char *const texts[FAULTS] = {
    [FREEZE] = "is frozen",
    [CUT_OFF] = "cannot reach the council",
    [FREEZE_LEADER] = "and all others have a frozen leader",
    [STALL] = "and all others have no majority",
};

/** Returns true if the fault model lets this process lose its memory. Only one copy may fail at a time: the other must
 *  be in sync and not about to be dropped. */
static bool may_lose_memory(const struct pairs *world, uint32_t number, enum council_side side)
{
    const struct council_row *row = &world->council.table.row[number];
    const struct server *other = &world->pair[number].server[pairs_other(side)];
    if (world->failures == FAILURES_MANY)
        return true;
    if (world->failures == FAILURES_SICK)
        return row->had_backup;
    if (row->primary_epoch == 0) /* a new council would treat a home process without memory as part of a new grid */
        return side == COUNCIL_SECOND && !other->dead && !council_has_queued(world, number) &&
               (world->pair[number].known & ~other->copy.set) == 0;
    if (!row->has_backup)
        return row->side != side && !other->dead;
    return other->has_copy && !other->dead && !council_has_queued(world, number);
}

static void kill(struct pairs *world, uint32_t number, enum council_side side)
{
    struct server *server = &world->pair[number].server[side];
    if (!server->up)
        return;
    PAIRS_TRACE(world, number, "%u is killed", side);
    pair_stop(world, number, side);
    server->back = world->now + (uint32_t)rng_spread(&world->rng, 1, TICKS(4000));
}

static void lose_memory(struct pairs *world, uint32_t number, enum council_side side, bool permanently)
{
    struct server *server = &world->pair[number].server[side];
    /* a new council waits for this process until an operator starts a replacement */
    bool is_awaited = world->council.table.row[number].primary_epoch == 0;
    if (server->dead || !may_lose_memory(world, number, side) ||
        (permanently && is_awaited && world->failures == FAILURES_ONE))
        return;
    kill(world, number, side);
    council_drop_replies(world, number, side);
    server->copy = (struct history){0};
    server->has_copy = false;
    server->dead = permanently;
    PAIRS_TRACE(world, number, "%u has lost its memory%s", side, permanently ? ", and never returns" : "");
}

static void cut_link(struct pairs *world, uint32_t number)
{
    struct pair *pair = &world->pair[number];
    /* After a longer partition, a failing primary could have its partner removed: the one exception to T3. */
    bool is_sick = world->failures == FAILURES_SICK;
    uint32_t until = world->now + (uint32_t)rng_spread(&world->rng, 1, is_sick ? TICKS(1300) : TICKS(5000));
    if (is_sick && (world->now < pair->cut[0] + TICKS(400) || world->now < pair->cut[1] + TICKS(400)))
        return;
    uint32_t ways = 1 + rng_below(&world->rng, 3);
    for (unsigned side = 0; side < 2; side++)
        if (ways >> side & 1)
            pair->cut[side] = until;
    PAIRS_TRACE(world, number, "the processes cannot reach each other (%u) until %u", ways, until);
}

/** Destroys the council's state, but only if every home process has a segment. Without one, it would be treated as a
 *  new grid if the others started late. */
static void wipe_council(struct pairs *world)
{
    for (uint32_t number = 0; number < world->pairs; number++) {
        const struct server *server = world->pair[number].server;
        if (server[0].dead || server[1].dead || !server[COUNCIL_HOME].has_copy || world->failures != FAILURES_ONE)
            return;
    }
    council_wipe_state(world);
    for (uint32_t number = 0; number < world->pairs; number++)
        for (unsigned side = 0; side < 2; side++)
            world->pair[number].server[side].back = world->now + (uint32_t)rng_spread(&world->rng, 1, TICKS(4000));
}

static void resign(struct pairs *world, uint32_t number, enum council_side side)
{
    struct server *server = &world->pair[number].server[side];
    if (!pair_serves(world, number, side) || !server->row.has_backup || server->has_resigned)
        return;
    PAIRS_TRACE(world, number, "%u resigns, and goes on serving", side);
    server->has_resigned = true;
    server->start = rng_next(&world->rng) | 1;
}

static void inject_fault(struct pairs *world, uint32_t number)
{
    struct rng *rng = &world->rng;
    enum council_side side = rng_chance(rng, 500) ? COUNCIL_HOME : COUNCIL_SECOND;
    if (world->failures == FAILURES_SICK)
        side = world->sick;
    struct server *server = &world->pair[number].server[side];
    uint32_t fault = rng_below(rng, FAULTS), until = world->now + (uint32_t)rng_spread(rng, 1, TICKS(5000));
    if (!(world->fault_kinds >> fault & 1))
        return;
    switch ((enum fault)fault) {
    case KILL:
        kill(world, number, side);
        return;
    case KILL_BOTH:
        kill(world, number, side);
        if (world->failures != FAILURES_SICK)
            kill(world, number, pairs_other(side));
        return;
    case LOSE_MEMORY:
        lose_memory(world, number, side, false);
        return;
    case DIE:
        lose_memory(world, number, side, true);
        return;
    case FREEZE:
        server->awake = until;
        break;
    case CUT_OFF:
        server->heard = until;
        break;
    case CUT_LINK:
        cut_link(world, number);
        return;
    case ELECT:
        council_elect(world);
        return;
    case FREEZE_LEADER:
        world->council.leader[0].awake = until;
        break;
    case STALL:
        world->council.stalled = until;
        break;
    case FORGET:
        wipe_council(world);
        return;
    case RESIGN:
        resign(world, number, side);
        return;
    case FAULTS:
        return;
    }
    PAIRS_TRACE(world, number, "%u %s until %u", side, texts[fault], until);
}

static void restart(struct pairs *world)
{
    for (uint32_t number = 0; number < world->pairs; number++)
        for (unsigned side = 0; side < 2; side++) {
            const struct server *server = &world->pair[number].server[side];
            if (!server->up && !server->dead && (world->calm || server->back <= world->now))
                pair_start(world, number, (enum council_side)side);
        }
}

/** Sometimes cuts a primary with a read lease off from the council, and restarts its backup shortly before the
 * takeover. Independent faults would almost never meet within one lease. */
static void inject_lease_fault(struct pairs *world, uint32_t number)
{
    enum council_side side = world->council.table.row[number].side;
    struct server *primary = &world->pair[number].server[side];
    if (world->calm || world->failures == FAILURES_SICK || !(world->fault_kinds >> CUT_OFF & 1) ||
        world->now >= primary->lease_end)
        return;
    if (world->now >= primary->heard && rng_chance(&world->rng, 3)) {
        primary->heard = world->now + TICKS(2000);
        PAIRS_TRACE(world, number, "%u %s until %u", side, texts[CUT_OFF], primary->heard);
    } else if (world->now + TICKS(1100) == primary->heard && rng_chance(&world->rng, 500)) {
        kill(world, number, pairs_other(side));
        world->pair[number].server[pairs_other(side)].back = world->now + 1;
    }
}

void pairs_inject_faults(struct pairs *world)
{
    restart(world);
    uint32_t number = rng_below(&world->rng, world->pairs);
    bool is_critical = council_has_queued(world, number) || world->pair[number].server[0].holding ||
                       world->pair[number].server[1].holding;
    if (!world->calm && rng_chance(&world->rng, is_critical ? 4 * world->faults : world->faults))
        inject_fault(world, number);
    inject_lease_fault(world, number);
}

void pairs_heal(struct pairs *world)
{
    world->calm = true;
    world->steady = true;
    world->council.stalled = world->council.leader[0].awake = world->council.leader[1].end = world->now;
    for (uint32_t number = 0; number < world->pairs; number++) {
        struct pair *pair = &world->pair[number];
        pair->cut[0] = pair->cut[1] = world->now;
        pair->server[0].awake = pair->server[1].awake = pair->server[0].heard = pair->server[1].heard = world->now;
    }
    restart(world);
}
