/* SPDX-License-Identifier: Apache-2.0 */
/** The simulated council: one log, a leader that may freeze or be replaced, and a deposed leader that does not know it
 *  yet. */
#include <string.h>

#include "base/err.h"
#include "faults/simulation/pairs.h"

#define TICK_INTERVAL TICKS(100)
#define ANSWER_AFTER TICKS(100)
#define NS_OF_MS UINT64_C(1000000)
#define HEALTHY_AFTER TICKS(2500) /* a process that has been healthy for this long must not be removed */

static const char *const kinds[] = {"NOTHING", "OUT", "START", "BACKUP", "SWITCH", "FOUND"};

/* ---- entries ---- */

/** Applies the injected bugs to an entry that took effect. */
static void apply_entry_bugs(const struct pairs *world, const struct council_entry *entry,
                             const struct council_row *old, struct council_row *row)
{
    if (entry->kind != COUNCIL_START)
        return;
    bool was_primary = old->side == entry->side;
    if (world->mistake == PAIR_START_UNCOUNTED && !old->has_backup && !was_primary && old->entry != 0)
        row->entry = old->entry;
    if (world->mistake == PAIR_LAST_COPY_GIVEN && !old->has_backup && was_primary && old->primary_epoch != 0)
        row->side = pairs_other(entry->side);
    if (world->mistake == PAIR_START_ALONE && old->has_backup && was_primary &&
        world->pair[entry->node].server[entry->side].has_copy)
        row->side = entry->side;
}

static void apply(struct pairs *world, struct council_table *table, const uint8_t *bytes)
{
    struct council_entry entry;
    if (!council_entry_decode(&entry, bytes, COUNCIL_ENTRY_BYTES)) {
        pairs_report(world, VERDICT_WRONG, "an entry cannot be read");
        return;
    }
    struct council_row *row = &table->row[entry.node], old = *row;
    if (world->mistake == (entry.kind == COUNCIL_START ? PAIR_START_ANY_ROW : PAIR_LATE_WISH))
        entry.seen_entry = row->entry;
    bool counts = council_table_apply(table, &entry);
    if (counts)
        apply_entry_bugs(world, &entry, &old, row);
    if (table == &world->council.table)
        PAIRS_TRACE(world, entry.node, "entry %llu: %s(%u)%s: %u is the primary%s", (unsigned long long)table->last,
                    kinds[entry.kind], entry.side, counts ? "" : " is void", row->side,
                    row->has_backup ? ", with a backup" : "");
}

static void commit(struct pairs *world)
{
    struct council *council = &world->council;
    if (council->entries == ENTRIES_MAX) {
        pairs_report(world, VERDICT_STUCK, "node %u: entries without end", council->queue[0].node);
        council->queued = 0;
        return;
    }
    uint8_t *entry = council->entry[council->entries++];
    memcpy(entry, council->queue[0].bytes, COUNCIL_ENTRY_BYTES);
    memmove(council->queue, council->queue + 1, --council->queued * sizeof *council->queue);
    apply(world, &council->table, entry);
}

bool council_has_queued(const struct pairs *world, uint32_t pair)
{
    for (uint32_t i = 0; i < world->council.queued; i++)
        if (world->council.queue[i].node == pair)
            return true;
    return false;
}

/* ---- leaders ---- */

static void end_leader(struct leader *leader)
{
    if (leader->number != 0) {
        council_leader_free(leader->council_leader);
        council_table_close(&leader->table);
    }
    *leader = (struct leader){0};
}

/** A new leader starts with all entries of its predecessors. Uncommitted proposals are either appended first or
 *  lost. */
void council_elect(struct pairs *world)
{
    struct council *council = &world->council;
    for (uint32_t i = rng_below(&world->rng, council->queued + 1); i > 0 && council->queued > 0; i--)
        commit(world);
    council->queued = 0;
    end_leader(&council->leader[1]);
    council->leader[1] = council->leader[0];
    council->leader[1].end =
        world->now + (uint32_t)rng_between(&world->rng, 1, world->steady ? TICKS(500) : TICKS(5000));
    struct leader *leader = &council->leader[0];
    *leader = (struct leader){.number = ++council->leaders, .applied = council->entries};
    leader->awake = leader->next_tick = world->now + (uint32_t)rng_between(&world->rng, 1, TICKS(1000));
    leader->council_leader =
        council_leader_create(world->pairs, 100 * NS_OF_MS, 1000 * NS_OF_MS, rng_next(&world->rng));
    uint8_t bytes[1024];
    MC_ASSERT(leader->council_leader && council_table_open(&leader->table, world->pairs) &&
              council_table_bytes(&council->table) <= sizeof bytes);
    council_table_encode(&council->table, bytes);
    if (!council_table_decode(&leader->table, bytes, council_table_bytes(&council->table)))
        pairs_report(world, VERDICT_WRONG, "a table cannot be read");
    PAIRS_TRACE(world, 0, "leader %u begins", leader->number);
}

