/* SPDX-License-Identifier: Apache-2.0 */
#include "core/council/leader.h"

#include <stdlib.h>

#define TURNS_MIN 2u /* one turn may have begun a moment ago */

/** What is known of one process. */
struct process {
    uint64_t heard;  /* newest word that it has said; 0: none */
    uint64_t reason; /* to take the node, or its copy, from it: its partner must say this word or a later one before that is done. 0: there is none */
    uint32_t silent; /* turns */
    bool has_copy;
    uint64_t generation;
    enum council_kind wish;
    uint64_t seen, start; /* of the wish */
};

struct watch {
    struct process process[2];
    uint64_t entry;   /* of the row that the reasons are about */
    enum council_side newer; /* council_leader_first: who has the newer copy, … */
    uint64_t newer_since;    /* … and must say this word or a later one. 0: it is not known */
    bool is_awaited;  /* an entry was requested, … */
    uint64_t last;    /* … when this was the last one about the node, … */
    uint32_t waited;  /* … so many turns ago */
};

struct council_leader {
    uint64_t random, words; /* words are random + 1 … random + words; by their distance from `random` everywhere else */
    uint32_t patience;      /* turns */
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
    /* If both were silent, it may have been the leader who was cut off: the other one gets its time, too. */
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

/** A primary's wish about the row as it is now. */
static bool wishes(const struct watch *watch, const struct council_row *row, enum council_kind wish)
{
    const struct process *primary = &watch->process[row->side];
    return primary->wish == wish && primary->seen == row->entry;
}

/** What is to be requested about `side`, as soon as its partner can have the node. */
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

/** Has it been heard since there is a reason to take out its partner, and can it have the node? */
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
    /* Who starts gives nothing away if it is not in use, or has nothing. */
    bool is_free = kind == COUNCIL_START && (!row->has_backup || !process->has_copy);
    return is_free || can_have(judge, watch, row, other(side)) ? kind : COUNCIL_NOTHING;
}

/** Nobody has served the node since this council began. Usually that is a new grid, whose home process has empty memory, or the only copy. But if all
 *  voters have lost their folders, only the copies tell which one is the newer. Both processes must say what they have, for who is not there may have that
 *  one; and then the one that is to have the node must be heard again. */
static enum council_kind council_leader_first(const struct council_leader *judge, struct watch *watch, enum council_kind kind, enum council_side *side)
{
    const struct process *home = &watch->process[COUNCIL_HOME], *second = &watch->process[COUNCIL_SECOND];
    if (kind != COUNCIL_START || *side != COUNCIL_HOME || home->generation == 0 || home->generation == JUDGE_ONLY)
        return kind;
    if (home->generation == JUDGE_NONE && second->generation <= JUDGE_NONE) /* a new grid, unless the second process has a copy and is a little late */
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
    /* The backup first: if both start, the node stays where it is. */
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
    if (!table_takes(table, entry)) /* also NOTHING; and what makes no sense is not requested without end */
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
