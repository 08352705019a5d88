/* SPDX-License-Identifier: Apache-2.0 */
/** A minimal model of one of a node's two processes, following the rules for primaries and backups in
 *  docs/internals/replication.md. */
#include <string.h>

#include "faults/simulation/pairs.h"
#include "server/replication/read_lease.h"

#define POLL_INTERVAL TICKS(300)
#define GIVE_UP TICKS(300)      /* timeout for resyncing a partner that does not acknowledge */
#define UNREACHABLE TICKS(2000) /* timeout for a backup that does not acknowledge */
#define MISSED TICKS(500)       /* time after which a backup considers the primary lost */
#define LEASE TICKS((uint32_t)(READ_LEASE_NS / 1000000))
#define LEASE_WAIT TICKS((uint32_t)(READ_LEASE_WAIT_NS / 1000000))

static struct server *server_of(struct pairs *world, uint32_t pair, enum council_side side)
{
    return &world->pair[pair].server[side];
}

bool pair_serves(const struct pairs *world, uint32_t pair, enum council_side side)
{
    const struct server *server = &world->pair[pair].server[side];
    return server->up && server->knows && server->row.side == side && !server->lost &&
           world->now >= server->serves_from;
}

bool pair_is_alone(const struct pairs *world, uint32_t pair, enum council_side side)
{
    const struct server *server = &world->pair[pair].server[side];
    return pair_serves(world, pair, side) && !server->row.has_backup && !server->holding;
}

void pair_start(struct pairs *world, uint32_t pair, enum council_side side)
{
    struct server *server = server_of(world, pair, side);
    server->up = true;
    server->incarnation++;
    server->start = rng_next(&world->rng) | 1;
    server->next_poll = world->now;
    server->awake = world->now;
    server->start_end = world->mistake == PAIR_LEASE_FORGOTTEN ? 0 : world->now + LEASE_WAIT;
    PAIRS_TRACE(world, pair, "%u starts, %s", side, server->has_copy ? "with its memory" : "without memory");
}

void pair_stop(struct pairs *world, uint32_t pair, enum council_side side)
{
    struct server *server = server_of(world, pair, side);
    *server = (struct server){
        .dead = server->dead,
        .incarnation = server->incarnation,
        .heard = server->heard,
        .has_copy = server->has_copy,
        .copy = server->copy,
        .generation = server->generation,
    };
}

/* ---- role changes from the council's table ---- */

static void drop_held_replies(struct pairs *world, struct server *server)
{
    if (world->mistake != PAIR_KEEP_ANSWERS)
        memset(server->held, 0, sizeof server->held);
}

static void become_primary(struct pairs *world, uint32_t pair, enum council_side side)
{
    struct server *server = server_of(world, pair, side);
    world->pair[pair].reigns++;
    drop_held_replies(world, server);
    if (world->mistake != PAIR_KEEP_CONFIRMING)
        server->follows = 0;
    server->confirmed = 0;
    server->lease_end = 0;
    server->serves_from = server->grant_end;
    if (server->row.had_backup && server->serves_from < server->start_end)
        server->serves_from = server->start_end;
    if (server->row.has_backup) /* a switchover */
        server->serves_from = 0;
    server->generation += 2;
    server->lost = !server->has_copy;
    if (server->lost && world->failures != FAILURES_MANY)
        pairs_report(world, VERDICT_WRONG, "node %u: its last copy is lost", pair);
    if (server->row.entry == world->council.table.row[pair].entry &&
        (world->pair[pair].known & ~server->copy.set) != 0 && !server->lost)
        pairs_report(world, VERDICT_WRONG, "node %u: process %u begins a reign without an acknowledged write", pair,
                     side);
    PAIRS_TRACE(world, pair, "%u is the primary, with %u writes%s", side, server->copy.count,
                server->lost ? ": its memory is lost" : "");
}

static void apply_row(struct pairs *world, uint32_t pair, enum council_side side, const struct council_row *row)
{
    struct server *server = server_of(world, pair, side);
    if (row->entry <= server->row.entry || (server->has_resigned && row->start_id[side] != server->start))
        return;
    server->has_resigned = false;
    if (world->mistake == PAIR_LEASE_AFTER_START &&
        row->start_id[pairs_other(side)] != server->row.start_id[pairs_other(side)])
        server->grant_end = 0;
    struct council_row old = server->row;
    bool was_primary = server->knows && old.side == side;
    server->row = *row;
    server->knows = row->start_id[side] == server->start || world->mistake == PAIR_OLD_ROLE;
    server->wish = COUNCIL_NOTHING;
    server->filling = server->holding = server->shut = false;
    server->silence = 0;
    bool is_primary = server->knows && row->side == side;
    if (is_primary && (!was_primary || old.primary_epoch != row->primary_epoch))
        become_primary(world, pair, side);
    if (is_primary)
        return;
    if (was_primary)
        drop_held_replies(world, server);
    if (server->knows && row->has_backup)
        server->follows = row->primary_epoch;
    else if (server->follows != row->primary_epoch)
        server->follows = 0;
}

