/* SPDX-License-Identifier: Apache-2.0 */
/** Runs one seed: delivers its messages and checks the invariants. */
#include "faults/simulation/pairs.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"

/* deadline after the last failure for answering all requests and restoring two copies of each node */
#define PROGRESS TICKS(60000)

void pairs_report(struct pairs *world, enum verdict verdict, const char *format, ...)
{
    if (world->verdict != VERDICT_SOUND)
        return;
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(world->finding, sizeof world->finding, format, arguments);
    va_end(arguments);
    world->verdict = verdict;
}

void pairs_trace(struct pairs *world, uint32_t pair, const char *format, ...)
{
    fprintf(world->trace, "t=%06u node=%u ", world->now, pair);
    va_list arguments;
    va_start(arguments, format);
    vfprintf(world->trace, format, arguments);
    va_end(arguments);
    fputc('\n', world->trace);
}

/* ---- messages ---- */

static void deliver_later(struct pairs *world, const struct message *message, uint32_t ticks)
{
    if (world->message_count == world->message_capacity) {
        world->message_capacity = world->message_capacity > 0 ? 2 * world->message_capacity : 64;
        world->messages = realloc(world->messages, world->message_capacity * sizeof *world->messages);
        MC_ASSERT(world->messages != NULL);
    }
    struct message *copy = &world->messages[world->message_count++];
    *copy = *message;
    copy->sent = world->now;
    copy->due = world->now + ticks;
}

void pairs_send(struct pairs *world, const struct message *message)
{
    struct rng *rng = &world->rng;
    uint32_t soon = 1 + rng_below(rng, 2);
    if (world->steady) {
        deliver_later(world, message, soon);
        return;
    }
    /* replies are never dropped, since the client would only retry */
    if (message->kind != MESSAGE_REPLY && rng_chance(rng, world->loss))
        return;
    deliver_later(world, message,
                  rng_chance(rng, world->slow) ? (uint32_t)rng_spread(rng, 1, world->slow_ticks) : soon);
    if (rng_chance(rng, world->repeats))
        deliver_later(world, message, (uint32_t)rng_spread(rng, 1, world->slow_ticks));
}

/** Returns when the receiver reads the message. A frozen receiver reads it after it resumes. */
static uint32_t delivery_time(const struct pairs *world, const struct message *message)
{
    const struct leader *leader = world->council.leader;
    switch (message->kind) {
    case MESSAGE_ASK:
        return message->incarnation == leader[0].number   ? leader[0].awake
               : message->incarnation == leader[1].number ? leader[1].awake
                                                          : 0;
    case MESSAGE_REPLY:
        return 0;
    default:
        return world->pair[message->pair].server[message->side].awake;
    }
}

static void deliver(struct pairs *world)
{
    for (uint32_t i = 0; i < world->message_count;) {
        struct message *next = &world->messages[i];
        if (next->due <= world->now && delivery_time(world, next) > world->now)
            next->due = delivery_time(world, next);
        if (next->due > world->now) {
            i++;
            continue;
        }
        struct message message = *next;
        *next = world->messages[--world->message_count];
        if (message.kind == MESSAGE_ASK)
            council_message(world, &message);
        else if (message.kind == MESSAGE_REPLY)
            pair_reply(world, &message);
        else
            pair_message(world, &message);
    }
}

/* ---- a seed ---- */

static void choose_fault_parameters(struct pairs *world)
{
    struct rng *rng = &world->rng;
    world->pairs = rng_chance(rng, 700) ? 1 : 1 + rng_below(rng, PAIRS_MAX);
    world->failures = rng_chance(rng, 600) ? FAILURES_ONE : rng_chance(rng, 500) ? FAILURES_SICK : FAILURES_MANY;
    world->sick = rng_chance(rng, 500) ? COUNCIL_HOME : COUNCIL_SECOND;
    world->fault_kinds = rng_chance(rng, 200) ? UINT32_MAX : (uint32_t)(rng_next(rng) & rng_next(rng));
    world->faults = (uint32_t)rng_spread(rng, 2, 30);
    world->steady = world->failures == FAILURES_SICK || rng_chance(rng, 400);
    world->loss = rng_below(rng, 150);
    world->repeats = rng_below(rng, 300);
    world->slow = rng_below(rng, 200);
    world->slow_ticks = (uint32_t)rng_spread(rng, 5, TICKS(5000));
    world->fills = (uint32_t)rng_spread(rng, 20, 1000);
    world->leases = world->seed % 2;
    world->switches = rng_chance(rng, 500) ? 0 : (uint32_t)rng_spread(rng, 1, 50);
}

/** Returns true if this process could answer a read under its lease while the other one accepts writes. */
static bool has_stale_lease(const struct pairs *world, uint32_t number, enum council_side side)
{
    const struct server *server = &world->pair[number].server[side];
    return world->now < server->lease_end && server->row.has_backup && !server->shut &&
           pair_serves(world, number, side) && pair_is_alone(world, number, pairs_other(side));
}

