/* SPDX-License-Identifier: Apache-2.0 */
#include "core/council/leader.h"

#include <stdlib.h>

#include "base/minmax.h"
#include "base/test_defects.h"
#include "core/council/incarnation.h"

/* Shortest timeout in ticks. One is not enough, because the first tick may come almost immediately. */
#define TIMEOUT_TICKS_MIN 2u

/* How long a process that has replayed its journal waits for a partner that makes no progress. */
#define PARTNER_WAIT_NS UINT64_C(30000000000)

/** The leader's view of one process. */
struct process_state {
    uint64_t last_token; /* Newest token that the process has echoed, or 0. */
    /* Token that the node's other process must echo (or exceed) before this one is demoted or removed, or 0 if neither
     * is pending. */
    uint64_t required_token;
    uint32_t idle_ticks; /* Ticks since its last poll. */
    bool has_copy;
    uint64_t generation;
    enum council_kind proposal;
    uint64_t seen_entry, start_id; /* Sent with the proposal; see struct council_poll_request. */
    uint64_t lsn, history, predecessor;
    bool replayed, stopping, partner_unreachable;
    uint64_t loading;    /* council_poll_request.loading of its last poll. */
    uint32_t wait_ticks; /* Remaining ticks for which a partner that has replayed its journal waits for this process. */
};

struct node_state {
    struct process_state process[2];
    uint64_t entry;          /* Value of council_row.entry to which the required tokens refer. */
    enum council_side newer; /* Side with the newer copy; used to choose the node's first primary. */
    uint64_t newer_since; /* Token that the `newer` side must echo (or exceed), or 0 if that side is not known yet. */
    bool is_unverified;   /* The row must be compared with the node's copies; see council_leader_distrust_table(). */
    bool in_flight;       /* A log entry for this node has been proposed, but not applied yet. */
    uint64_t last;        /* Value of council_row.last when the entry in flight was proposed. */
    uint32_t waited;      /* Ticks since the entry in flight was proposed. */
};

struct council_leader {
    /* Tokens run from random + 1 to random + token_count. They are stored as offsets from `random`. */
    uint64_t random, token_count;
    uint32_t timeout_ticks;
    uint32_t partner_wait_ticks;
    uint32_t nodes;
    struct node_state state[];
};

static enum council_side other_side(enum council_side side)
{
    return side == COUNCIL_HOME ? COUNCIL_SECOND : COUNCIL_HOME;
}

struct council_leader *council_leader_create(uint32_t nodes, uint64_t tick_ns, uint64_t timeout_ns, uint64_t random)
{
    struct council_leader *leader = calloc(1, sizeof *leader + GRID_NODES_MAX * sizeof *leader->state);
    if (!leader)
        return NULL;
    uint64_t ticks = timeout_ns / tick_ns;
    leader->timeout_ticks = ticks < TIMEOUT_TICKS_MIN ? TIMEOUT_TICKS_MIN : (uint32_t)MIN(ticks, UINT32_MAX);
    ticks = PARTNER_WAIT_NS / tick_ns;
    leader->partner_wait_ticks = (uint32_t)MIN(ticks, UINT32_MAX);
    leader->random = random;
    leader->nodes = nodes;
    return leader;
}

void council_leader_add_nodes(struct council_leader *leader, uint32_t count)
{
    leader->nodes = MAX(count, leader->nodes);
}

void council_leader_distrust_table(struct council_leader *leader)
{
    for (uint32_t node = 0; node < leader->nodes; node++)
        leader->state[node].is_unverified = true;
}

void council_leader_free(struct council_leader *leader)
{
    free(leader);
}

uint64_t council_leader_next_token(struct council_leader *leader)
{
    return leader->random + ++leader->token_count;
}

/* ---- processes ---- */

static bool is_unresponsive(const struct council_leader *leader, const struct process_state *process)
{
    return process->idle_ticks >= leader->timeout_ticks;
}

bool council_leader_record_poll(struct council_leader *leader, const struct council_table *table,
                                const struct council_poll_request *poll)
{
    if (poll->node >= leader->nodes ||
        incarnation_is_superseded(poll->start_id, table->row[poll->node].start_id[poll->side]))
        return true;
    struct node_state *state = &leader->state[poll->node];
    struct process_state *process = &state->process[poll->side];
    uint64_t word = poll->token - leader->random;
    if (word == 0 || word > leader->token_count || word < process->last_token)
        return false;
    if (poll->loading != 0 && poll->loading != process->loading)
        process->wait_ticks = leader->partner_wait_ticks;
    process->loading = poll->loading;
    if (poll->loading != 0)
        return true;
    if (poll->replayed && poll->start_id != process->start_id)
        state->process[other_side(poll->side)].wait_ticks = leader->partner_wait_ticks;
    /* If both processes were unresponsive, the leader itself may have been partitioned. Restart the partner's timeout
     * too. */
    if (is_unresponsive(leader, process))
        state->process[other_side(poll->side)].idle_ticks = 0;
    process->last_token = word;
    process->idle_ticks = 0;
    process->has_copy = poll->has_copy;
    process->generation = poll->generation;
    process->lsn = poll->lsn;
    process->history = poll->history;
    process->predecessor = poll->predecessor;
    process->replayed = poll->replayed;
    process->stopping = poll->stopping;
    process->partner_unreachable = poll->partner_unreachable;
    process->seen_entry = poll->seen_entry;
    process->start_id = poll->start_id;
    bool has_started = poll->proposal == COUNCIL_START && table->row[poll->node].start_id[poll->side] == poll->start_id;
    process->proposal = has_started ? COUNCIL_NOTHING : poll->proposal;
    return true;
}

