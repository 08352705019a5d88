/* SPDX-License-Identifier: Apache-2.0 */
/** What the council's leader thinks: who is silent, which wishes can be granted, and so which entry is to be requested next. No I/O; the caller tells the time,
 *  which decides when something is tried, never whether it is safe (docs/council.md).
 *
 *  Each answer to a process has a word of the leader's, and the process says it again when it asks the next time. So the leader knows what was said after what,
 *  however late a message comes, and from whom it has heard since something happened. */
#ifndef CORE_COUNCIL_LEADER_H
#define CORE_COUNCIL_LEADER_H

#include "core/council/table.h"

/* Of council_ask.generation, beside 0: it is not known. */
#define JUDGE_NONE UINT64_C(1) /* there is no whole copy */
#define JUDGE_ONLY UINT64_MAX  /* no other process can have newer bytes */

/** What a process says to the leader, again and again. */
struct council_ask {
    uint32_t node;
    enum council_side side;
    uint64_t seen;            /* last entry of its row that it has read */
    enum council_kind wish;   /* NOTHING, START, BACKUP, SWITCH, or OUT of its partner. START until it has read a row with its own `start` */
    uint64_t start;           /* random, not 0, one for each process */
    bool has_copy;            /* START: its memory is there, and not lost */
    uint64_t generation;      /* of its memory as it is now: of two copies, the one with the higher number is newer. See above */
    uint64_t word;            /* of the last answer that it has had from anybody; 0: none */
};

struct council_leader;

/** The leader begins, and has heard nobody yet. turn_ns: how often council_leader_turn is called; silence is counted in turns, so that a leader that was
 *  frozen takes
 *  nobody for dead. random: another one each time, so that no word of an earlier leader is taken for one of this. NULL: out of memory. */
struct council_leader *council_leader_begin(uint32_t nodes, uint64_t turn_ns, uint64_t silence_ns, uint64_t random);
void council_leader_end(struct council_leader *judge);

/** The word for the next answer to anybody: another one for each. */
uint64_t council_leader_word(struct council_leader *judge);

/** False: it said no word of this leader's, so it counts for nothing yet. Answer it at once; it will ask again. */
bool council_leader_hear(struct council_leader *judge, const struct council_table *table, const struct council_ask *ask);

/** Something waits until the process is heard again. An answer that is being held back for it should go now. */
bool council_leader_is_waiting_for(const struct council_leader *judge, uint32_t node, enum council_side side);

/** Once for each turn. */
void council_leader_turn(struct council_leader *judge);

/** An entry to request now. False: there is none (more). `random` is for its reign. Call it after each council_leader_hear(), council_leader_turn() and
 *  table_apply().
 *  One entry for each node is under way at a time: the next follows when the table shows that it counted or was void, or when nothing has come of it for
 *  a while, or after council_leader_forget(). */
bool council_leader_next(struct council_leader *judge, const struct council_table *table, uint64_t random, struct council_entry *entry);

/** What was requested has failed: it may be requested again. */
void council_leader_forget(struct council_leader *judge, uint32_t node);

#endif
