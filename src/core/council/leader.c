/* SPDX-License-Identifier: Apache-2.0 */
#include "core/council/leader.h"

#include <stdlib.h>

#define TURNS_MIN 2u /* The first tick may come almost immediately. */

/** The leader's view of one process. */
struct process {
    uint64_t heard;  /* Newest token that the process has echoed, or 0. */
    uint64_t reason; /* Token that the partner must echo (or exceed) before this process is demoted or removed. 0 if neither is pending. */
    uint32_t silent; /* Ticks since its last poll. */
    bool has_copy;
    uint64_t generation;
    enum council_kind wish;
    uint64_t seen, start; /* Sent with the proposal. */
};

struct watch {
    struct process process[2];
    uint64_t entry;   /* The row's entry that the required tokens refer to. */
    enum council_side newer; /* For the first primary: the side with the newer copy. */
    uint64_t newer_since;    /* Token that side must echo (or exceed), or 0 if the side is not known yet. */
    bool is_awaited;  /* An entry for this node is in flight. */
    uint64_t last;    /* The row's `last` when that entry was proposed. */
    uint32_t waited;  /* Ticks since that entry was proposed. */
};

struct council_leader {
    uint64_t random, words; /* Tokens run from random + 1 to random + token_count. They are stored as offsets from `random`. */
    uint32_t patience;
    uint32_t nodes;
    struct watch watch[];
};

static enum council_side other(enum council_side side)
{
    return side == COUNCIL_HOME ? COUNCIL_SECOND : COUNCIL_HOME;
}

struct council_leader *council_leader_begin(uint32_t nodes, uint64_t turn_ns, uint64_t silence_ns, uint64_t random)
{
    struct council_leader *judge = calloc(1, sizeof *judge + nodes * sizeof *judge->watch);
    if (!judge)
        return NULL;
    uint64_t turns = silence_ns / turn_ns;
    judge->patience = turns < TURNS_MIN ? TURNS_MIN : turns > UINT32_MAX ? UINT32_MAX : (uint32_t)turns;
    judge->random = random;
    judge->nodes = nodes;
    return judge;
}

void council_leader_end(struct council_leader *judge)
{
    free(judge);
}

uint64_t council_leader_word(struct council_leader *judge)
{
    return judge->random + ++judge->words;
}

/* ---- processes ---- */

static bool is_silent(const struct council_leader *judge, const struct process *process)
{
    return process->silent >= judge->patience;
}

bool council_leader_hear(struct council_leader *judge, const struct council_table *table, const struct council_ask *ask)
{
    if (ask->node >= judge->nodes)
        return true;
    struct watch *watch = &judge->watch[ask->node];
    struct process *process = &watch->process[ask->side];
    uint64_t word = ask->word - judge->random;
    if (word == 0 || word > judge->words || word < process->heard)
        return false;
    /* If both processes were unresponsive, the leader itself may have been partitioned. Restart the partner's timeout too. */
    if (is_silent(judge, process))
        watch->process[other(ask->side)].silent = 0;
    process->heard = word;
    process->silent = 0;
    process->has_copy = ask->has_copy;
    process->generation = ask->generation;
    process->seen = ask->seen;
    process->start = ask->start;
    bool has_started = ask->wish == COUNCIL_START && table->row[ask->node].start[ask->side] == ask->start;
    process->wish = has_started ? COUNCIL_NOTHING : ask->wish;
    return true;
}

bool council_leader_is_waiting_for(const struct council_leader *judge, uint32_t node, enum council_side side)
{
    const struct watch *watch = &judge->watch[node];
    return watch->process[side].heard < watch->process[other(side)].reason;
}

void council_leader_turn(struct council_leader *judge)
{
    for (struct watch *watch = judge->watch; watch < judge->watch + judge->nodes; watch++) {
        for (unsigned side = 0; side < 2; side++)
            if (!is_silent(judge, &watch->process[side]))
                watch->process[side].silent++;
        watch->waited++;
    }
}

/* ---- entries ---- */

static bool starts(const struct process *process, const struct council_row *row, enum council_side side)
{
    return process->wish == COUNCIL_START && process->start != row->start[side];
}

/** Returns true if the primary proposes `proposal` and has seen the current row. */
static bool wishes(const struct watch *watch, const struct council_row *row, enum council_kind wish)
{
    const struct process *primary = &watch->process[row->side];
    return primary->wish == wish && primary->seen == row->entry;
}

/** Returns the kind of entry to append for `side` once its partner is able to take over. */
static enum council_kind charge(const struct council_leader *judge, const struct watch *watch, const struct council_row *row, enum council_side side)
{
    const struct process *process = &watch->process[side];
    if (starts(process, row, side))
        return COUNCIL_START;
    if (!row->has_backup)
        return COUNCIL_NOTHING;
    if (is_silent(judge, process))
        return COUNCIL_OUT;
    if (side != row->side)
        return wishes(watch, row, COUNCIL_OUT) ? COUNCIL_OUT : COUNCIL_NOTHING;
    return wishes(watch, row, COUNCIL_SWITCH) ? COUNCIL_SWITCH : COUNCIL_NOTHING;
}