bool council_leader_is_waiting_for(const struct council_leader *leader, uint32_t node, enum council_side side)
{
    const struct node_state *state = &leader->state[node];
    return !state->process[side].loading &&
           state->process[side].last_token < state->process[other_side(side)].required_token;
}

bool council_leader_is_missing(const struct council_leader *leader, uint32_t node, enum council_side side)
{
    const struct process_state *process = &leader->state[node].process[side];
    bool is_loading = process->loading && process->wait_ticks > 0;
    return leader->state[node].is_unverified && is_unresponsive(leader, process) && !is_loading;
}

void council_leader_tick(struct council_leader *leader)
{
    for (struct node_state *state = leader->state; state < leader->state + leader->nodes; state++) {
        for (struct process_state *process = state->process; process < state->process + 2; process++) {
            process->idle_ticks += !is_unresponsive(leader, process);
            process->wait_ticks -= process->wait_ticks > 0;
            /* it has exited, and its START must not count against its successor */
            if (process->stopping && is_unresponsive(leader, process))
                process->proposal = COUNCIL_NOTHING;
        }
        state->waited++;
    }
}

/* ---- entries ---- */

static bool is_starting(const struct process_state *process, const struct council_row *row, enum council_side side)
{
    return process->proposal == COUNCIL_START && process->start_id != row->start_id[side] &&
           !incarnation_is_superseded(process->start_id, row->start_id[side]);
}

/** Returns true if the primary requests `proposal`, and has seen the current state of its node's table row. */
static bool primary_proposes(const struct node_state *state, const struct council_row *row, enum council_kind proposal)
{
    const struct process_state *primary = &state->process[row->side];
    return primary->proposal == proposal && primary->seen_entry == row->entry;
}

/** Returns true if the unresponsive process `side` gets more time, because its partner has only a replayed journal.
 *  With honest disks, either copy would do. But if that journal is an old disk image, or has a damaged last block, only
 *  a comparison with the other one shows it. */
static bool is_awaited(const struct node_state *state, const struct council_row *row, enum council_side side)
{
    const struct process_state *partner = &state->process[other_side(side)];
    return state->process[side].wait_ticks > 0 && partner->replayed && is_starting(partner, row, other_side(side));
}

/** Returns true if the process's history is known to have replaced its partner's. */
static bool has_replaced(const struct process_state *process, const struct process_state *partner)
{
    return partner->history != 0 && process->predecessor == partner->history;
}

/** Returns true if the leader has to choose between two copies, and cannot tell which is newer. One of them then comes
 *  from an old disk. */
static bool has_unrelated_copies(const struct node_state *state, const struct council_row *row)
{
    const struct process_state *home = &state->process[COUNCIL_HOME], *second = &state->process[COUNCIL_SECOND];
    bool must_choose = row->primary_epoch == 0 ? home->generation != COUNCIL_GENERATION_ONLY
                                               : row->has_backup && is_starting(second, row, COUNCIL_SECOND);
    if (!must_choose || !is_starting(home, row, COUNCIL_HOME) || !home->has_copy || !second->has_copy ||
        DEFECT(HISTORY_IGNORED))
        return false;
    return home->history != 0 && second->history != 0 && home->history != second->history &&
           !has_replaced(home, second) && !has_replaced(second, home);
}

enum council_obstacle council_leader_get_obstacle(const struct council_leader *leader, uint32_t node,
                                                  const struct council_row *row)
{
    const struct node_state *state = &leader->state[node];
    if (row->has_backup && state->process[COUNCIL_HOME].stopping && state->process[COUNCIL_SECOND].stopping)
        return COUNCIL_BOTH_STOPPING;
    if (council_leader_is_missing(leader, node, COUNCIL_HOME) ||
        council_leader_is_missing(leader, node, COUNCIL_SECOND))
        return COUNCIL_PARTNER_MISSING;
    return has_unrelated_copies(state, row) ? COUNCIL_UNRELATED_COPIES : COUNCIL_NO_OBSTACLE;
}