void council_begin(struct pairs *world)
{
    MC_ASSERT(council_table_open(&world->council.table, world->pairs));
    council_elect(world);
}

void council_end(struct pairs *world)
{
    end_leader(&world->council.leader[0]);
    end_leader(&world->council.leader[1]);
    council_table_close(&world->council.table);
}

void council_wipe_state(struct pairs *world)
{
    struct council *council = &world->council;
    for (uint32_t pair = 0; pair < world->pairs; pair++)
        for (unsigned side = 0; side < 2; side++)
            if (world->pair[pair].server[side].up)
                pair_stop(world, pair, (enum council_side)side);
    end_leader(&council->leader[0]);
    end_leader(&council->leader[1]);
    council_table_close(&council->table);
    council->entries = council->queued = 0;
    PAIRS_TRACE(world, 0, "the council has forgotten everything");
    council_begin(world);
}

static struct leader *find_leader(struct council *council, uint32_t number)
{
    return number == 0                           ? NULL
           : council->leader[0].number == number ? &council->leader[0]
           : council->leader[1].number == number ? &council->leader[1]
                                                 : NULL;
}

static void apply_poll_bugs(struct pairs *world, const struct leader *leader, struct council_poll_request *ask)
{
    if (world->mistake == PAIR_LATE_WISH)
        ask->seen_entry = leader->table.row[ask->node].entry;
    if (world->mistake == PAIR_HEARD_LATE)
        ask->token = council_leader_next_token(leader->council_leader);
    if (world->mistake == PAIR_HEARD_EMPTY)
        ask->has_copy = true;
}

void council_message(struct pairs *world, const struct message *message)
{
    struct leader *leader = find_leader(&world->council, message->incarnation);
    if (!leader)
        return;
    struct council_poll_request ask = message->ask;
    struct poll *poll = &leader->poll[ask.node][ask.side];
    apply_poll_bugs(world, leader, &ask);
    if (world->mistake == PAIR_START_REFUSED && ask.proposal == COUNCIL_START && ask.token != 0 &&
        poll->ask.start_id == ask.start_id && poll->ask.token != 0)
        ask.proposal = COUNCIL_NOTHING;
    poll->at_once = !council_leader_record_poll(leader->council_leader, &leader->table, &ask);
    poll->waits = true;
    poll->since = world->now;
    poll->ask = ask;
}

/** Checks that a process is removed only after it has suffered a fault. */
static void check_reason(struct pairs *world, const struct council_entry *entry)
{
    const struct pair *pair = &world->pair[entry->node];
    const struct server *server = &pair->server[entry->side];
    if (entry->kind == COUNCIL_OUT && world->steady && server->up && server->knows &&
        server->awake + HEALTHY_AFTER < world->now && server->heard + HEALTHY_AFTER < world->now &&
        pair->cut[0] + HEALTHY_AFTER < world->now && pair->cut[1] + HEALTHY_AFTER < world->now)
        pairs_report(world, VERDICT_WRONG, "node %u: process %u is taken out, and is well", entry->node, entry->side);
}

static void propose_entry(struct pairs *world, struct leader *leader, const struct council_entry *entry)
{
    struct council *council = &world->council;
    if (leader != &council->leader[0])
        return; /* a deposed leader gets no majority */
    if (!world->steady && rng_chance(&world->rng, 50)) {
        council_leader_cancel_entry(leader->council_leader, entry->node);
        return;
    }
    MC_ASSERT(council->queued < QUEUE_MAX);
    PAIRS_TRACE(world, entry->node, "leader %u requests %s(%u)", leader->number, kinds[entry->kind], entry->side);
    check_reason(world, entry);
    struct queued *queued = &council->queue[council->queued++];
    *queued = (struct queued){.node = entry->node,
                              .due = world->now + (uint32_t)rng_between(&world->rng, 0, world->steady ? 3 : 20)};
    council_entry_encode(queued->bytes, entry);
}