/** Returns true if `side` can serve the node, and has polled since the leader found cause to remove its partner. */
static bool can_have(const struct council_leader *judge, const struct watch *watch, const struct council_row *row, enum council_side side)
{
    const struct process *process = &watch->process[side];
    return process->heard >= watch->process[other(side)].reason && !is_silent(judge, process) && (process->has_copy || !starts(process, row, side));
}

static enum council_kind council_leader_side(const struct council_leader *judge, struct watch *watch, const struct council_row *row, enum council_side side)
{
    struct process *process = &watch->process[side];
    enum council_kind kind = charge(judge, watch, row, side);
    if (kind == COUNCIL_NOTHING)
        process->reason = 0;
    else if (process->reason == 0)
        process->reason = judge->words + 1;
    /* A starting process need not wait for its partner if the node has no backup or the process has no copy. */
    bool is_free = kind == COUNCIL_START && (!row->has_backup || !process->has_copy);
    return is_free || can_have(judge, watch, row, other(side)) ? kind : COUNCIL_NOTHING;
}

/** Picks the first primary of a node that this council has never seen served. Usually the grid is new, and the home process has empty
 *  memory or the only copy. But if all voters lost their directories, only the copies can tell which is newer. Both processes must then
 *  report their generation, since an absent one may have the newer copy, and the chosen one must poll once more. */
static enum council_kind council_leader_first(const struct council_leader *judge, struct watch *watch, enum council_kind kind, enum council_side *side)
{
    const struct process *home = &watch->process[COUNCIL_HOME], *second = &watch->process[COUNCIL_SECOND];
    if (kind != COUNCIL_START || *side != COUNCIL_HOME || home->generation == 0 || home->generation == JUDGE_ONLY)
        return kind;
    if (home->generation == JUDGE_NONE && second->generation <= JUDGE_NONE) /* a new grid, unless the second process has a copy and is just late */
        return second->heard == 0 && !is_silent(judge, second) ? COUNCIL_NOTHING : kind;
    if (second->heard == 0 || is_silent(judge, home) || is_silent(judge, second)) {
        watch->newer_since = 0;
        return COUNCIL_NOTHING;
    }
    *side = second->generation > home->generation ? COUNCIL_SECOND : COUNCIL_HOME;
    if (watch->newer_since == 0 || watch->newer != *side)
        watch->newer_since = judge->words + 1;
    watch->newer = *side;
    watch->process[other(*side)].reason = watch->newer_since;
    return watch->process[*side].heard >= watch->newer_since ? COUNCIL_FOUND : COUNCIL_NOTHING;
}

static void forget(struct watch *watch)
{
    watch->is_awaited = false;
    watch->newer_since = 0;
    watch->process[0].reason = watch->process[1].reason = 0;
}

void council_leader_forget(struct council_leader *judge, uint32_t node)
{
    forget(&judge->watch[node]);
}

static bool council_leader_node(const struct council_leader *judge, struct watch *watch, const struct council_table *table, struct council_entry *entry)
{
    const struct council_row *row = &table->row[entry->node];
    if (watch->entry != row->entry || (watch->is_awaited && (watch->last != row->last || watch->waited > judge->patience)))
        forget(watch);
    watch->entry = row->entry;
    if (watch->is_awaited)
        return false;
    /* Handle the backup first, so that the primary does not move if both processes are starting. */
    enum council_side backup = other(row->side);
    enum council_kind of_backup = council_leader_side(judge, watch, row, backup), of_primary = council_leader_side(judge, watch, row, row->side);
    entry->side = of_backup != COUNCIL_NOTHING ? backup : row->side;
    entry->kind = of_backup != COUNCIL_NOTHING ? of_backup : of_primary;
    if (row->reign == 0)
        entry->kind = council_leader_first(judge, watch, entry->kind, &entry->side);
    if (entry->kind == COUNCIL_NOTHING && !row->has_backup && wishes(watch, row, COUNCIL_BACKUP))
        entry->kind = COUNCIL_BACKUP;
    entry->start = entry->kind == COUNCIL_START ? watch->process[entry->side].start : 0;
    entry->seen = row->entry;
    if (!table_takes(table, entry)) /* Also rejects NOTHING, and keeps invalid entries from being proposed forever. */
        return false;
    watch->is_awaited = true;
    watch->last = row->last;
    watch->waited = 0;
    return true;
}

bool council_leader_next(struct council_leader *judge, const struct council_table *table, uint64_t random, struct council_entry *entry)
{
    for (uint32_t node = 0; node < judge->nodes; node++) {
        *entry = (struct council_entry){.node = node, .reign = random != 0 ? random : 1};
        if (council_leader_node(judge, &judge->watch[node], table, entry))
            return true;
    }
    return false;
}