/** Returns true if `side` is to keep or get the node, because both in-sync processes are starting and its copy is the
 *  newer one. Its START must then wait for its partner's, since the first START costs a process the node. If the copies
 *  are equal, the primary stays. */
static bool starts_last(const struct council_leader *leader, const struct node_state *state,
                        const struct council_row *row, enum council_side side)
{
    const struct process_state *process = &state->process[side], *partner = &state->process[other_side(side)];
    if (!row->has_backup || !is_starting(process, row, side) || !is_starting(partner, row, other_side(side)) ||
        !process->has_copy || is_unresponsive(leader, process))
        return false;
    if (has_replaced(process, partner) || has_replaced(partner, process))
        return has_replaced(process, partner);
    /* surviving memory needs no journal to be current */
    if (process->history != partner->history && process->replayed != partner->replayed)
        return partner->replayed;
    return process->lsn == partner->lsn || DEFECT(LSN_IGNORED) ? side == row->side : process->lsn > partner->lsn;
}

/** Returns the kind of log entry to append for process `side` once the node's other process is able to take over. */
static enum council_kind pending_action(const struct council_leader *leader, const struct node_state *state,
                                        const struct council_row *row, enum council_side side)
{
    const struct process_state *process = &state->process[side];
    if (is_starting(process, row, side))
        return COUNCIL_START;
    if (!row->has_backup)
        return COUNCIL_NOTHING;
    if (is_unresponsive(leader, process))
        return is_awaited(state, row, side) ? COUNCIL_NOTHING : COUNCIL_OUT;
    if (side != row->side)
        return primary_proposes(state, row, COUNCIL_OUT) ? COUNCIL_OUT : COUNCIL_NOTHING;
    const struct process_state *backup = &state->process[other_side(side)];
    if (backup->partner_unreachable && backup->seen_entry == row->entry)
        return COUNCIL_OUT;
    return primary_proposes(state, row, COUNCIL_SWITCH) ? COUNCIL_SWITCH : COUNCIL_NOTHING;
}

/** Returns true if `side` can serve the node, and has polled since the leader found cause to remove its partner. */
static bool can_take_over(const struct council_leader *leader, const struct node_state *state,
                          const struct council_row *row, enum council_side side)
{
    const struct process_state *process = &state->process[side];
    return process->last_token >= state->process[other_side(side)].required_token &&
           !is_unresponsive(leader, process) && (!process->stopping || DEFECT(STOPPING_TAKES_OVER)) &&
           (process->has_copy || !is_starting(process, row, side));
}

static enum council_kind decide_for_side(const struct council_leader *leader, struct node_state *state,
                                         const struct council_row *row, enum council_side side)
{
    struct process_state *process = &state->process[side];
    enum council_kind kind = pending_action(leader, state, row, side);
    if (kind == COUNCIL_NOTHING)
        process->required_token = 0;
    else if (process->required_token == 0)
        process->required_token = leader->token_count + 1;
    if (starts_last(leader, state, row, side))
        return COUNCIL_NOTHING;
    /* A starting process need not wait for its partner if the node has no backup or the process has no copy. */
    bool is_free = kind == COUNCIL_START && (!row->has_backup || !process->has_copy);
    return is_free || can_take_over(leader, state, row, other_side(side)) ? kind : COUNCIL_NOTHING;
}

static enum council_side find_newer_copy(const struct process_state *home, const struct process_state *second)
{
    if (home->has_copy && second->has_copy && (has_replaced(home, second) || has_replaced(second, home)))
        return has_replaced(home, second) ? COUNCIL_HOME : COUNCIL_SECOND;
    return second->generation > home->generation ? COUNCIL_SECOND : COUNCIL_HOME;
}

/** Picks the first primary of a node that this council has never seen served. Usually the grid is new, and the home
 *  process has empty memory or the only copy. But if all voters lost their directories, only the copies can tell which
 *  is newer. Both processes must then report their generation, since an absent one may have the newer copy, and the
 *  chosen one must poll once more. */
static enum council_kind choose_first_primary(const struct council_leader *leader, struct node_state *state,
                                              enum council_kind kind, enum council_side *side)
{
    const struct process_state *home = &state->process[COUNCIL_HOME], *second = &state->process[COUNCIL_SECOND];
    if (kind != COUNCIL_START || *side != COUNCIL_HOME || home->generation == 0 ||
        home->generation == COUNCIL_GENERATION_ONLY)
        return kind;
    /* The grid is new, unless the second process has a copy and is merely late. */
    if (home->generation == COUNCIL_GENERATION_NONE && second->generation <= COUNCIL_GENERATION_NONE)
        return (second->last_token == 0 && !is_unresponsive(leader, second)) ||
                       (second->loading && second->wait_ticks > 0)
                   ? COUNCIL_NOTHING
                   : kind;
    if (second->last_token == 0 || is_unresponsive(leader, home) || is_unresponsive(leader, second)) {
        state->newer_since = 0;
        return COUNCIL_NOTHING;
    }
    *side = find_newer_copy(home, second);
    if (state->newer_since == 0 || state->newer != *side)
        state->newer_since = leader->token_count + 1;
    state->newer = *side;
    state->process[other_side(*side)].required_token = state->newer_since;
    return state->process[*side].last_token >= state->newer_since ? COUNCIL_FOUND : COUNCIL_NOTHING;
}