/** A backup that loses contact with its primary asks for the primary's removal. */
static void trust_backup_report(struct pairs *world, struct leader *leader)
{
    for (uint32_t node = 0; node < world->pairs; node++) {
        struct council_row *row = &leader->table.row[node];
        const struct poll *poll = &leader->poll[node][pairs_other(row->side)];
        if (poll->waits && poll->ask.proposal == COUNCIL_OUT && poll->ask.seen_entry == row->entry && row->has_backup &&
            !council_has_queued(world, node))
            propose_entry(world, leader,
                          &(struct council_entry){.kind = COUNCIL_OUT,
                                                  .node = node,
                                                  .side = row->side,
                                                  .seen_entry = row->entry,
                                                  .primary_epoch = rng_next(&world->rng) | 1});
    }
}

static void replay_stale_polls(struct pairs *world, struct leader *leader)
{
    for (uint32_t node = 0; node < world->pairs; node++)
        for (unsigned side = 0; side < 2; side++) {
            struct poll *poll = &leader->poll[node][side];
            if (!council_leader_is_waiting_for(leader->council_leader, node, (enum council_side)side) ||
                poll->since + TICKS(1000) < world->now || poll->ask.start_id == 0)
                continue;
            poll->ask.token = council_leader_next_token(leader->council_leader);
            (void)council_leader_record_poll(leader->council_leader, &leader->table, &poll->ask);
        }
}

static void answer_polls(struct pairs *world, struct leader *leader)
{
    for (uint32_t node = 0; node < world->pairs; node++)
        for (unsigned side = 0; side < 2; side++) {
            struct poll *poll = &leader->poll[node][side];
            const struct council_row *row = &leader->table.row[node];
            bool is_wanted = council_leader_is_waiting_for(leader->council_leader, node, (enum council_side)side);
            poll->wanted = !is_wanted ? 0 : poll->wanted != 0 ? poll->wanted : world->now;
            if (!poll->waits || (!poll->at_once && !is_wanted && row->entry <= poll->ask.seen_entry &&
                                 world->now < poll->since + ANSWER_AFTER))
                continue;
            poll->waits = false;
            pairs_send(world, &(struct message){
                                  .kind = MESSAGE_ROW,
                                  .pair = node,
                                  .side = (enum council_side)side,
                                  .incarnation = world->pair[node].server[side].incarnation,
                                  .answer = {*row, council_leader_next_token(leader->council_leader)},
                              });
        }
}

static void step_leader(struct pairs *world, struct leader *leader)
{
    struct council *council = &world->council;
    if (world->now < leader->awake)
        return;
    while (leader == &council->leader[0] && leader->applied < council->entries)
        apply(world, &leader->table, council->entry[leader->applied++]);
    if (world->now >= leader->next_tick) {
        for (uint32_t turns = world->mistake == PAIR_SILENCE_BY_CLOCK ? (world->now - leader->next_tick) / TICK_INTERVAL
                                                                      : 0;
             turns > 0; turns--)
            council_leader_tick(leader->council_leader);
        council_leader_tick(leader->council_leader);
        leader->next_tick = world->now + TICK_INTERVAL;
    }
    if (world->mistake == PAIR_PARTNER_BELIEVED)
        trust_backup_report(world, leader);
    struct council_entry entry;
    while (council_leader_next_entry(leader->council_leader, &leader->table, rng_next(&world->rng), &entry))
        propose_entry(world, leader, &entry);
    if (world->mistake == PAIR_HEARD_BEFORE)
        replay_stale_polls(world, leader);
    answer_polls(world, leader);
}

void council_step(struct pairs *world)
{
    struct council *council = &world->council;
    while (council->queued > 0 && world->now >= council->stalled && council->queue[0].due <= world->now)
        commit(world);
    step_leader(world, &council->leader[0]);
    if (council->leader[1].number == 0)
        return;
    if (world->now >= council->leader[1].end)
        end_leader(&council->leader[1]);
    else
        step_leader(world, &council->leader[1]);
}

void council_drop_replies(struct pairs *world, uint32_t pair, enum council_side side)
{
    uint32_t wanted = world->council.leader[0].poll[pair][side].wanted;
    for (uint32_t i = 0; i < world->message_count; i++) {
        struct message *message = &world->messages[i];
        if (wanted != 0 && message->kind == MESSAGE_ASK && message->pair == pair && message->side == side &&
            message->sent >= wanted)
            message->incarnation = 0;
    }
}