/** Models council_ask.generation. The home process starts with the only copy. */
static uint64_t generation_of(const struct pairs *world, const struct server *server)
{
    if (world->mistake == PAIR_OLD_COPY)
        return 0;
    return !server->has_copy         ? COUNCIL_GENERATION_NONE
           : server->generation == 0 ? COUNCIL_GENERATION_ONLY
                                     : COUNCIL_GENERATION_NONE + server->generation;
}

static void poll_leader(struct pairs *world, uint32_t pair, enum council_side side)
{
    struct server *server = server_of(world, pair, side);
    const struct council *council = &world->council;
    if (world->now < server->next_poll)
        return;
    server->next_poll = world->now + POLL_INTERVAL;
    if (world->now < server->heard)
        return;
    bool misled = council->leader[1].number != 0 && rng_chance(&world->rng, 300);
    pairs_send(world, &(struct message){
                          .kind = MESSAGE_ASK,
                          .pair = pair,
                          .side = side,
                          .incarnation = council->leader[misled ? 1 : 0].number,
                          .ask = {.node = pair,
                                  .side = side,
                                  .seen_entry = server->row.entry,
                                  .proposal = server->knows && !server->has_resigned ? server->wish : COUNCIL_START,
                                  .lsn = !server->has_resigned,
                                  .start_id = server->start,
                                  .has_copy = server->has_copy,
                                  .generation = generation_of(world, server),
                                  .partner_unreachable =
                                      server->silence > UNREACHABLE && world->now < world->pair[pair].cut[side],
                                  .token = server->word},
                      });
}

/* ---- primary ---- */

static bool has_held_replies(const struct server *server)
{
    for (unsigned i = 0; i < OPERATIONS; i++)
        if (server->held[i].waits)
            return true;
    return false;
}

static void release_replies(struct pairs *world, uint32_t pair, enum council_side side)
{
    struct server *server = server_of(world, pair, side);
    for (uint32_t i = 0; i < OPERATIONS; i++) {
        struct held_reply *held = &server->held[i];
        if (!held->waits || (!held->is_leased && !pair_is_alone(world, pair, side) &&
                             (server->confirmed < held->length || server->answered < held->sequence)))
            continue;
        held->waits = false;
        pairs_send(world,
                   &(struct message){.kind = MESSAGE_REPLY, .pair = pair, .reply = {i, held->operation, held->seen}});
    }
}

static void send_records(struct pairs *world, uint32_t pair, enum council_side side)
{
    struct server *server = server_of(world, pair, side);
    server->sequence++;
    if (world->now < world->pair[pair].cut[side])
        return;
    pairs_send(world, &(struct message){
                          .kind = MESSAGE_RECORDS,
                          .pair = pair,
                          .side = pairs_other(side),
                          .incarnation = server_of(world, pair, pairs_other(side))->incarnation,
                          .records = {server->row.primary_epoch, server->row.entry, server->sequence,
                                      !server->row.has_backup, server->generation - 1, server->copy},
                      });
}

/** Planned switchover: stop accepting work, send all replies, then propose the change. Happens for failback, and
 *  occasionally at random. */
static void try_switchover(struct pairs *world, uint32_t pair, enum council_side side)
{
    struct server *server = server_of(world, pair, side);
    if (!server->shut && rng_chance(&world->rng, side == COUNCIL_SECOND ? 10 : world->calm ? 0 : world->switches)) {
        PAIRS_TRACE(world, pair, "%u wants to change sides", side);
        server->shut = true;
    }
    if (server->shut && server->wish == COUNCIL_NOTHING && !has_held_replies(server) &&
        server->confirmed == server->copy.count)
        server->wish = COUNCIL_SWITCH;
}