/** Chooses the next entry that makes the process with the newer copy the sole primary, unless both processes already
 *  act on the row. Clears `is_unverified` once no entry is needed. */
static void verify_row(const struct council_leader *leader, struct node_state *state, const struct council_row *row,
                       struct council_entry *entry)
{
    const struct process_state *home = &state->process[COUNCIL_HOME], *second = &state->process[COUNCIL_SECOND];
    bool is_current = true, is_comparable = home->generation != second->generation;
    for (const struct process_state *process = home; process <= second; process++) {
        if (process->last_token == 0 || is_unresponsive(leader, process))
            return;
        is_current &= process->proposal != COUNCIL_START && process->seen_entry == row->entry;
        is_comparable &= process->generation != 0;
    }
    enum council_side newer = second->generation > home->generation ? COUNCIL_SECOND : COUNCIL_HOME;
    /* A running process reports the history that it had at its start. */
    if (home->proposal == COUNCIL_START && second->proposal == COUNCIL_START)
        newer = find_newer_copy(home, second);
    /* If the only copy may be out of sync, the node's data counts as lost, and an operator chooses. */
    bool is_outdated = state->process[other_side(newer)].generation == COUNCIL_GENERATION_NONE && !row->has_backup;
    if (row->primary_epoch == 0 || !is_comparable || is_outdated ||
        (row->side == newer && (is_current || !row->has_backup))) {
        state->is_unverified = false;
        return;
    }
    entry->kind = row->has_backup ? COUNCIL_OUT : COUNCIL_BACKUP; /* only a backup can get the node */
    entry->side = other_side(newer);
}

static void clear_pending(struct node_state *state)
{
    state->in_flight = false;
    state->newer_since = 0;
    state->process[0].required_token = state->process[1].required_token = 0;
}

void council_leader_cancel_entry(struct council_leader *leader, uint32_t node)
{
    clear_pending(&leader->state[node]);
}

static void choose_entry(const struct council_leader *leader, struct node_state *state, const struct council_row *row,
                         struct council_entry *entry)
{
    enum council_side backup = other_side(row->side);
    enum council_kind backup_kind = decide_for_side(leader, state, row, backup),
                      primary_kind = decide_for_side(leader, state, row, row->side);
    entry->side = backup_kind != COUNCIL_NOTHING ? backup : row->side;
    entry->kind = backup_kind != COUNCIL_NOTHING ? backup_kind : primary_kind;
    if (row->primary_epoch == 0)
        entry->kind = choose_first_primary(leader, state, entry->kind, &entry->side);
    if (entry->kind == COUNCIL_NOTHING && !row->has_backup && primary_proposes(state, row, COUNCIL_BACKUP))
        entry->kind = COUNCIL_BACKUP;
}

static bool decide_for_node(const struct council_leader *leader, struct node_state *state,
                            const struct council_table *table, struct council_entry *entry)
{
    const struct council_row *row = &table->row[entry->node];
    if (state->entry != row->entry ||
        (state->in_flight && (state->last != row->last || state->waited > leader->timeout_ticks)))
        clear_pending(state);
    state->entry = row->entry;
    if (state->in_flight || has_unrelated_copies(state, row))
        return false;
    if (state->is_unverified)
        verify_row(leader, state, row, entry);
    if (!state->is_unverified)
        choose_entry(leader, state, row, entry);
    entry->start_id = entry->kind == COUNCIL_START ? state->process[entry->side].start_id : 0;
    entry->seen_entry = row->entry;
    /* This also rejects COUNCIL_NOTHING, and keeps invalid entries from being proposed forever. */
    if (!council_table_accepts(table, entry))
        return false;
    state->in_flight = true;
    state->last = row->last;
    state->waited = 0;
    return true;
}

bool council_leader_next_entry(struct council_leader *leader, const struct council_table *table, uint64_t random,
                               struct council_entry *entry)
{
    for (uint32_t node = 0; node < leader->nodes; node++) {
        *entry = (struct council_entry){.node = node, .primary_epoch = random != 0 ? random : 1};
        if (decide_for_node(leader, &leader->state[node], table, entry))
            return true;
    }
    return false;
}