static void check(struct pairs *world)
{
    for (uint32_t number = 0; number < world->pairs; number++) {
        if (has_stale_lease(world, number, COUNCIL_HOME) || has_stale_lease(world, number, COUNCIL_SECOND))
            pairs_report(world, VERDICT_WRONG, "node %u: a read lease outlasts a takeover", number);
        if (pair_is_alone(world, number, COUNCIL_HOME) && pair_is_alone(world, number, COUNCIL_SECOND))
            pairs_report(world, VERDICT_WRONG, "node %u: two processes answer alone", number);
    }
}

static void step(struct pairs *world)
{
    world->now++;
    pairs_inject_faults(world);
    deliver(world);
    council_step(world);
    for (uint32_t number = 0; number < world->pairs; number++) {
        for (unsigned side = 0; side < 2; side++) {
            const struct server *server = &world->pair[number].server[side];
            if (server->up && server->awake <= world->now)
                pair_step(world, number, (enum council_side)side);
        }
        pair_clients(world, number);
    }
    check(world);
}

/** Returns true if no request is pending and both copies are present and equal. */
static bool has_converged(struct pairs *world, uint32_t number)
{
    const struct pair *pair = &world->pair[number];
    const struct server *home = &pair->server[COUNCIL_HOME], *second = &pair->server[COUNCIL_SECOND];
    const struct council_row *row = &world->council.table.row[number];
    const struct server *primary = &pair->server[row->side];
    if (world->failures == FAILURES_MANY && (primary->dead || primary->lost))
        return true;
    if (!pair->has_last_read || !pair_is_idle(world, number))
        return false;
    if (home->dead || second->dead)
        return !row->has_backup;
    if (!row->has_backup || row->side != COUNCIL_HOME || home->copy.count != second->copy.count)
        return false;
    if (memcmp(home->copy.write, second->copy.write, home->copy.count) != 0)
        pairs_report(world, VERDICT_WRONG, "node %u: its copies differ", number);
    return true;
}

static void run_until_converged(struct pairs *world)
{
    pairs_heal(world);
    PAIRS_TRACE(world, 0, "all failures are over");
    uint32_t end = world->now + PROGRESS;
    for (uint32_t number = 0; number < world->pairs && world->verdict == VERDICT_SOUND;) {
        if (has_converged(world, number)) {
            number++;
            continue;
        }
        step(world);
        if (world->now == end)
            pairs_report(world, VERDICT_STUCK, "node %u: %s", number,
                         pair_is_idle(world, number) ? "it never has two copies again" : "clients wait for ever");
    }
}

static struct pairs world;
static struct {
    uint64_t ticks, entries, reigns, answers;
} sum;

static enum verdict run(uint64_t seed, uint32_t mistake, FILE *trace, const char **finding)
{
    struct message *messages = world.messages;
    uint32_t capacity = world.message_capacity;
    memset(&world, 0, sizeof world);
    world.messages = messages;
    world.message_capacity = capacity;
    world.seed = seed;
    world.mistake = (enum pair_mistake)mistake;
    world.trace = trace;
    world.rng.state = seed * 0x2545f4914f6cdd1du + 1;
    choose_fault_parameters(&world);
    for (uint32_t number = 0; number < world.pairs; number++)
        world.pair[number].server[COUNCIL_HOME].has_copy = true;
    council_begin(&world);
    uint32_t end = (uint32_t)rng_between(&world.rng, TICKS(3000), TICKS(20000));
    while (world.now < end && world.verdict == VERDICT_SOUND)
        step(&world);
    if (world.verdict == VERDICT_SOUND)
        run_until_converged(&world);
    sum.ticks += world.now;
    sum.entries += world.council.entries;
    for (uint32_t number = 0; number < world.pairs; number++) {
        sum.reigns += world.pair[number].reigns;
        sum.answers += world.pair[number].operations;
    }
    council_end(&world);
    *finding = world.finding;
    return world.verdict;
}

static void end(uint64_t seeds)
{
    printf("seeds=%" PRIu64 " hours=%" PRIu64 " entries=%" PRIu64 " reigns=%" PRIu64 " answers=%" PRIu64 "\n", seeds,
           sum.ticks / TICKS(3600000), sum.entries, sum.reigns, sum.answers);
    free(world.messages);
}

int pairs_main(int argc, char **argv)
{
    static const struct mistake mistakes[] = {
#define MISTAKE(name, verdict, text) {#name, text, VERDICT_##verdict},
        PAIR_MISTAKES(MISTAKE)
#undef MISTAKE
            {NULL, NULL, VERDICT_SOUND},
    };
    return simulation_main(
        argc, argv,
        &(struct simulation){
            .name = "sim_copies",
            .about =
                "Runs nodes with two copies, and the council that says which of them counts, through failures of all kinds, one world\n"
                "for each seed, and judges every answer. ",
            .seeds = 3000,
            .mistakes = mistakes,
            .run = run,
            .end = end,
        });
}
