/* SPDX-License-Identifier: Apache-2.0 */
/** Simulated clients and the checks on their replies. Until it is answered, a request may reach either process of a
 *  node at any time. */
#include "faults/simulation/pairs.h"

static void start_operation(struct pairs *world, struct pair *pair, struct operation *operation)
{
    bool is_write = pair->writes < WRITES_MAX && !world->calm && rng_chance(&world->rng, 500);
    *operation =
        (struct operation){.open = true, .is_write = is_write, .number = ++pair->operations, .need = pair->known};
    if (is_write)
        operation->write = pair->writes++;
}

static void execute_operation(const struct pairs *world, struct server *server, const struct operation *operation,
                              struct held_reply *held)
{
    struct history *copy = &server->copy;
    if (operation->is_write && !(copy->set >> operation->write & 1)) {
        copy->set |= UINT64_C(1) << operation->write;
        copy->write[copy->count++] = (uint8_t)operation->write;
    }
    bool is_leased = !operation->is_write && server->row.has_backup && world->now < server->lease_end &&
                     (server->confirmed >= copy->count || world->mistake == PAIR_LEASE_UNCONFIRMED);
    *held = (struct held_reply){true, operation->number, copy->count, server->sequence + 1, copy->set, is_leased};
}

void pair_clients(struct pairs *world, uint32_t number)
{
    struct pair *pair = &world->pair[number];
    if (world->calm && !pair->has_last_read && pair_is_idle(world, number)) {
        start_operation(world, pair, &pair->operation[0]);
        pair->has_last_read = true;
    }
    for (unsigned i = 0; i < OPERATIONS; i++) {
        struct operation *operation = &pair->operation[i];
        if (!operation->open && !world->calm && rng_chance(&world->rng, 40))
            start_operation(world, pair, operation);
        if (!operation->open || !rng_chance(&world->rng, 200))
            continue;
        enum council_side side = rng_chance(&world->rng, 500) ? COUNCIL_HOME : COUNCIL_SECOND;
        struct server *server = &pair->server[side];
        if (pair_serves(world, number, side) && server->awake <= world->now && !server->shut && !server->held[i].waits)
            execute_operation(world, server, operation, &server->held[i]);
    }
}

/** Checks that any two reads are ordered, and that a read includes every write known before it started. */
static void check_read(struct pairs *world, uint32_t number, const struct operation *operation, uint64_t seen)
{
    struct pair *pair = &world->pair[number];
    if ((operation->need & ~seen) != 0)
        pairs_report(world, VERDICT_WRONG, "node %u: a read misses what was acknowledged or seen before it began",
                     number);
    unsigned count = (unsigned)__builtin_popcountll(seen);
    for (unsigned i = 1; i <= WRITES_MAX; i++)
        if ((i <= count ? pair->seen[i] & ~seen : pair->seen[i] != 0 ? seen & ~pair->seen[i] : 0) != 0)
            pairs_report(world, VERDICT_WRONG, "node %u: two reads saw different orders of writes", number);
    pair->seen[count] = seen;
    pair->known |= seen;
}

void pair_reply(struct pairs *world, const struct message *message)
{
    struct pair *pair = &world->pair[message->pair];
    struct operation *operation = &pair->operation[message->reply.slot];
    if (!operation->open || operation->number != message->reply.operation)
        return;
    operation->open = false;
    if (operation->is_write)
        pair->known |= UINT64_C(1) << operation->write;
    else
        check_read(world, message->pair, operation, message->reply.seen);
}

bool pair_is_idle(const struct pairs *world, uint32_t number)
{
    for (unsigned i = 0; i < OPERATIONS; i++)
        if (world->pair[number].operation[i].open)
            return false;
    return true;
}