static void step_primary(struct pairs *world, uint32_t pair, enum council_side side)
{
    struct server *server = server_of(world, pair, side);
    if (!server->row.has_backup && !server->filling) {
        if (!rng_chance(&world->rng, world->fills))
            return;
        server->filling = true;
        server->resync_sequence = server->sequence + 1;
        server->confirmed = 0;
        server->silence = 0;
    }
    server->silence++;
    if (server->row.has_backup) {
        try_switchover(world, pair, side);
        if (server->silence > UNREACHABLE)
            server->wish = COUNCIL_OUT;
    } else if (server->wish == COUNCIL_NOTHING && server->silence > GIVE_UP) {
        server->filling = server->holding = false;
        return;
    }
    if (world->now % 8 == 0 || (world->now % 2 == 0 && has_held_replies(server)))
        send_records(world, pair, side);
}

static void receive_confirm(struct pairs *world, const struct message *message)
{
    struct server *server = server_of(world, message->pair, message->side);
    bool is_due = server->row.has_backup || (server->filling && message->confirm.sequence >= server->resync_sequence);
    if (!pair_serves(world, message->pair, message->side) || message->confirm.reign != server->row.primary_epoch ||
        !is_due)
        return;
    server->silence = 0;
    if (server->wish == COUNCIL_OUT) /* the backup is reachable again */
        server->wish = COUNCIL_NOTHING;
    if (server->answered < message->confirm.sequence)
        server->answered = message->confirm.sequence;
    if (server->confirmed < message->confirm.applied)
        server->confirmed = message->confirm.applied;
    if (server->row.has_backup) {
        if (world->leases)
            server->lease_end =
                LEASE + (world->mistake == PAIR_LEASE_FROM_ANSWER ? world->now : message->confirm.records_sent);
        return;
    }
    if (!server->holding) {
        server->holding = world->mistake != PAIR_HOLD_LATE;
        server->needed = server->copy.count;
    }
    if (server->confirmed >= server->needed || world->mistake == PAIR_WISH_EARLY)
        server->wish = COUNCIL_BACKUP;
}

/* ---- backup ---- */

static void receive_records(struct pairs *world, const struct message *message)
{
    struct server *server = server_of(world, message->pair, message->side);
    if (!server->knows || (server->row.side == message->side && world->mistake != PAIR_KEEP_CONFIRMING))
        return;
    if (server->follows != message->records.reign) {
        bool is_its_primary =
            server->row.entry >= message->records.row && server->row.primary_epoch == message->records.reign;
        if (!message->records.anew || (!is_its_primary && world->mistake != PAIR_FILL_STALE))
            return;
        server->follows = message->records.reign;
        server->copy = message->records.history;
        server->has_copy = true;
    } else if (message->records.history.count > server->copy.count) {
        server->copy = message->records.history;
    }
    if (server->generation < message->records.generation || message->records.anew)
        server->generation = message->records.generation;
    server->silence = 0;
    server->wish = COUNCIL_NOTHING;
    if (world->leases && world->mistake != PAIR_LEASE_IGNORED)
        server->grant_end = world->now + LEASE_WAIT;
    if (world->now < world->pair[message->pair].cut[message->side])
        return;
    pairs_send(world,
               &(struct message){
                   .kind = MESSAGE_CONFIRM,
                   .pair = message->pair,
                   .side = pairs_other(message->side),
                   .incarnation = server_of(world, message->pair, pairs_other(message->side))->incarnation,
                   .confirm = {message->records.reign, message->records.sequence, server->copy.count, message->sent},
               });
}

/* ---- events ---- */

void pair_message(struct pairs *world, const struct message *message)
{
    struct server *server = server_of(world, message->pair, message->side);
    if (!server->up || server->incarnation != message->incarnation)
        return;
    switch (message->kind) {
    case MESSAGE_ROW:
        if (world->now < server->heard)
            return;
        server->word = message->answer.word;
        server->next_poll = world->now;
        apply_row(world, message->pair, message->side, &message->answer.row);
        return;
    case MESSAGE_RECORDS:
        receive_records(world, message);
        return;
    case MESSAGE_CONFIRM:
        receive_confirm(world, message);
        return;
    case MESSAGE_ASK:
    case MESSAGE_REPLY:
        return;
    }
}

void pair_step(struct pairs *world, uint32_t pair, enum council_side side)
{
    struct server *server = server_of(world, pair, side);
    if (pair_serves(world, pair, side)) {
        step_primary(world, pair, side);
        release_replies(world, pair, side);
    } else if (server->knows && server->row.has_backup && ++server->silence > MISSED) {
        server->wish = COUNCIL_OUT; /* the leader must ignore this */
    }
    poll_leader(world, pair, side);
}
